"""What the examples share: creating and reading topics, starting programs, and checking results."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

# `run` sets these variables. Each run has its own prefix for the names of topics, groups and
# transactions, so that an example touches nothing else on a broker that you use for other things.
BOOTSTRAP = os.environ["BOOTSTRAP_SERVERS"]
PREFIX = os.environ["PREFIX"]
SCRATCH = Path(os.environ["SCRATCH"])
REGISTRY_URL = os.environ.get("RINGLOG_SCHEMA_REGISTRY", "http://127.0.0.1:9644")

# How long to wait for anything, in seconds. A JVM on a busy machine needs much of this.
TIMEOUT = 300

cleanup = contextlib.ExitStack()  # `run` closes this at the end, also after Ctrl-C.
running = {}  # The programs that should be running now, by name.


class Failure(Exception):
    """The example did not do what it should."""


def check_broker():
    try:
        AdminClient({"bootstrap.servers": BOOTSTRAP}).list_topics(timeout=15)
    except KafkaException:
        raise Failure(f"No broker answers at {BOOTSTRAP} without TLS or a login.") from None


def create_topic(name, partitions=1, config=None):
    """Creates a topic with the broker's default number of replicas, and returns its full name."""
    admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
    topic = NewTopic(PREFIX + name, partitions, config=config or {})
    admin.create_topics([topic], request_timeout=30)[topic.topic].result()
    wait_for(topic.topic, lambda: topic.topic in admin.list_topics(timeout=30).topics)
    return topic.topic


def read(topic, isolation="read_committed"):
    """Returns all messages that a topic holds now. Each partition's messages are in order."""
    consumer = Consumer({
        "bootstrap.servers": BOOTSTRAP,
        "group.id": PREFIX + "reader",  # The library demands a name, but joins no group here.
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "fetch.wait.max.ms": 50,
        "isolation.level": isolation,
    })
    with contextlib.closing(consumer):
        unfinished = set(consumer.list_topics(topic, timeout=30).topics[topic].partitions)
        consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in unfinished])
        messages = []
        while unfinished:
            message = consumer.poll(30)
            if message is None:
                raise Failure(f"The broker sent nothing from {topic} for 30 seconds.")
            if not message.error():
                messages.append(message)
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unfinished.discard(message.partition())
            else:
                raise KafkaException(message.error())
        return messages


def read_table(topic):
    """Returns the latest JSON value of each key. A message without a value deletes its key."""
    latest = {message.key().decode(): message.value() for message in read(topic)}
    return {key: json.loads(value) for key, value in sorted(latest.items()) if value is not None}


def ringlog(*arguments, server=None):
    """Runs a command of `ringlog` against the broker or another server, and returns its output."""
    command = [os.environ["RINGLOG"], *arguments, "--bootstrap-server", server or BOOTSTRAP]
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise Failure(f"ringlog {' '.join(arguments)}: {done.stderr}")
    return done.stdout


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def start(name, *command, **options):
    """Starts a program in the background. Its output goes to a log file."""
    with open(SCRATCH / f"{name}.log", "a") as log:
        # In its own session the program does not get the terminal's Ctrl-C. So `cleanup` can stop
        # the clients first and the broker last.
        running[name] = subprocess.Popen(
            list(map(str, command)), stdout=log, stderr=log, start_new_session=True,
            **{"stdin": subprocess.DEVNULL, **options},
        )
    cleanup.callback(stop, name)


def start_broker(*flags):
    """Starts the example's own broker. After a kill, it finds its data again."""
    (SCRATCH / "ringlog.log").touch()
    earlier = len(log_of("ringlog"))
    # The variables that configure your own broker must not reach this one.
    env = {k: v for k, v in os.environ.items() if not k.startswith(("RINGLOG_", "KAFKA_"))}
    start(
        "ringlog", os.environ["RINGLOG"], "--listen", BOOTSTRAP,
        "--http-listen", REGISTRY_URL.removeprefix("http://"),
        "--data-dir", SCRATCH / "data", "--shards", 1, "--cpus", "none", "--memory", "256M",
        # These settings shorten waits that only make sense in production.
        "--set", "group.initial.rebalance.delay.ms=0", "--set", "log.cleaner.backoff.ms=1000",
        *flags, env=env,
    )
    wait_for("the broker", lambda: "serving" in log_of("ringlog")[earlier:])


def start_python(name, *arguments, **options):
    start(name, sys.executable, *arguments, **options)


def start_java(name, *arguments):
    small = ["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
    start(name, "java", *small, f"-Djava.io.tmpdir={SCRATCH}", *arguments)


def stop(name):
    """Stops a program as Ctrl-C would. A program that takes over 10 seconds is killed."""
    if process := running.pop(name, None):
        process.send_signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(10)
        process.kill()
        process.wait()


def wait_for_exit(name, expected=0):
    """Waits until a program ends by itself with this exit code, or with this negated signal."""
    try:
        code = running[name].wait(TIMEOUT)
    except subprocess.TimeoutExpired:
        raise Failure(f"The example waited {TIMEOUT} seconds for {name} to end.") from None
    if code != expected:
        raise Failure(f"{name} ended with the code {code}.")
    del running[name]


def log_of(name):
    return (SCRATCH / f"{name}.log").read_text(errors="replace")


def print_logs():
    for log in sorted(SCRATCH.glob("*.log")):
        if lines := log_of(log.stem).splitlines()[-20:]:
            print(f"\n--- The end of {log.name}:", *lines, sep="\n")


def wait_for(what, condition):
    """Returns the first true result of `condition`. Fails at once if a program has ended."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        for name, process in running.items():
            if process.poll() is not None:
                raise Failure(f"{name} ended with the code {process.returncode}.")
        if time.monotonic() > deadline:
            raise Failure(f"The example waited {TIMEOUT} seconds for {what}.")
        time.sleep(0.25)
    return result


def check(claim, found, expected):
    if found != expected:
        raise Failure(f"{claim}\n  expected: {expected!s:.1000}\n  found:    {found!s:.1000}")
    print(f"ok: {claim}")
