"""What the parts of the suite have in common: commands, waiting and a Kafka client."""

import json
import re
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from pathlib import Path

HERE = Path(__file__).resolve().parent
REPOSITORY = HERE.parents[2]
# How long a command or an awaited condition may take on a busy machine.
WAIT_SECONDS = 300


class Failure(Exception):
    """A check has failed."""


def require(condition, otherwise):
    if not condition:
        raise Failure(otherwise)


def passed(what):
    print(f"  ok: {what}", flush=True)


def attempt(*command, timeout=WAIT_SECONDS, **options):
    """Runs a command, and returns its result whether it fails or not."""
    command = [str(word) for word in command]
    return subprocess.run(command, capture_output=True, text=True, timeout=timeout, **options)


def run(*command, **options):
    """Returns the output of a command that must succeed."""
    done = attempt(*command, **options)
    require(done.returncode == 0, f"{' '.join(done.args)}:\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_until(what, condition):
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        require(time.monotonic() < deadline, f"waited {WAIT_SECONDS} s until {what}")
        time.sleep(0.5)


def http_status(url, headers=()):
    """The status of the answer to a GET request, or None if there is no answer."""
    request = urllib.request.Request(url, headers=dict(headers))
    try:
        # Like a probe of Kubernetes, this checks no certificate.
        with urllib.request.urlopen(request, timeout=30, context=ssl._create_unverified_context()) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return None


def require_size(address, shards, memory_mib):
    """Most of the broker's memory is for records, and each shard reports its share."""
    with urllib.request.urlopen(f"http://{address}:9644/metrics", timeout=60) as response:
        shares = re.findall(r'memory_budget_bytes.*use="chunks"} (\d+)', response.read().decode())
    total_mib = sum(map(int, shares)) >> 20
    require(len(shares) == shards and memory_mib / 2 < total_mib <= memory_mib,
            f"{address} has {len(shares)} shards and {total_mib} MiB for records")


class Client:
    """kcat. `prefix` says where it runs, and `settings` are librdkafka's."""

    def __init__(self, bootstrap, prefix=(), settings=()):
        self.kcat = [*prefix, "kcat", "-b", bootstrap, *(f"-X{it}" for it in settings)]

    def write(self, topic, partitions, value):
        for partition in range(partitions):
            run(*self.kcat, "-P", "-t", topic, "-p", partition, "-Xenable.idempotence=true",
                "-Xmessage.timeout.ms=120000", input=value)

    def require_records(self, topic, partitions, values):
        """Every partition must have exactly these values."""
        found = run(*self.kcat, "-C", "-t", topic, "-e", "-q", "-f", r"%p %o %s\n").splitlines()
        wanted = [f"{partition} {offset} {value}" for partition in range(partitions)
                  for offset, value in enumerate(values)]
        require(sorted(found) == sorted(wanted), f"{topic} has {found}, and not {wanted}")

    def partitions(self, topic):
        return json.loads(run(*self.kcat, "-L", "-J", "-t", topic))["topics"][0]["partitions"]


def exchange_records(container, nodes, inside, outside):
    """Creates the topic `trial` with a leader on every node. Each client reads the other's records."""
    done = container.execute("ringlog", "topic", "create", "--topic", "trial", "--partitions", nodes)
    require(done.returncode == 0, done.stderr)
    wait_until("every node leads a partition", lambda: nodes == len(
        {it["leader"] for it in inside.partitions("trial")} - {-1}))
    require(all(len(it["replicas"]) == nodes for it in inside.partitions("trial")), "replicas are missing")
    inside.write("trial", nodes, "inside")
    outside.write("trial", nodes, "outside")
    for client in inside, outside:
        client.require_records("trial", nodes, ["inside", "outside"])
    passed(f"clients inside and outside write and read on {nodes} node(s)")
