"""MirrorMaker 2 moves a running producer and group from Apache Kafka to Ringlog, and back."""

import json
import random
import re

from apache_kafka import start_kafka
from confluent_kafka import Producer
from helpers import (BOOTSTRAP, PREFIX, Failure, check, log_of, ringlog, running, start_broker,
                     start_java, start_python, stop, wait_for)

TOPIC = PREFIX + "orders"
LOGS = PREFIX + "logs"
GROUP = PREFIX + "billing"
PARTITIONS = range(3)
SETTINGS = {"retention.ms": "-1", "max.message.bytes": "2000000", "min.insync.replicas": "1"}
# The clients here have no logins, so they are super users. The ACLs only have to arrive.
AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
SUPER_USERS = "super.users=User:ANONYMOUS"
# A setting of the brokers, which MirrorMaker does not copy.
LARGE_RECORDS = "message.max.bytes=3000000"


def ask(server, *command):
    return json.loads(ringlog(*command, "--json", server=server))


def add_acls(server):
    add = ["acl", "add", "--topic", TOPIC, "--allow-principal"]
    ringlog(*add, "User:shop", "--producer", server=server)
    ringlog(*add, "User:billing", "--consumer", "--group", GROUP, server=server)


def acls(server):
    return {" ".join(row.split()) for row in ringlog("acl", "list", server=server).splitlines()}


def settings(server):
    listed = ask(server, "settings", "list", "--topic", TOPIC)
    return {it["name"]: it["value"] for it in listed if it["source"] == "topic"}


def records(server, *flags):
    """Returns the topic's records by partition, without their offsets, which differ in a copy."""
    lines = ringlog("consume", TOPIC, "--read-committed", "--json", *flags, server=server)
    found = [{**json.loads(line), "offset": None} for line in lines.splitlines()]
    return sorted(found, key=lambda record: record["partition"])


def last_records(server):
    return [records(server, "--partition", str(number), "--last", "1") for number in PARTITIONS]


def lags(server):
    """Returns the group's lag in each partition for which the group has an offset."""
    groups = [it for it in ask(server, "group", "list") if it["name"] == GROUP]
    offsets = ask(server, "group", "describe", GROUP)[0]["partitions"] if groups else []
    return [it["lag"] for it in offsets if it["committed"] is not None]


def orders(program):
    """Returns the numbers that the producer or the consumer has printed in all of its runs."""
    return list(map(int, re.findall(r"^order (\d+)\n", log_of(program), re.MULTILINE)))


def wait_for_more(program):
    goal = len(orders(program)) + 300
    wait_for(f"300 more orders at the {program}", lambda: len(orders(program)) >= goal)


def start_clients(server, first):
    start_python("producer", "../mirror/producer.py", server, TOPIC, first)
    start_python("consumer", "../mirror/consumer.py", server, TOPIC, GROUP)
    wait_for_more("consumer")


def write_logs(server, *last):
    """Writes 20 MB of log lines and a stack trace of 2 MB with zstd, and then the given values."""
    failures = []
    producer = Producer({"bootstrap.servers": server, "compression.type": "zstd", "linger.ms": 500,
                         "message.max.bytes": 3_000_000, "enable.idempotence": True,
                         "on_delivery": lambda error, _: error and failures.append(error)})
    for number in range(50_000):
        line = {"request": number, "status": random.choice([200, 404]), "agent": "Mozilla " * 45}
        producer.produce(LOGS, json.dumps(line))
    for value in ["at Shop.checkout()\n" * 110_000, *last]:
        producer.flush()
        producer.produce(LOGS, value)
    producer.flush()
    if failures:
        raise Failure(f"The logs were not written: {failures[0]}")


def logs(server):
    """Returns the number of records in the topic of logs, and its size in bytes."""
    if LOGS not in ringlog("topic", "list", server=server).split():
        return 0, 0
    partition = ask(server, "topic", "describe", LOGS)[0]["partitions"][0]
    return partition["end_offset"], partition["size_bytes"]


def check_logs(source, target):
    count, size = logs(source)
    wait_for("the logs", lambda: logs(target)[0] == count)
    copied = logs(target)[1]
    check("The large records have arrived, and the logs are still compressed.",
          copied < 1.5 * size, True)
    print(f"The logs take {size // 1000} kB, and their copy takes {copied // 1000} kB.")


def copy_has_failed():
    """Looks at the newest state of the copying task, as the guide does."""
    topic = "mm2-status.kafka.internal"
    if topic not in ringlog("topic", "list").split():
        return False
    lines = ringlog("consume", topic, "--print", "key,value").splitlines()
    states = [line for line in lines if line.startswith("status-task-MirrorSourceConnector-0")]
    return bool(states) and '"state":"FAILED"' in states[-1]


def start_mirror(config):
    start_java("mirror", "org.apache.kafka.connect.mirror.MirrorMaker", config)


