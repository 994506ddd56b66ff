"""A bank records events. Compaction shrinks its state, from which a new instance then starts."""

import json
import random
import time

from confluent_kafka import KafkaError, KafkaException

from bank import Bank, Refused, apply
from helpers import check, create_topic, read, wait_for


def replay(messages):
    balances = {}
    for message in messages:
        account = message.key().decode()
        balances[account] = apply(balances.get(account), json.loads(message.value()))
    return {account: balance for account, balance in balances.items() if balance is not None}


events = create_topic("account-events", config={"retention.ms": -1})
# Compaction leaves the newest segment alone. These values make it act within seconds.
eager = {"segment.ms": 1000, "min.cleanable.dirty.ratio": 0}
balances = create_topic("account-balances", config={"cleanup.policy": "compact", **eager})

bank = Bank()
random.seed(1)
for account in ["ada", "grace", "linus"]:
    bank.record(account, type="opened")
    bank.record(account, type="deposited", amount=1000)
for _ in range(91):
    account, kind = random.choice(list(bank.balances)), random.choice(["deposited", "withdrawn"])
    bank.record(account, type=kind, amount=random.randint(1, 50))
bank.record("linus", type="withdrawn", amount=bank.balances["linus"])
bank.record("linus", type="closed")
time.sleep(1.1)  # After segment.ms, the next event begins a new segment.
bank.record("edsger", type="opened")
print("\nThe bank has recorded 100 events, and the balance after each of them.")
try:
    bank.record("ada", type="withdrawn", amount=5000)
except Refused as reason:
    print(f"It refuses an overdraft: {reason}")

print("\nCompaction leaves only the last message of each account in the topic of balances:")
wait_for("compaction", lambda: len(read(balances)) == 4)
for message in read(balances):
    value = message.value().decode() if message.value() else "(tombstone)"
    print(f"  offset {message.offset():3}  {message.key().decode():6}  {value}")

print("\nA new instance of the bank starts from these 4 messages.")
successor = Bank()
history = read(events)
check("The topic of events still has all 100 events.", len(history), 100)
check("The new instance has the balances of the old one.", successor.balances, bank.balances)
check("A replay of all events gives the same balances.", replay(history), bank.balances)
print(f"The events also tell the past. After 50 events, the balances were {replay(history[:50])}.")

refusal = None
try:
    bank.record("ada", type="withdrawn", amount=1)
except KafkaException as error:
    refusal = error.args[0].code()
check("The old instance is fenced and can no longer write.", refusal, KafkaError._FENCED)
