"""Kafka Connect writes a topic to a file. It sets a bad record aside, and survives a kill -9."""

import json
import re
import signal

from confluent_kafka import Producer
from helpers import (BOOTSTRAP, PREFIX, SCRATCH, check, create_topic, read, ringlog, running,
                     start_java, wait_for, wait_for_exit)

FILE = SCRATCH / "orders.txt"


def start_worker():
    main = "org.apache.kafka.connect.cli.ConnectStandalone"
    start_java("connect", main, "worker.properties", "sink.properties")


def send(numbers):
    for number in numbers:
        producer.produce(orders, json.dumps({"order": number}), key=str(number))
    producer.flush()


def archived():
    return sorted(map(int, re.findall(r"order=(\d+)", FILE.read_text()))) if FILE.exists() else []


def lag():
    groups = json.loads(ringlog("topic", "consumers", orders, "--json"))
    return next((group["lag"] for group in groups if group["name"] == PREFIX + "archive"), None)


orders, unreadable = create_topic("orders", partitions=3), create_topic("unreadable")
producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True})

print("\nThe topic has 100 orders, and one record that is not JSON.")
send(range(50))
producer.produce(orders, "{oops", key="bad")
send(range(50, 100))
start_worker()
wait_for("100 orders in the file", lambda: len(archived()) >= 100)
wait_for("the sink to commit its position", lambda: lag() == 0)
check("The file has each order once.", archived(), list(range(100)))
aside = wait_for("the bad record", lambda: read(unreadable))
found = [(it.value(), dict(it.headers())["__connect.errors.stage"]) for it in aside]
check("The bad record is set aside, with the step that failed.", found, [(b"{oops", b"VALUE_CONVERTER")])

print("\nThe worker dies of kill -9, and 50 more orders arrive.")
running["connect"].kill()
wait_for_exit("connect", -signal.SIGKILL)
send(range(100, 150))
check("`ringlog topic consumers` shows the sink's lag.", lag(), 50)
start_worker()
wait_for("150 orders in the file", lambda: len(archived()) >= 150)
check("The new worker goes on where the old one had stopped.", archived(), list(range(150)))
