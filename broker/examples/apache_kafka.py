"""A single node of Apache Kafka in a temporary directory. It stands for the cluster to leave."""

import os

from helpers import SCRATCH, free_port, log_of, start_java, wait_for, wait_for_exit


def start_kafka(*settings):
    """Starts the node with these further settings, and returns its address."""
    address = os.environ["OLD_BOOTSTRAP_SERVERS"] = f"127.0.0.1:{free_port()}"
    controller = f"127.0.0.1:{free_port()}"
    config = SCRATCH / "server.properties"
    config.write_text("\n".join([
        "node.id=1",
        "process.roles=broker,controller",
        f"listeners=PLAINTEXT://{address},CONTROLLER://{controller}",
        "controller.listener.names=CONTROLLER",
        f"controller.quorum.voters=1@{controller}",
        f"log.dirs={SCRATCH}/kafka",
        "offsets.topic.replication.factor=1",
        "transaction.state.log.replication.factor=1",
        "transaction.state.log.min.isr=1",
        "group.initial.rebalance.delay.ms=0",
        *settings,
    ]))
    start_java("format", "kafka.tools.StorageTool", "format", "-c", config, "-t", "example")
    wait_for_exit("format")
    start_java("kafka", "kafka.Kafka", config)
    wait_for("Apache Kafka", lambda: "Kafka Server started" in log_of("kafka"))
    return address
