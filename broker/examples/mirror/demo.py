"""Ringlog mirrors Apache Kafka, and a running producer and group then move over."""

import re

from apache_kafka import start_kafka
from confluent_kafka import Producer
from helpers import (BOOTSTRAP, PREFIX, Failure, check, log_of, ringlog, running, start_python,
                     stop, wait_for)

TOPIC = PREFIX + "orders"
GROUP = PREFIX + "billing"


def orders(program):
    """Returns the numbers that the producer or the consumer has printed in all of its runs."""
    return list(map(int, re.findall(r"^order (\d+)\n", log_of(program), re.MULTILINE)))


def wait_for_more(program):
    goal = len(orders(program)) + 200
    wait_for(f"200 more orders at the {program}", lambda: len(orders(program)) >= goal)


def start_clients(server, first):
    start_python("producer", "producer.py", server, TOPIC, first)
    start_python("consumer", "consumer.py", server, TOPIC, GROUP)
    wait_for_more("consumer")


def records(server, *flags):
    """Returns the topic's records, with their partitions, offsets and timestamps."""
    return sorted(ringlog("consume", TOPIC, "--json", *flags, server=server).splitlines())


def mirror(*arguments):
    print("$ ringlog mirror", *arguments)
    print(ringlog("mirror", *arguments), end="")


if "ringlog" not in running:
    raise Failure("This example creates a mirror, so it needs its own broker.")

print("\nApache Kafka has a topic, an aborted transaction, a producer and a group.")
kafka = start_kafka()
ringlog("topic", "create", TOPIC, "--partitions=3", server=kafka)
aborting = Producer({"bootstrap.servers": kafka, "transactional.id": PREFIX + "aborting"})
aborting.init_transactions(60)
aborting.begin_transaction()
for number in range(100):
    aborting.produce(TOPIC, "aborted", key=str(number))
aborting.flush()
aborting.abort_transaction(60)
start_clients(kafka, first=0)

print("\nThe trial: Ringlog copies while the clients run.")
mirror("create", "old", "--source", kafka, "--topics", TOPIC)
mirror("status", "old", "--wait")

print("\nThe cut-over. The group stops first, so it is behind.")
stop("consumer")
wait_for_more("producer")
stop("producer")
mirror("promote", "old", "--yes")
check("Both clusters have the same records at the same offsets.",
      records(BOOTSTRAP), records(kafka))
check("The aborted records stay aborted.",
      records(BOOTSTRAP, "--read-committed"), records(kafka, "--read-committed"))

print("\nThe clients start again, with Ringlog's address.")
start_clients(BOOTSTRAP, first=len(orders("producer")))
wait_for_more("producer")
stop("producer")
wait_for("the group to catch up", lambda: set(orders("producer")) <= set(orders("consumer")))
check("The group has read each order exactly once.",
      sorted(orders("consumer")), sorted(orders("producer")))
