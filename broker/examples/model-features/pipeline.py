"""Turns payments into rows for training, and keeps each card's profile up to date for serving."""

import contextlib
import json

from confluent_kafka import Consumer, KafkaException, Producer

from features import NEW_CARD, features, updated
from helpers import BOOTSTRAP, PREFIX, read_table

producer = Producer({
    "bootstrap.servers": BOOTSTRAP,
    "transactional.id": PREFIX + "features",
    "metadata.recovery.strategy": "none",  # See broker/docs/reference/clients.md.
})
producer.init_transactions(60)
profiles = read_table(PREFIX + "card-profiles")
consumer = Consumer({
    "bootstrap.servers": BOOTSTRAP,
    "group.id": PREFIX + "features",
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
})
consumer.subscribe([PREFIX + "payments"])

with contextlib.closing(consumer), contextlib.suppress(KeyboardInterrupt):
    while True:
        messages = consumer.consume(500, timeout=0.5)
        if not messages:
            continue
        # The transaction includes the offsets, so a crash never counts a payment twice.
        producer.begin_transaction()
        for message in messages:
            if message.error():
                raise KafkaException(message.error())
            card, payment = message.key().decode(), json.loads(message.value())
            profile = profiles.get(card, NEW_CARD)
            # The row is computed before the update, so it cannot leak the future into training.
            row = features(profile, payment)
            profiles[card] = updated(profile, payment)
            producer.produce(PREFIX + "training-rows", key=payment["id"], value=json.dumps(row))
            producer.produce(PREFIX + "card-profiles", key=card, value=json.dumps(profiles[card]))
        producer.send_offsets_to_transaction(
            consumer.position(consumer.assignment()), consumer.consumer_group_metadata(), 60
        )
        producer.commit_transaction(60)
