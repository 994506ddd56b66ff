"""The librdkafka clients of `cargo acceptance power-cuts`: power_cuts.py write|read BOOTSTRAP CUT"""

import random
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

TOPIC = "cuts"
PARTITIONS = range(8)
WRITERS = range(3)
WAIT_SECONDS = 60
program, bootstrap, cut = sys.argv[1:]
COMMON = {
    "bootstrap.servers": bootstrap,
    "reconnect.backoff.max.ms": 200,
    "retry.backoff.ms": 10,
    "retry.backoff.max.ms": 200,
}


def consumer(writer):
    return Consumer({**COMMON, "group.id": f"group-{writer}", "isolation.level": "read_committed",
                     "enable.auto.commit": False, "fetch.wait.max.ms": 100})


def write(writer):
    """Runs transactions over 2 partitions and an offset, and prints a line for each."""
    group = consumer(writer).consumer_group_metadata()
    while True:
        # Each cut has its own ids, so that no later producer ends a hanging transaction.
        producer = Producer({**COMMON, "transactional.id": f"{cut}-{writer}", "transaction.timeout.ms": 3000})
        try:
            producer.init_transactions(10)
            producer.list_topics(TOPIC, 10)
            while True:
                producer.begin_transaction()
                for partition in random.sample(PARTITIONS, 2):
                    producer.produce(TOPIC, b"record", partition=partition)
                producer.flush(10)
                producer.send_offsets_to_transaction([TopicPartition(TOPIC, 0, int(cut))], group, 10)
                time.sleep(0.05)
                (producer.commit_transaction if random.random() < 0.8 else producer.abort_transaction)(10)
                print("ended", flush=True)
        except KafkaException as error:
            print(error, file=sys.stderr)
            time.sleep(0.1)


def read():
    """Appends a record to each partition, reads up to these records, and fetches stable offsets."""
    last = f"after cut {cut}".encode()
    producer = Producer(COMMON)
    for partition in PARTITIONS:
        producer.produce(TOPIC, last, partition=partition)
    if producer.flush(WAIT_SECONDS):
        sys.exit("some partitions take no writes")
    reader = consumer(0)
    reader.assign([TopicPartition(TOPIC, partition, 0) for partition in PARTITIONS])
    left = set(PARTITIONS)
    deadline = time.monotonic() + WAIT_SECONDS
    while left:
        if time.monotonic() > deadline:
            sys.exit(f"the consumer stands still in the partitions {left}")
        left -= {it.partition() for it in reader.consume(1000, 0.1) if it.value() == last}
    for writer in WRITERS:
        [offset] = consumer(writer).committed([TopicPartition(TOPIC, 0)], WAIT_SECONDS)
        if offset.error:
            sys.exit(f"group {writer} has no stable offset: {offset.error}")


if program == "read":
    read()
else:
    for index in WRITERS:
        threading.Thread(target=write, args=[index]).start()
