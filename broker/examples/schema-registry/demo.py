"""Serializers register their schemas in Ringlog, and `ringlog consume` decodes their messages."""

import json
import textwrap

from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError

from helpers import REGISTRY_URL, check, create_topic, ringlog
from producer import order, payment, review, write

EXPECTED = {
    order: {"id": 17, "to": {"city": "Oslo"}, "note": "fragile"},
    payment: {"order_id": 17, "amount": {"cents": 1250, "currency": "NOK"},
              "paid_at": "2027-01-01T00:00:00Z"},
    review: {"stars": 5, "text": "Quick"},
}
topics = {kind: create_topic(kind.__name__ + "s") for kind in EXPECTED}
registry = SchemaRegistryClient({"url": REGISTRY_URL})
subject = topics[order] + "-value"


def add_field(field):
    first = registry.get_version(subject, 1).schema
    record = json.loads(first.schema_str)
    record["fields"].append(field)
    try:
        registry.register_schema(subject, Schema(json.dumps(record), "AVRO", first.references))
    except SchemaRegistryError as error:
        print(textwrap.indent(error.error_message, "  "))


print("\nThree producers write Avro, Protobuf and JSON, and `ringlog consume` prints:")
found = {}
for kind, topic in topics.items():
    write(registry, topic, kind)
    line = ringlog("consume", topic).strip()
    print(f"  {line}")
    found[kind] = json.loads(line)
check("All three messages are decoded.", found, EXPECTED)

print("\nA developer adds a field that the earlier orders lack.")
add_field({"name": "gift", "type": "boolean"})
check("The registry refuses the change.", registry.get_versions(subject), [1])

print("\nThe developer gives that field a default.")
add_field({"name": "gift", "type": "boolean", "default": False})
check("The schema has a second version.", registry.get_versions(subject), [1, 2])
