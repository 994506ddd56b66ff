"""Bank accounts whose source of truth is a log of events."""

import json

from confluent_kafka import Producer

from helpers import BOOTSTRAP, PREFIX, read_table

EVENTS = PREFIX + "account-events"  # Everything that has happened. This topic is never compacted.
BALANCES = PREFIX + "account-balances"  # The state after each event. This topic is compacted.


class Refused(Exception):
    """A command breaks a rule, so it does not become an event."""


def apply(balance, event):
    """Returns an account's balance after an event. None means that there is no such account."""
    match event["type"]:
        case "opened" if balance is None:
            return 0
        case "deposited" if balance is not None:
            return balance + event["amount"]
        case "withdrawn" if balance is not None and balance >= event["amount"]:
            return balance - event["amount"]
        case "closed" if balance == 0:
            return None
    raise Refused(f"{event} is not possible with a balance of {balance}.")


class Bank:
    """The only writer of the two topics. After an error of Kafka, create a new Bank."""

    def __init__(self):
        self.producer = Producer({
            "bootstrap.servers": BOOTSTRAP,
            "transactional.id": PREFIX + "bank",
            "linger.ms": 0,
            "metadata.recovery.strategy": "none",  # See broker/docs/reference/clients.md.
        })
        # This call fences every earlier Bank, so nobody can write on the basis of old balances.
        self.producer.init_transactions(60)
        # A start reads the short compacted topic, and not the whole history.
        self.balances = read_table(BALANCES)

    def record(self, account, **event):
        balance = apply(self.balances.get(account), event)
        # One transaction writes the event and the new state, so the two topics never disagree.
        self.producer.begin_transaction()
        self.producer.produce(EVENTS, key=account, value=json.dumps(event))
        # A message without a value is a tombstone, which tells compaction to remove the key.
        state = None if balance is None else json.dumps(balance)
        self.producer.produce(BALANCES, key=account, value=state)
        self.producer.commit_transaction(60)
        if balance is None:
            del self.balances[account]
        else:
            self.balances[account] = balance
