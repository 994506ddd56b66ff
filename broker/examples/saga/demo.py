"""Four orders pass through two services. One is compensated, and one meets a crash."""

import json
import os
import signal

from confluent_kafka import Producer

from helpers import (
    BOOTSTRAP, PREFIX, check, create_topic, read, read_table, start_python, wait_for, wait_for_exit,
)


def send(topic, key, value):
    producer.produce(PREFIX + topic, key=key, value=json.dumps(value))
    producer.flush(30)


def place(order_id, customer):
    print(f"\n{order_id}: {customer} orders a lamp for 40.")
    send("new-orders", order_id, {"customer": customer, "item": "lamp", "price": 40})


def values(topic, order_id, isolation="read_committed"):
    messages = read(PREFIX + topic, isolation)
    return [json.loads(m.value()) for m in messages if m.key().decode() == order_id]


def show(order_id):
    wait_for(order_id, lambda: set(values("order-status", order_id)) - {"reserved"})
    print("  " + " -> ".join(values("order-status", order_id)))


for name in ["new-orders", "order-status", "payment-requests", "payment-replies"]:
    create_topic(name)
stock = create_topic("orders-state", config={"cleanup.policy": "compact"})
credit = create_topic("payments-state", config={"cleanup.policy": "compact"})
producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True})

print("\nThe shop has 2 lamps. Ada has a credit of 100, Grace of 100, and Linus of 10.")
send("orders-state", "lamp", 2)
for customer, amount in {"ada": 100, "grace": 100, "linus": 10}.items():
    send("payments-state", customer, amount)
start_python("orders", "orders.py")
start_python("payments", "payments.py", env={**os.environ, "KILL_AT": "order-3"})

place("order-1", "ada")
show("order-1")

place("order-2", "linus")
show("order-2")

place("order-3", "grace")
wait_for_exit("payments", -signal.SIGKILL)
print("  The payment service has charged her and replied, but kill -9 ends it before the commit.")
print("  The payment service starts again.")
start_python("payments", "payments.py")
show("order-3")

place("order-4", "ada")
show("order-4")

print()
steps = [json.loads(message.value()).split(":")[0] for message in read(PREFIX + "order-status")]
check("Each order has taken each of its steps once.", steps,
      ["reserved", "confirmed", "reserved", "cancelled", "reserved", "confirmed", "rejected"])
replies = [len(values("payment-replies", "order-3", level))
           for level in ["read_uncommitted", "read_committed"]]
check("The log has 2 replies for order-3, and only 1 of them is committed.", replies, [2, 1])
check("Ada and Grace have paid once, and Linus has not paid.", read_table(credit),
      {"ada": 60, "grace": 60, "linus": 10})
check("Both lamps are sold.", read_table(stock), {"lamp": 0})
