"""librdkafka's part in `cargo acceptance year`. `year/Flow.java` starts it and reads its lines.

The argument is a job as JSON. A line of input stops the job, and the end of the input closes the client.
"""

import json
import logging
import os
import re
import struct
import sys
import threading
import time

from confluent_kafka import Consumer, Producer

job = json.loads(sys.argv[1])
stopped = threading.Event()
HEADER = struct.Struct(">ii")


class Symptoms(logging.Handler):
    """Only librdkafka's log shows the errors that it retries."""

    def emit(self, record):
        text = record.getMessage()
        if found := re.search(r"(?:encountered error|Fetch backoff for \d+ms): (Broker: [^(]*)", text):
            print("symptom", found[1].strip())
        elif text.startswith("FAIL") and re.search("Disconnected|reset by peer|Broken pipe", text):
            print("symptom connection closed")
        elif text.startswith("REQTMOUT"):
            print("symptom request timed out")


def produce(settings):
    producer = Producer(settings)
    load = job["load"]
    filler = os.urandom(load["bytes"] // 2 + (1 << 19)).hex().encode()
    progress = longest = sent = 0

    def delivered(error, message):
        nonlocal progress, longest
        now = time.monotonic()
        longest = max(longest, min(now - progress, message.latency() or 0))
        progress = now
        if error:
            print("symptom delivery failed:", error.name())
            print("failed", HEADER.unpack_from(message.value())[1])

    # Without this, the first record waits up to a second for the topic's metadata.
    producer.list_topics(job["topic"], timeout=60)
    if "transactional.id" in settings:
        producer.init_transactions(60)
        producer.begin_transaction()
    print("started", flush=True)
    began = time.time()
    while sent < load["count"] and not stopped.is_set():
        if load["perSecond"] and sent > (time.time() - began) * load["perSecond"]:
            producer.poll(0.002)
            continue
        at = sent * 7919 % (1 << 20)
        value = HEADER.pack(job["writer"], sent) + filler[at : at + load["bytes"] - HEADER.size]
        age_ms = load["spanMs"] * (load["count"] - sent) // load["count"]
        try:
            producer.produce(job["topic"], value, timestamp=int(time.time() * 1000) - age_ms, on_delivery=delivered)
            sent += 1
            producer.poll(0)
        except BufferError:
            producer.poll(0.01)
    producer.flush()
    producer.poll(0)
    if "transactional.id" in settings:
        producer.commit_transaction(60)
    print("waited", longest)
    print("done", sent, flush=True)
    return producer


def consume(settings):
    consumer = Consumer(settings)
    consumer.subscribe([job["topic"]])
    while not stopped.is_set():
        for message in consumer.consume(500, 0.05):
            if message.error():
                print("symptom poll failed:", message.error().name())
            else:
                print("read", message.partition(), message.offset(), *HEADER.unpack_from(message.value()))
        sys.stdout.flush()
    consumer.close()
    print("done 0", flush=True)


def await_end():
    sys.stdin.readline()
    stopped.set()
    sys.stdin.read()
    os._exit(0)


logger = logging.Logger("librdkafka")
logger.addHandler(Symptoms())
watcher = threading.Thread(target=await_end, daemon=True)
watcher.start()
client = (produce if "load" in job else consume)({**job["settings"], "logger": logger, "debug": "broker,msg,fetch"})
watcher.join()
