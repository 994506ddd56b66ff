"""Sends log lines to the topic `logs`. On each host, run: tail -F app.log | shipper.py HOST"""

import sys

from confluent_kafka import Producer

from helpers import BOOTSTRAP, PREFIX

host = sys.argv[1]
errors = []
producer = Producer({
    "bootstrap.servers": BOOTSTRAP,
    "enable.idempotence": True,  # A retry neither repeats nor reorders lines.
    "linger.ms": 100,  # Lines are sent in batches, because batches compress well.
    "compression.type": "zstd",
    "on_delivery": lambda error, _message: error and errors.append(error),
})

for line in sys.stdin.buffer:
    while True:
        try:
            # The lines of one key go to one partition, so each host's lines keep their order.
            producer.produce(PREFIX + "logs", key=host, value=line.rstrip(b"\n"))
            break
        except BufferError:  # The broker is slow or away. Stop reading until there is room.
            producer.poll(1)
    producer.poll(0)

producer.flush()
if errors:
    sys.exit(f"{len(errors)} lines were not delivered: {errors[0]}")
