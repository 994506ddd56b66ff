"""Writes and reads with TLS and SASL: `attempts.py LIBRARY --attempts FILE`.

broker/tests/clients/README.md describes the file and the output.
"""

import asyncio
import io
import logging
import re
import ssl
import sys
import time
from pathlib import Path

SECONDS_MAX = 30


def pythonic(settings, provider):
    """The arguments of kafka-python and aiokafka. `provider` makes a source of tokens."""
    context = ssl.create_default_context(cafile=settings["ssl.ca.location"])
    if "ssl.key.location" in settings:
        context.load_cert_chain(settings["ssl.certificate.location"], settings["ssl.key.location"])
    arguments = {
        "bootstrap_servers": settings["bootstrap.servers"],
        "security_protocol": settings["security.protocol"],
        "ssl_context": context,
    }
    if "sasl.mechanism" in settings:
        arguments["sasl_mechanism"] = settings["sasl.mechanism"]
        arguments["sasl_plain_username"] = settings["sasl.username"]
        arguments["sasl_plain_password"] = settings["sasl.password"]
        arguments["sasl_oauth_token_provider"] = provider(settings["sasl.password"])
    return arguments


def confluent(action, topic, group, settings):
    from confluent_kafka import Consumer, KafkaError, Producer

    outcomes = []

    def note(error, _message=None):
        if error is None or error.code() != KafkaError._ALL_BROKERS_DOWN:
            outcomes.append(error.name() if error else "written")

    config = {**settings, "error_cb": note, "log_level": 0}
    if settings.get("sasl.mechanism") == "OAUTHBEARER":
        config["oauth_cb"] = lambda _: (settings["sasl.password"], time.time() + 3600)
    if action == "produce":
        client = Producer(config)
        client.produce(topic, topic.encode(), on_delivery=note)
    else:
        client = Consumer({**config, "group.id": group, "auto.offset.reset": "earliest"})
        client.subscribe([topic])
    deadline = time.monotonic() + SECONDS_MAX
    while not outcomes and time.monotonic() < deadline:
        message = client.poll(0.05)
        if action == "consume" and message is not None:
            error = message.error()
            outcomes.append(error.name() if error else f"read {message.value().decode()}")
    client.purge() if action == "produce" else client.close()
    return outcomes[0] if outcomes else "timed out"


def kafka_python(action, topic, group, settings):
    from kafka import KafkaConsumer, KafkaProducer
    from kafka.net.sasl.oauth import AbstractTokenProvider

    class Provider(AbstractTokenProvider):
        def __init__(self, text):
            self.text = text

        def token(self):
            return self.text

    # kafka-python repeats a refused login until this time is up.
    arguments = {**pythonic(settings, Provider), "bootstrap_timeout_ms": 10_000}
    if action == "produce":
        producer = KafkaProducer(max_block_ms=SECONDS_MAX * 1000, **arguments)
        try:
            producer.send(topic, topic.encode()).get(SECONDS_MAX)
            return "written"
        finally:
            producer.close(timeout=1)
    consumer = KafkaConsumer(
        topic,
        group_id=group,
        auto_offset_reset="earliest",
        consumer_timeout_ms=SECONDS_MAX * 1000,
        **arguments,
    )
    try:
        return f"read {next(consumer).value.decode()}"
    finally:
        consumer.close(autocommit=False)


def aiokafka(action, topic, group, settings):
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
    from aiokafka.abc import AbstractTokenProvider

    class Provider(AbstractTokenProvider):
        def __init__(self, text):
            self.text = text

        async def token(self):
            return self.text

    async def attempt():
        arguments = pythonic(settings, Provider)
        if action == "produce":
            client = AIOKafkaProducer(**arguments)
        else:
            client = AIOKafkaConsumer(
                topic, group_id=group, auto_offset_reset="earliest", **arguments
            )
        try:
            await client.start()
            if action == "consume":
                return f"read {(await client.getone()).value.decode()}"
            await client.send_and_wait(topic, topic.encode())
            return "written"
        finally:
            await client.stop()

    return asyncio.run(asyncio.wait_for(attempt(), SECONDS_MAX))


def main(library, _flag, path):
    attempt = {"confluent-kafka": confluent, "kafka-python": kafka_python, "aiokafka": aiokafka}
    for line in Path(path).read_text().splitlines():
        action, topic, group, file = line.split("\t")
        settings = dict(it.split("=", 1) for it in Path(file).read_text().splitlines())
        log = io.StringIO()
        logging.basicConfig(stream=log, force=True)
        try:
            outcome = attempt[library](action, topic, group, settings)
        except Exception as error:
            print(log.getvalue(), repr(error), file=sys.stderr)
            # kafka-python and aiokafka name the error of a login only in their logs.
            logged = re.search(r"Sasl\w+Failed\w*", log.getvalue())
            outcome = logged.group() if logged else type(error).__name__
        print("outcome:", outcome, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
