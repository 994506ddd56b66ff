"""Apicurio keeps its schemas in Ringlog, and `ringlog consume` decodes messages with them."""

import json

from helpers import check, create_topic, ringlog, stop
from producer import order, payment, review, write
from registry import URL, start_registry

EXPECTED = {
    order: {"id": 17, "to": {"city": "Oslo"}, "note": "fragile"},
    payment: {"order_id": 17, "amount": {"cents": 1250, "currency": "NOK"},
              "paid_at": "2027-01-01T00:00:00Z"},
    review: {"stars": 5, "text": "Quick"},
}
topics = {kind: create_topic(kind.__name__ + "s") for kind in EXPECTED}


def consume(kind):
    return ringlog("consume", topics[kind], "--schema-registry", URL).strip()


print("\nApicurio starts, and three producers write Avro, Protobuf and JSON.")
start_registry()
for kind, topic in topics.items():
    write(URL, topic, kind)
    print(f"  {consume(kind)}")

print("\nThe registry stops.")
stop("registry")
shown = consume(order)
is_explained = shown.startswith("0x00") and "the schema registry fails" in shown
check("The message appears as hex, with the reason.", is_explained, True)

print("\nThe registry starts again. It has no files of its own.")
start_registry()
found = {kind: json.loads(consume(kind)) for kind in topics}
check("All three messages are readable, with the schemas from Ringlog's log.", found, EXPECTED)
