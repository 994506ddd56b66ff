"""Prints a transcript like that of broker/tests/clients/queues, with librdkafka's share consumer.

usage: share.py HOST:PORT NAME

It creates the topic NAME, and reads it in the share group NAME.
"""

import itertools
import sys
import time

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

BASE, NAME = {"bootstrap.servers": sys.argv[1]}, sys.argv[2]


def say(question, answer):
    print(f"confluent-kafka: {question}\t{answer}", flush=True)


def join(mode):
    consumer = ShareConsumer(BASE | {"group.id": NAME, "share.acknowledgement.mode": mode})
    consumer.subscribe([NAME])
    return consumer


def take(consumer, question, seconds):
    """Polls until jobs come or the time is up, and prints their offsets and delivery counts."""
    held, end = [], time.monotonic() + seconds
    while not held and time.monotonic() < end:
        held = list(consumer.poll(0.2))
    say(question, [job.error() or f"{job.offset()}x{job.delivery_count()}" for job in held])
    return held


def commit(consumer, question, held, *types):
    for job, each in zip(held, itertools.cycle(types)):
        consumer.acknowledge(job, each)
    say(question, [error or "ok" for error in consumer.commit_sync().values()])


admin = AdminClient(BASE)
admin.create_topics([NewTopic(NAME, 1)])[NAME].result()
earliest = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
group = ConfigResource("group", NAME, incremental_configs=[earliest])
admin.incremental_alter_configs([group])[group].result()
producer = Producer(BASE | {"linger.ms": 10_000, "batch.num.messages": 6})
producer.list_topics(NAME, timeout=30)
for number in range(6):
    producer.produce(NAME, str(number), partition=0)
producer.flush(30)

with join("explicit") as first:
    held = take(first, "first poll", 30)
    commit(first, "accept, release, reject", held, *AcknowledgeType)
    held = take(first, "second poll", 30)
    commit(first, "accept one", held[:1], AcknowledgeType.ACCEPT)
with join("implicit") as second:
    take(second, "another consumer, after a close", 20)
    commit(second, "implicit commit", [])
    take(second, "nothing more", 2)
