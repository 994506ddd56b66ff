"""See ../../libraries.py."""

import sys

from kafka import KafkaConsumer, KafkaProducer
from testcontainers.community.kafka import KafkaContainer

image = sys.argv[1]
for way, container in ("default", KafkaContainer(image)), ("kraft", KafkaContainer(image).with_kraft()):
    with container:
        servers = container.get_bootstrap_server()
        producer = KafkaProducer(bootstrap_servers=servers)
        producer.send("trial", way.encode()).get()
        producer.close()
        consumer = KafkaConsumer("trial", bootstrap_servers=servers, group_id="trial", auto_offset_reset="earliest")
        print(next(consumer).value.decode())
        consumer.close()
