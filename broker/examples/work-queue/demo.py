"""Three workers share a queue with one partition. Jobs time out, are corrupt, and kill a worker."""

import json
import signal

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from helpers import (
    BOOTSTRAP, PREFIX, check, create_topic, read, read_table, running, start_python, wait_for,
)

WORKERS = ["ada", "bob", "eve"]
producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True, "linger.ms": 0})
submitted = []


def submit(trouble=None):
    """Each job is a batch of its own, because the broker hands out whole batches."""
    submitted.append(f"image-{len(submitted)}")
    producer.produce(jobs, json.dumps({"image": submitted[-1], "trouble": trouble}))
    producer.flush(30)
    return submitted[-1]


def have_all_worked():
    """Keeps the queue filled until every worker has joined the group."""
    done = read_table(thumbnails)
    for _ in range(10 - (len(submitted) - len(done))):
        submit()
    return {outcome["worker"] for outcome in done.values()} == set(WORKERS)


jobs, thumbnails, dead_letters = map(create_topic, ["jobs", "thumbnails", "dead-letters"])
# By default, a new share group skips the jobs that are already in the topic.
earliest = ConfigEntry(
    "share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET
)
group = ConfigResource("group", PREFIX + "workers", incremental_configs=[earliest])
admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
admin.incremental_alter_configs([group])[group].result()

print("\nThree workers make thumbnails. Their queue is a topic with one partition.")
for name in WORKERS:
    start_python(name, "worker.py", name)
wait_for("all workers to take jobs", have_all_worked)
print("ok: All three workers get jobs from that partition.")

print("\nOne job times out twice, and one image is corrupt.")
slow, corrupt = submit("timeout"), submit("corrupt")
wait_for("both jobs", lambda: slow in read_table(thumbnails) and read(dead_letters))
check("The released job succeeds at its third attempt.", read_table(thumbnails)[slow]["attempt"], 3)
check("The rejected job is in the dead letters.", list(read_table(dead_letters)), [corrupt])
wait_for("the other jobs", lambda: len(read(thumbnails)) >= len(submitted) - 1)

print("\nA worker dies of kill -9 in the middle of a job.")
fatal = submit("crash")


def find_dead_worker():
    for name in WORKERS:
        if running[name].poll() == -signal.SIGKILL:
            return running.pop(name)


wait_for("a worker to die", find_dead_worker)
outcome = wait_for("another worker", lambda: read_table(thumbnails).get(fatal))
check("Another worker does that job, at its second attempt.", outcome["attempt"], 2)
made = sorted(message.key().decode() for message in read(thumbnails))
check("Every good image has exactly one thumbnail.", made, sorted(set(submitted) - {corrupt}))
