"""Writes one message with each of confluent-kafka's three serializers."""

import subprocess
import sys
from pathlib import Path

from confluent_kafka import Producer
from confluent_kafka.schema_registry import Schema, SchemaReference
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from helpers import BOOTSTRAP, PREFIX, SCRATCH

SCHEMAS = Path(__file__).parent / "schemas"


def order(registry):
    """An Avro schema refers to another one by its subject and version."""
    subject = PREFIX + "address"
    registry.register_schema(subject, Schema((SCHEMAS / "address.avsc").read_text(), "AVRO"))
    address = SchemaReference("shop.Address", subject, 1)
    schema = Schema((SCHEMAS / "order.avsc").read_text(), "AVRO", [address])
    return AvroSerializer(registry, schema), {"id": 17, "to": {"city": "Oslo"}, "note": "fragile"}


def payment(registry):
    """The Protobuf serializer registers the imported files by itself."""
    protoc = [sys.executable, "-m", "grpc_tools.protoc", f"-I{SCHEMAS}", f"--python_out={SCRATCH}"]
    subprocess.run([*protoc, "money.proto", "payment.proto"], check=True)
    sys.path.append(str(SCRATCH))
    from payment_pb2 import Payment

    conf = {"reference.subject.name.strategy": lambda _context, file: PREFIX + file.name}
    amount = {"cents": 1250, "currency": "NOK"}
    value = Payment(order_id=17, amount=amount, paid_at={"seconds": 1798761600})
    return ProtobufSerializer(Payment, registry, conf), value


def review(registry):
    return JSONSerializer((SCHEMAS / "review.json").read_text(), registry), {"stars": 5, "text": "Quick"}


def write(registry, topic, kind):
    serializer, value = kind(registry)
    producer = Producer({"bootstrap.servers": BOOTSTRAP})
    producer.produce(topic, serializer(value, SerializationContext(topic, MessageField.VALUE)))
    producer.flush()
