"""Debezium streams a PostgreSQL table into a topic, and a consumer rebuilds the table from it."""

import json
import os
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from helpers import Failure, check, create_topic, free_port, read, start_java, wait_for
from postgres import sql, start_postgres

OPERATIONS = {"r": "snapshot", "c": "insert", "u": "update", "d": "delete"}


def connect(method, path, body=None):
    """Calls the REST API of Kafka Connect."""
    url = f"http://127.0.0.1:{os.environ['CONNECT_PORT']}{path}"
    request = Request(url, body, {"Content-Type": "application/json"}, method=method)
    with build_opener(ProxyHandler({})).open(request, timeout=120) as response:
        return json.loads(response.read() or "null")


def try_get(path):
    try:
        return connect("GET", path)
    except OSError:
        return None


def events():
    """The change events so far. A delete is followed by a tombstone, which is left out here."""
    status = try_get("/connectors/customers/status")
    for task in status["tasks"] if status else []:
        if task["state"] == "FAILED":
            raise Failure(task["trace"])
    return [json.loads(message.value()) for message in read(topic) if message.value()]


def show_events(first, count):
    wait_for(f"{count} change events", lambda: len(events()) >= first + count)
    for event in events()[first:]:
        before, after = (row and tuple(row.values()) for row in (event["before"], event["after"]))
        print(f"  {OPERATIONS[event['op']]:8}  {before or '-'!s:21} -> {after or '-'}")


def has_position_after_snapshot():
    positions = connect("GET", "/connectors/customers/offsets")["offsets"]
    return positions and "snapshot" not in positions[0]["offset"]


def change(statement):
    print(statement)
    sql(statement)


print("\nStarting PostgreSQL and Kafka Connect.")
start_postgres()
sql(Path("schema.sql").read_text())
# Debezium names the topic PREFIX.SCHEMA.TABLE.
topic = create_topic("shop.public.customers")
os.environ["CONNECT_PORT"] = str(free_port())
start_java("connect", "org.apache.kafka.connect.cli.ConnectDistributed", "worker.properties")
wait_for("Kafka Connect", lambda: try_get("/health"))

print("\nDebezium first copies the rows that exist.")
connect("POST", "/connectors", Path("connector.json").read_bytes())
show_events(0, 3)

print("\nThen it follows the changes.")
change("INSERT INTO customers VALUES (4, 'Edsger', 'free')")
change("BEGIN; DELETE FROM customers; ROLLBACK")
change("UPDATE customers SET plan = 'pro' WHERE id = 1")
change("DELETE FROM customers WHERE id = 3")
show_events(3, 3)

print("\nThe connector stops, the table changes, and the connector resumes.")
wait_for("Kafka Connect to store the connector's position", has_position_after_snapshot)
connect("PUT", "/connectors/customers/stop")
wait_for("the stop", lambda: not connect("GET", "/connectors/customers/status")["tasks"])
change("UPDATE customers SET plan = 'team' WHERE id = 2")
connect("PUT", "/connectors/customers/resume")
wait_for("the update", lambda: (events()[-1]["after"] or {}).get("plan") == "team")
show_events(6, 1)

# This loop is all that a cache or a search index needs to stay in step with the database.
copy = {}
for event in events():
    if event["after"]:
        copy[event["after"]["id"]] = event["after"]
    else:
        copy.pop(event["before"]["id"], None)

print()
table = json.loads(sql("SELECT json_agg(customers) FROM customers"))
check("The table rebuilt from the topic equals the real one.", copy, {r["id"]: r for r in table})
snapshot = [event["after"]["id"] for event in events() if event["op"] == "r"]
check("The connector resumed without a second snapshot.", sorted(snapshot), [1, 2, 3])
deleted = {event["before"]["id"] for event in events() if event["op"] == "d"}
check("The transaction that was rolled back left no event.", deleted, {3})
