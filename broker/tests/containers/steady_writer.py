"""Writes the numbers 0, 1, 2 and so on to the partitions of a topic in turn, until standard input ends.

Arguments: TOPIC SETTING=VALUE... It prints a line when it begins, and at the end a JSON list of all writes.
"""

import functools
import json
import select
import sys
import time

from confluent_kafka import Producer

WRITES_PER_SECOND = 50


def record_answer(write, sent, error, _message):
    write["seconds"] = time.monotonic() - sent
    write["error"] = error and error.str()


def main():
    topic, *settings = sys.argv[1:]
    producer = Producer({"enable.idempotence": True} | dict(it.split("=", 1) for it in settings))
    partitions = len(producer.list_topics(topic, timeout=60).topics[topic].partitions)
    print("connected", flush=True)
    writes = []
    while not select.select([sys.stdin], [], [], 1 / WRITES_PER_SECOND)[0]:
        write = {"at": time.strftime("%T", time.gmtime()), "partition": len(writes) % partitions}
        producer.produce(topic, str(len(writes)), partition=write["partition"],
                         on_delivery=functools.partial(record_answer, write, time.monotonic()))
        writes.append(write)
        producer.poll(0)
    producer.flush()
    json.dump(writes, sys.stdout)


if __name__ == "__main__":
    main()
