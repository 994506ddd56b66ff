"""Takes jobs from a queue and makes thumbnails. Any number of workers can share one partition."""

import json
import os
import signal
import sys
import time

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer

from helpers import BOOTSTRAP, PREFIX

NAME = sys.argv[1]


def make_thumbnail(job, attempt):
    """Pretends to work. The job says what goes wrong."""
    time.sleep(0.05)
    if job["trouble"] == "corrupt":
        raise ValueError("this is not an image")
    if job["trouble"] == "timeout" and attempt < 3:
        raise TimeoutError("the storage does not answer")
    if job["trouble"] == "crash" and attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)


def report(topic, job, attempt):
    """Stores an outcome. This must succeed before the job is acknowledged."""
    errors = []
    value = json.dumps({"worker": NAME, "attempt": attempt})
    producer.produce(PREFIX + topic, value, job["image"], on_delivery=lambda e, _: errors.append(e))
    if producer.flush(30) or any(errors):
        sys.exit(f"The outcome of {job['image']} was not stored: {errors}")


producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True})
with ShareConsumer({
    "bootstrap.servers": BOOTSTRAP,
    "group.id": PREFIX + "workers",
    "share.acknowledgement.mode": "explicit",
    "max.poll.records": 1,
}) as consumer:
    consumer.subscribe([PREFIX + "jobs"])
    while True:
        for message in consumer.poll(0.5):
            if message.error():
                sys.exit(str(message.error()))
            job, attempt = json.loads(message.value()), message.delivery_count()
            try:
                make_thumbnail(job, attempt)
                report("thumbnails", job, attempt)
                consumer.acknowledge(message, AcknowledgeType.ACCEPT)
            except TimeoutError:  # The broker delivers the job again, to any worker.
                consumer.acknowledge(message, AcknowledgeType.RELEASE)
            except ValueError:  # Another attempt would not help.
                report("dead-letters", job, attempt)
                consumer.acknowledge(message, AcknowledgeType.REJECT)
        consumer.commit_sync()
