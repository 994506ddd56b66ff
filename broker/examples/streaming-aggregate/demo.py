"""Kafka Streams sums up sales by minute, including late ones. SQL checks the result."""

import random
import sqlite3
import time

from confluent_kafka import Producer

from helpers import BOOTSTRAP, check, create_topic, read, read_table, start_java, wait_for

SHOPS = ["berlin", "lagos", "tokyo"]
START = (int(time.time()) // 60 - 10) * 60  # The sales begin at a full minute, 10 minutes ago.

sales, revenue = create_topic("sales", 3), create_topic("revenue")
producer = Producer({
    "bootstrap.servers": BOOTSTRAP,
    "enable.idempotence": True,
    "partitioner": "murmur2_random",  # This puts each key where Java's clients expect it.
})
database = sqlite3.connect(":memory:")
database.execute("CREATE TABLE sales (shop, second, price)")


def sell(shop, second, price, counts=True):
    producer.produce(sales, key=shop, value=str(price), timestamp=(START + second) * 1000)
    if counts:
        database.execute("INSERT INTO sales VALUES (?, ?, ?)", (shop, second, price))


print("\nThree shops report a sale every second, for 3 minutes. Two more sales arrive late:")
random.seed(1)
for second in range(180):
    for shop in SHOPS:
        sell(shop, second, random.randint(1, 20))
    if second == 75:
        print("  At 1:15, Lagos reports 10,000 for 0:50. That is within the grace period.")
        sell("lagos", 50, 10_000)
    if second == 150:
        print("  At 2:30, Tokyo reports 10,000 for 0:50. That minute is closed.")
        sell("tokyo", 50, 10_000, counts=False)
# In Kafka Streams, only the timestamps of messages advance the time. These close the third minute.
for shop in SHOPS:
    sell(shop, 240, 1, counts=False)
producer.flush(30)

print("\nKafka Streams starts, and computes the revenue:")
start_java("streams", "Revenue.java")
wait_for("9 results", lambda: len(read(revenue)) >= 9)
results = {}
for key, total in read_table(revenue).items():
    shop, start_ms = key.split("@")
    results[shop, (int(start_ms) // 1000 - START) // 60] = total
print("  minute" + "".join(f"{shop:>8}" for shop in SHOPS))
for minute in range(3):
    print(f"  {minute:3}:00" + "".join(f"{results.get((shop, minute), '-'):>8}" for shop in SHOPS))

rows = database.execute("SELECT shop, second / 60, sum(price) FROM sales GROUP BY 1, 2")
expected = {(shop, minute): total for shop, minute, total in rows}
check("The sums equal SQL's GROUP BY over the sales that came in time.", results, expected)
check("Each shop has exactly one result for each minute.", len(read(revenue)), 9)