def finish_copy(source, target):
    stop("producer")
    wait_for("the last records", lambda: last_records(target) == last_records(source))
    check("Both clusters have the same records.", records(target), records(source))


def check_consumer():
    """Waits until the group has caught up, and returns how many orders it has read twice so far."""
    written = orders("producer")
    newest = set({number % 10: number for number in written}.values())  # One for each customer.
    wait_for("the group to catch up", lambda: newest <= set(orders("consumer")))
    read = orders("consumer")
    first_reads = list(dict.fromkeys(read))
    check("The group has missed no order.", set(written) - set(read), set())
    by_key = sorted(first_reads, key=lambda number: number % 10)
    in_order = sorted(first_reads, key=lambda number: (number % 10, number))
    check("The group has read each customer's orders in sequence.", by_key, in_order)
    return len(read) - len(first_reads)


if "ringlog" not in running:
    raise Failure("This example changes ACLs and copies all topics, so it needs its own broker.")
stop("ringlog")
start_broker("--set", AUTHORIZER, "--set", SUPER_USERS)

print("\nApache Kafka has a topic, ACLs, an aborted transaction, a producer and a group.")
kafka = start_kafka(AUTHORIZER, SUPER_USERS, LARGE_RECORDS)
configs = [f"--config={name}={value}" for name, value in SETTINGS.items()]
ringlog("topic", "create", TOPIC, f"--partitions={len(PARTITIONS)}", *configs, server=kafka)
add_acls(kafka)
# The copy leaves these records out. So a group that kept Kafka's offsets would skip orders.
aborting = Producer({"bootstrap.servers": kafka, "transactional.id": PREFIX + "aborting"})
aborting.init_transactions(60)
aborting.begin_transaction()
for partition in list(PARTITIONS) * 200:
    aborting.produce(TOPIC, "aborted", partition=partition)
aborting.flush()
aborting.abort_transaction(60)
ringlog("topic", "create", LOGS, "--partitions=1", server=kafka)
write_logs(kafka)
start_clients(kafka, first=0)

print("\nMirrorMaker copies to Ringlog while the clients run.")
start_mirror("to-ringlog.properties")
wait_for("the group's offsets in Ringlog", lambda: len(lags(BOOTSTRAP)) == len(PARTITIONS))
check("The topic has its settings.", settings(BOOTSTRAP), SETTINGS)
check("Only the ACLs for writing and for the group are missing.", acls(kafka) - acls(BOOTSTRAP), {
    f"Topic {TOPIC} literal User:shop * Write allow",
    f"Group {GROUP} literal User:billing * Read allow",
})
add_acls(BOOTSTRAP)
check("`ringlog acl add` completes the ACLs.", acls(BOOTSTRAP), acls(kafka))
check_logs(kafka, BOOTSTRAP)

print("\nA random record of 2 MB stops the copy, until Ringlog has Kafka's limit.")
write_logs(kafka, random.randbytes(2_000_000))
wait_for("the task to fail", copy_has_failed)
stop("mirror")
ringlog("settings", "set", "--cluster", LARGE_RECORDS)
start_mirror("to-ringlog.properties")
check_logs(kafka, BOOTSTRAP)

print("\nThe clients move to Ringlog. The group stops first, so it is behind.")
stop("consumer")
read_at_kafka = len(orders("consumer"))
wait_for_more("producer")
finish_copy(kafka, BOOTSTRAP)
stop("mirror")
ringlog("group", "reset", "cut-over", "--topic", TOPIC, "--topic", LOGS, "--to-latest", "--yes")
write_logs(BOOTSTRAP, random.randbytes(2_000_000))
start_clients(BOOTSTRAP, first=len(orders("producer")))
wait_for_more("producer")
twice = check_consumer()
check("The group has not started from the beginning.", twice < read_at_kafka, True)
print(f"The group had read {read_at_kafka} orders from Kafka, and has read {twice} of them again.")

print("\nThe clients move back to Kafka. This time, the group reads to the end first.")
start_mirror("back-to-kafka.properties")
produced = len(orders("producer"))
wait_for("the copy to reach new orders", lambda: len(records(kafka)) > produced)
finish_copy(BOOTSTRAP, kafka)
check_logs(BOOTSTRAP, kafka)
wait_for("the group to read to the end", lambda: lags(BOOTSTRAP) == [0] * len(PARTITIONS))
stop("consumer")
wait_for("the group's offsets in Kafka", lambda: lags(kafka) == [0] * len(PARTITIONS))
stop("mirror")
start_clients(kafka, first=len(orders("producer")))
stop("producer")
check("The group has read no further order twice.", check_consumer(), twice)
stored = sorted(int(record["value"]) for record in records(kafka))
check("Kafka has each acknowledged order once.", stored, sorted(orders("producer")))
