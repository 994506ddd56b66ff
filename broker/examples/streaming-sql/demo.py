"""Flink SQL joins two streams by minute, and the broker is killed during a transaction."""

import itertools
import json
import signal
import time

from confluent_kafka import Producer

from helpers import (
    BOOTSTRAP, check, create_topic, read, running, start_broker, start_java, stop, wait_for,
    wait_for_exit,
)

START = (int(time.time()) // 60 - 24 * 60) * 60  # The orders begin at a full minute, a day ago.
DELAY = 20  # Each order is paid after this many seconds.

orders = create_topic("orders", 2)
payments = create_topic("payments", 2)
paid_orders = create_topic("paid-orders")
producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True})
minutes = itertools.count()


def order(number):
    return {"order_id": number, "item": ["tea", "rice", "soap"][number % 3]}


def payment(number):
    return {"order_id": number, "cents": 100 + number}


def send(topic, second, value):
    timestamp = (START + second) * 1000
    producer.produce(topic, json.dumps(value), key=str(value["order_id"]), timestamp=timestamp)


def send_minute():
    """Sends the next minute's messages, which close the minute before. Returns its number."""
    minute = next(minutes)
    for second in range(minute * 60, minute * 60 + 60):
        send(orders, second, order(second))
        if second >= DELAY:
            send(payments, second, payment(second - DELAY))
    wait_for("the producer", lambda: producer.flush(1) == 0)
    return minute


def results():
    return sorted((json.loads(it.value()) for it in read(paid_orders)), key=lambda it: it["order_id"])


def has_open_transaction():
    send_minute()
    return len(read(paid_orders, "read_uncommitted")) > len(read(paid_orders))


print(f"\nA shop takes an order every second, and gets its payment {DELAY} seconds later.")
send_minute()
send_minute()
print("Flink starts, and finds the orders that were placed and paid in the same minute:")
start_java("flink", "RunSql.java", "join.sql")
for result in wait_for("the first results", results)[:3]:
    print(f"  {json.dumps(result)}")

if "ringlog" in running:
    wait_for("an open transaction", has_open_transaction)
    print("\nFlink has written results that it has not committed. The broker gets a kill -9.")
    running["ringlog"].kill()
    wait_for_exit("ringlog", -signal.SIGKILL)
    start_broker()
    print("The broker is back, and more orders arrive.")
else:
    print("\nThe example does not kill your own broker. More orders arrive.")

send_minute()
closed_minutes = send_minute()
expected = [order(it) | payment(it) for it in range(closed_minutes * 60) if it % 60 + DELAY < 60]
wait_for("the last minute's results", lambda: expected[-1] in results())
check("Each order that was paid in its minute appears once, and no other.", results(), expected)
stop("flink")
