"""Copies the topic `logs` into a SQLite database, where you can search the lines of all hosts."""

import contextlib
import sqlite3
import sys

from confluent_kafka import Consumer, KafkaException

from helpers import BOOTSTRAP, PREFIX

database = sqlite3.connect(sys.argv[1], timeout=60)
consumer = Consumer({
    "bootstrap.servers": BOOTSTRAP,
    "group.id": PREFIX + "indexers",  # The indexers of one group share the partitions.
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
})
consumer.subscribe([PREFIX + "logs"])

with contextlib.closing(consumer), contextlib.suppress(KeyboardInterrupt):
    while True:
        messages = consumer.consume(1000, timeout=0.5)
        if not messages:
            continue
        # A line's partition and offset are its primary key. So a line that is delivered again
        # after a crash is not stored twice.
        with database:
            for message in messages:
                if message.error():
                    raise KafkaException(message.error())
                database.execute(
                    "INSERT OR IGNORE INTO logs VALUES (?, ?, ?, ?)",
                    (message.partition(), message.offset(), message.key().decode(),
                     message.value().decode(errors="replace")),
                )
        # The offsets are committed only after the lines are stored, so a crash loses none.
        consumer.commit(asynchronous=False)
        print(f"Stored {len(messages)} lines.")
