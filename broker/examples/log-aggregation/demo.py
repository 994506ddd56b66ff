"""Three hosts ship their logs. The indexer is down for a while, and still gets every line."""

import random
import sqlite3

from confluent_kafka import Consumer, TopicPartition

from helpers import (
    BOOTSTRAP, PREFIX, SCRATCH, check, create_topic, start_python, stop, wait_for, wait_for_exit,
)

HOSTS = ["web-1", "web-2", "web-3"]
written = {host: [] for host in HOSTS}
random.seed(1)


def write_and_ship(count, broken_host=None):
    """Each host logs `count` requests, and a shipper sends them."""
    for host in HOSTS:
        lines = []
        for _ in range(count):
            path = random.choice(["/", "/search", "/cart", "/checkout"])
            level = "ERROR" if (host, path) == (broken_host, "/checkout") else "INFO"
            status = 502 if level == "ERROR" else 200
            lines.append(f"{level} GET {path} {status} {random.randint(2, 90)}ms")
        written[host] += lines
        file = SCRATCH / f"{host}.txt"
        file.write_text("\n".join(lines))
        with open(file) as log:
            start_python(host, "shipper.py", host, stdin=log)
    for host in HOSTS:
        wait_for_exit(host)


def lag():
    """How many lines the group of indexers has not committed yet."""
    partitions = observer.committed([TopicPartition(topic, n) for n in range(3)], timeout=30)
    return sum(observer.get_watermark_offsets(p, 30)[1] - max(p.offset, 0) for p in partitions)


def index_everything():
    start_python("indexer", "indexer.py", SCRATCH / "logs.db")
    wait_for("the indexer to catch up", lambda: lag() == 0)
    stop("indexer")


# The topic is a buffer: it keeps a day of logs, and at most 1 GiB in each partition.
topic = create_topic("logs", 3, {"retention.ms": 86_400_000, "retention.bytes": 1 << 30})
# This consumer only looks at the group's offsets. It does not join the group.
observer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": PREFIX + "indexers"})
database = sqlite3.connect(SCRATCH / "logs.db")
database.execute(
    "CREATE TABLE logs (partition, offset, host, line, PRIMARY KEY (partition, offset))"
)

print("\nThree hosts ship 1,000 lines each, and the indexer stores them.")
write_and_ship(1000)
index_everything()

print("The indexer stops. The hosts ship 500 more lines each, and one host has a problem.")
write_and_ship(500, broken_host="web-2")
check("The topic holds the 1,500 lines that the indexer has missed.", lag(), 1500)

print("\nThe indexer starts again and catches up. One query now searches all hosts:")
index_everything()
print("  host   lines  errors")
for host, lines, errors in database.execute(
    "SELECT host, count(*), sum(line LIKE 'ERROR%') FROM logs GROUP BY host"
):
    print(f"  {host}  {lines:5}  {errors:6}")

stored = {host: [] for host in HOSTS}
for host, line in database.execute("SELECT host, line FROM logs ORDER BY offset"):
    stored[host].append(line)
check("Every line is stored once, in the order in which its host wrote it.", stored, written)
observer.close()
