"""Writes numbered orders until Ctrl-C, and prints each number that the broker has acknowledged."""

import itertools
import signal
import sys
import threading

from confluent_kafka import Producer

server, topic, first = sys.argv[1:]
stopping = threading.Event()
signal.signal(signal.SIGINT, lambda *_: stopping.set())


def report(error, message):
    print(error or f"order {message.value().decode()}")


producer = Producer({"bootstrap.servers": server, "enable.idempotence": True})
for number in itertools.count(int(first)):
    producer.produce(topic, str(number), key=f"customer-{number % 10}", on_delivery=report)
    producer.poll(0)
    if stopping.wait(0.01):
        break
producer.flush()
