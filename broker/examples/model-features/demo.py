"""One stream of payments feeds both the training of a fraud model and its decisions."""

import json
import random
import sqlite3

from confluent_kafka import Producer

from features import WINDOW_SECONDS, features
from helpers import BOOTSTRAP, check, create_topic, read_table, start_python, wait_for
from model import predict, train

HOUR = 3600


def invent_history():
    """Each of 30 cards pays about its usual amount every hour. Thieves drain every third card."""
    random.seed(1)
    for number in range(30):
        card, usual = f"card-{number}", 10 * (number + 1)
        for hour in range(30):
            yield hour * HOUR, card, round(usual * random.uniform(0.5, 1.5)), False
        if number % 3 == 0:
            for minute in range(1, 5):
                yield 29 * HOUR + minute * 60, card, round(usual * random.uniform(4, 9)), True


payments = create_topic("payments", 3)
training_rows = create_topic("training-rows", config={"retention.ms": -1})
card_profiles = create_topic("card-profiles", config={"cleanup.policy": "compact"})
start_python("pipeline", "pipeline.py")

producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True})
warehouse = sqlite3.connect(":memory:")
warehouse.execute("CREATE TABLE payments (id, card, time, amount)")
labels = {}
for time, card, amount, is_fraud in sorted(invent_history()):
    payment = {"id": f"payment-{len(labels)}", "card": card, "time": time, "amount": amount}
    producer.produce(payments, key=card, value=json.dumps(payment))
    warehouse.execute("INSERT INTO payments VALUES (:id, :card, :time, :amount)", payment)
    labels[payment["id"]] = is_fraud
producer.flush(30)
print(f"\nThe pipeline reads {len(labels)} payments, of which {sum(labels.values())} are frauds.")

wait_for("the training rows", lambda: len(read_table(training_rows)) == len(labels))
rows = read_table(training_rows)
batch = warehouse.execute(f"""
    SELECT id,
        coalesce(amount / avg(amount) OVER (card ROWS UNBOUNDED PRECEDING EXCLUDE CURRENT ROW), 1),
        count(*) OVER (card RANGE {WINDOW_SECONDS} PRECEDING EXCLUDE CURRENT ROW)
    FROM payments WINDOW card AS (PARTITION BY card ORDER BY time)
""")
check("The streamed features equal those that SQL computes from the history.",
      {id: (row["times_usual_amount"], row["recent_payments"]) for id, row in rows.items()},
      {id: (ratio, count) for id, ratio, count in batch})

weights = train([(rows[id], is_fraud) for id, is_fraud in labels.items()])

# A server would keep following this topic. It then looks up a card in its own memory.
wait_for("the profiles",
         lambda: sum(p["count"] for p in read_table(card_profiles).values()) == len(labels))
profiles = read_table(card_profiles)
print(f"\nA model is trained on these rows. A server loads {len(profiles)} card profiles,")
print("and judges the same payment of 200 on three cards:")
print("  card     times the usual amount  payments in 10 minutes  fraud")
decisions = []
for card, time in [("card-19", 30 * HOUR), ("card-1", 30 * HOUR), ("card-18", 29 * HOUR + 300)]:
    row = features(profiles[card], {"amount": 200, "time": time})
    risk = predict(weights, row)
    decisions.append(risk > 0.5)
    ratio, count = row["times_usual_amount"], row["recent_payments"]
    print(f"  {card:7}  {ratio:22.1f}  {count:22}  {risk:5.0%}")
check("The model accepts the usual payment and stops the others.", decisions, [False, True, True])
