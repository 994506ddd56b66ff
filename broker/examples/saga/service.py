"""The loop of both services: one transaction for each message that a service handles."""

import contextlib
import json
import os
import signal

from confluent_kafka import Consumer, KafkaException, Producer

from helpers import BOOTSTRAP, PREFIX, read_table


class Service:
    """A service with one instance. On any error it ends, and its next start recovers."""

    def __init__(self, name):
        self.name = PREFIX + name
        self.producer = Producer({
            "bootstrap.servers": BOOTSTRAP,
            "transactional.id": self.name,
            "metadata.recovery.strategy": "none",  # See broker/docs/reference/clients.md.
        })
        # This call aborts the transaction that a crashed predecessor has left open.
        self.producer.init_transactions(60)
        # The service's database is a compacted topic, so a transaction covers the state too.
        self.state = read_table(f"{self.name}-state")

    def save(self, key, value):
        self.state[key] = value
        self.producer.produce(f"{self.name}-state", key=key, value=json.dumps(value))

    def send(self, topic, key, value):
        self.producer.produce(PREFIX + topic, key=key, value=json.dumps(value))

    def run(self, handlers):
        """Calls `handlers[topic](key, value)` for each message of these topics."""
        consumer = Consumer({
            "bootstrap.servers": BOOTSTRAP,
            "group.id": self.name,
            "group.instance.id": self.name,  # A restart need not wait for the old session to end.
            "isolation.level": "read_committed",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
        })
        consumer.subscribe([PREFIX + topic for topic in handlers])
        with contextlib.closing(consumer), contextlib.suppress(KeyboardInterrupt):
            while True:
                if (message := consumer.poll(0.5)) is None:
                    continue
                if message.error():
                    raise KafkaException(message.error())
                topic, key = message.topic().removeprefix(PREFIX), message.key().decode()

                # The new state, the messages sent and the input's offset commit together.
                self.producer.begin_transaction()
                handlers[topic](key, json.loads(message.value()))
                self.producer.send_offsets_to_transaction(
                    consumer.position(consumer.assignment()), consumer.consumer_group_metadata(), 60
                )
                if key == os.environ.get("KILL_AT"):  # The demo asks for a crash at the worst time.
                    self.producer.flush()
                    os.kill(os.getpid(), signal.SIGKILL)
                self.producer.commit_transaction(60)
