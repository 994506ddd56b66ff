"""Prints the orders that it reads as a member of a group, until Ctrl-C."""

import signal
import sys
import threading

from confluent_kafka import Consumer

server, topic, group = sys.argv[1:]
stopping = threading.Event()
signal.signal(signal.SIGINT, lambda *_: stopping.set())

consumer = Consumer({
    "bootstrap.servers": server,
    "group.id": group,
    "auto.offset.reset": "earliest",
    "auto.commit.interval.ms": 500,
})
consumer.subscribe([topic])
while not stopping.is_set():
    if (message := consumer.poll(0.1)) is not None:
        print(message.error() or f"order {message.value().decode()}")
consumer.close()  # This commits the last offsets.
