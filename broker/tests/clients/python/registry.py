"""Confluent's serializers for Python. acceptance/src/registry/clients.rs describes the steps."""

import json
import subprocess
import sys
from base64 import b64decode, b64encode
from pathlib import Path
from unittest import TestCase

from confluent_kafka import schema_registry as sr
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.json_format import MessageToDict, ParseDict

HEADER = "__value_schema_id"


def compile_payment():
    subprocess.run([
        sys.executable, "-m", "grpc_tools.protoc", f"-I{Path(__file__).parents[1] / 'registry'}",
        "--python_out=.", "--descriptor_set_out=descriptors.pb", "--include_imports",
        "money.proto", "payment.proto",
    ], check=True)
    sys.path.append(".")
    from payment_pb2 import Payment

    return Payment


def check_client():
    test = TestCase()
    equal = test.assertEqual
    subject = "python/a b"
    narrow, wide, other = (sr.Schema(f'"{name}"', "AVRO") for name in ["int", "long", "string"])
    first = client.register_schema(subject, narrow)
    equal(client.test_compatibility(subject, wide), True)
    equal(client.test_compatibility_all_versions(subject, other), False)
    with test.assertRaises(sr.SchemaRegistryError) as refusal:
        client.register_schema(subject, other)
    equal(refusal.exception.http_status_code, 409)
    client.set_compatibility(subject, "NONE")
    equal(client.get_compatibility(subject), "NONE")
    second = client.register_schema(subject, other, normalize_schemas=True)
    client.clear_caches()
    equal(client.get_schema(first).schema_str, narrow.schema_str)
    equal(client.lookup_schema(subject, narrow).version, 1)
    equal(client.get_latest_version(subject).schema_id, second)
    equal(client.get_subjects_by_schema_id(second), [subject])
    equal(client.get_versions(subject), [1, 2])
    equal(client.update_mode(subject, "READONLY"), "READONLY")
    equal(client.get_mode(subject), "READONLY")
    client.delete_mode(subject)
    equal(client.delete_version(subject, 1), 1)
    equal(client.delete_subject(subject), [2])
    equal(client.delete_subject(subject, permanent=True), [1, 2])
    test.assertNotIn(subject, client.get_subjects(deleted=True))


def schema_of(case):
    subject = case["topic"] + "-part"
    client.register_schema(subject, sr.Schema(json.dumps(case["referenced"]), case["format"]))
    reference = sr.SchemaReference(case["reference"], subject, 1)
    return sr.Schema(json.dumps(case["schema"]), case["format"], [reference])


def write(case):
    conf = {"schema.id.serializer": sr.header_schema_id_serializer} if case["inHeader"] else {}
    value = case["value"]
    if case["format"] == "AVRO":
        serializer = AvroSerializer(client, schema_of(case), conf=conf)
    elif case["format"] == "JSON":
        serializer = JSONSerializer(schema_of(case), client, conf=conf)
    else:
        serializer = ProtobufSerializer(Payment, client, conf=conf)
        value = ParseDict(value, Payment())
    headers = {}
    payload = serializer(value, SerializationContext(case["topic"], MessageField.VALUE, headers))
    parts = {"payload": payload, "header": headers.get(HEADER)}
    return {name: b64encode(part).decode() for name, part in parts.items() if part}


def read(case):
    parts = {name: b64decode(part) for name, part in case["message"].items()}
    headers = {HEADER: parts["header"]} if case["inHeader"] else {}
    message = parts["payload"], SerializationContext(case["topic"], MessageField.VALUE, headers)
    if case["format"] == "AVRO":
        return AvroDeserializer(client)(*message)
    if case["format"] == "JSON":
        return JSONDeserializer(None, schema_registry_client=client)(*message)
    return MessageToDict(ProtobufDeserializer(Payment, schema_registry_client=client)(*message))


url, step = sys.argv[1:]
client = sr.SchemaRegistryClient({"url": url})
Payment = compile_payment()
if step == "write":
    check_client()
cases = json.loads(Path("cases.json").read_bytes())
print(json.dumps([write(case) if step == "write" else read(case) for case in cases]))
