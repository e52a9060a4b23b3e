"""`consume` prints what real serializers write, and their deserializers read what `produce` writes."""

import base64
import json
import subprocess
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from random import Random
from typing import NamedTuple
from uuid import UUID, uuid4

from confluent_kafka import schema_registry
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf import descriptor_pool, json_format
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message_factory import GetMessageClass, GetMessages
from jsonschema.validators import validator_for

from . import json_schemas, protobuf_schemas, protoc
from .reference import Schema

EPOCH = datetime(1970, 1, 1)
WELL_KNOWN = {"Timestamp": "1969-12-31T23:59:59.001Z", "Duration": "-0.5s", "Int64Value": 2**53 + 1, "FloatValue": 0.1}
JSON_VALUES = ["a", "12", 4, 2.5, True, [], ["a"], {}, {"a": "a"}, {"a": 4, "b": "é"}, {"c": 2**62}]


class Topic:
    def __init__(self, cluster):
        name = str(uuid4())
        cluster.run("topic", "create", name, "--partitions", "1")
        self.cluster = cluster
        self.context = SerializationContext(name, "value")
        self.registry = SchemaRegistryClient({"url": cluster.variables["SCHEMA_REGISTRY_URL"]})

    def run(self, command, *options, given=""):
        words = [self.cluster.binary, command, self.context.topic, "--format", "json", "--cluster", self.cluster.name]
        result = subprocess.run([*words, *options], input=given, capture_output=True, text=True, timeout=120)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def pass_through(self, **fields):
        self.run("produce", given=json.dumps(fields))
        return json.loads(self.run("consume", "--from-beginning").split("\n")[-2])

    def printed(self, serialize, value):
        return self.pass_through(value_base64=base64.b64encode(serialize(value, self.context)).decode())["value"]

    def produced(self, deserialize, text):
        return deserialize(base64.b64decode(self.pass_through(value=text)["value_base64"]), self.context)


def assert_equal(found, expected):
    assert found == expected, f"found {found!r}, expected {expected!r}"


class Datum(NamedTuple):
    schema: object
    native: object
    printed: object


def avro_scalar(random):
    def logical(kind, name, /, **more):
        return {"type": kind, "logicalType": name, **more}

    name = f"N{random.getrandbits(32)}"
    number = random.randrange(-(2**31), 2**31)
    clock = random.randrange(86_400_000)
    digits = {"precision": 28, "scale": random.randrange(12)}
    amount = Decimal(random.randrange(-(10**27), 10**27) >> random.randrange(90)).scaleb(-digits["scale"])
    raw = random.randbytes(16)
    rows = [
        ("int", number, number),
        ("long", number << 32, number << 32),
        ("float", number % 999 / 4, number % 999 / 4),
        ("double", number / 7, number / 7),
        ("boolean", number > 0, number > 0),
        ("string", "é€😀", "é€😀"),
        ("bytes", raw, list(raw)),
        ({"type": "fixed", "name": name, "size": 16}, raw, list(raw)),
        ({"type": "enum", "name": name, "symbols": ["A", "B"]}, "B", "B"),
        (logical("bytes", "decimal", **digits), amount, f"{amount:f}"),
        (logical("fixed", "decimal", name=name, size=13, **digits), amount, f"{amount:f}"),
        (logical("string", "uuid"), UUID(bytes=raw), str(UUID(bytes=raw))),
        (logical("int", "date"), date(1970, 1, 1) + timedelta(number >> 16), number >> 16),
    ]
    for unit, kind, step in ("millis", "int", timedelta(milliseconds=1)), ("micros", "long", timedelta(microseconds=1)):
        rows.append((logical(kind, f"time-{unit}"), (EPOCH + clock * step).time(), clock))
        rows.append((logical("long", f"timestamp-{unit}"), EPOCH.replace(tzinfo=UTC) + number * step, number))
        rows.append((logical("long", f"local-timestamp-{unit}"), EPOCH + number * step, number))
    return Datum(*random.choice(rows))


def avro_record(random, depth):
    record = Datum({"type": "record", "name": f"shop.N{random.getrandbits(32)}", "fields": []}, {}, {})
    for name in "abcde":
        inner = avro_record(random, depth - 1) if depth and random.random() < 0.2 else avro_scalar(random)
        array = Datum({"type": "array", "items": inner.schema}, [inner.native] * 2, [inner.printed] * 2)
        mapping = Datum({"type": "map", "values": inner.schema}, {"k": inner.native}, {"k": inner.printed})
        optional = inner._replace(schema=["null", inner.schema])
        field = random.choice([inner, array, mapping, optional, Datum([inner.schema, "null"], None, None)])
        record.schema["fields"].append({"name": name, "type": field.schema})
        record.native[name] = field.native
        record.printed[name] = field.printed
    return record


def avro(cluster, dice):
    topic = Topic(cluster)
    record = avro_record(dice.original, 2)
    text = topic.printed(AvroSerializer(topic.registry, json.dumps(record.schema)), record.native)
    assert_equal(json.loads(text), record.printed)
    assert_equal(topic.produced(AvroDeserializer(topic.registry), text), record.native)


def avro_in_java(cluster, reference, dice):
    """Python lacks most of these logical types."""
    random = dice.original
    amount = f"{random.randrange(-(10**30), 10**30) >> random.randrange(100)}.{random.randrange(100):02}"
    period = {part: random.getrandbits(32) for part in ("months", "days", "milliseconds")}
    fixed = {"type": "fixed", "name": "F", "size": 16}
    choices = [
        ({**fixed, "logicalType": "decimal", "precision": 38, "scale": 2}, amount),
        ({"type": "bytes", "logicalType": "big-decimal"}, amount),
        ({**fixed, "logicalType": "uuid"}, str(UUID(bytes=random.randbytes(16)))),
        ({**fixed, "logicalType": "duration", "size": 12}, period),
    ]
    schema, value = random.choice(choices)
    topic = Topic(cluster)
    holder = {"type": "record", "name": "R", "fields": [{"name": "a", "type": schema}]}
    topic.registry.register_schema(f"{topic.context.topic}-value", schema_registry.Schema(json.dumps(holder)))
    record = topic.pass_through(value={"a": value})
    expected = reference.ask("encode", Schema("AVRO", json.dumps(schema)), value)["answer"]
    assert_equal(base64.b64decode(record["value_base64"])[5:], base64.b64decode(expected))
    assert_equal(json.loads(record["value"]), {"a": value})


def json_schema(cluster, dice):
    topic = Topic(cluster)
    values = []
    while not values:
        dice /= "next"
        schema = json.loads(json_schemas.schema(dice))
        validator = validator_for(schema)
        values = [*filter(validator(schema, format_checker=validator.FORMAT_CHECKER).is_valid, JSON_VALUES)]
    value = dice.pick(values)
    text = topic.printed(JSONSerializer(json.dumps(schema), topic.registry, conf={"validate": False}), value)
    assert text == value or json.loads(text) == value, f"{value!r} is printed as {text}"
    assert_equal(topic.produced(JSONDeserializer(None, schema_registry_client=topic.registry), text), value)


def protobuf_value(field, random):
    if field.message_type:
        return protobuf_json(field.message_type, random)
    if field.enum_type:
        return random.choice(field.enum_type.values).name
    if field.type == field.TYPE_BYTES:
        return base64.b64encode(random.randbytes(5)).decode()
    return {
        field.CPPTYPE_INT32: random.randrange(-(2**31), 2**31),
        field.CPPTYPE_INT64: random.randrange(-(2**63), 2**63),
        field.CPPTYPE_UINT32: random.getrandbits(32),
        field.CPPTYPE_UINT64: random.getrandbits(64),
        field.CPPTYPE_BOOL: random.random() < 0.5,
        field.CPPTYPE_STRING: "é€😀",
    }.get(field.cpp_type, random.uniform(-1, 1) * 10 ** random.randrange(-30, 30))


def protobuf_json(descriptor, random):
    if descriptor.name in WELL_KNOWN:
        return WELL_KNOWN[descriptor.name]
    chosen = [random.choice(oneof.fields) for oneof in descriptor.oneofs]
    result = {}
    for field in chosen + [field for field in descriptor.fields if not field.containing_oneof]:
        value = protobuf_value(field, random)
        if field.message_type and field.message_type.GetOptions().map_entry:
            result[field.name] = {str(value["key"]): value["value"]}
        else:
            result[field.name] = [value, value] if field.is_repeated else value
    return result


def with_nested(descriptor):
    if not descriptor.GetOptions().map_entry:
        yield descriptor
        for inner in descriptor.nested_types:
            yield from with_nested(inner)


def protobuf(cluster, dice):
    topic = Topic(cluster)
    files = protoc.compile_text(protobuf_schemas.schema(dice, list(protobuf_schemas.LABELS)))
    check_messages(topic, GetMessages(files)[f"{files[-1].package}.M"], dice.original, topic.registry)


def check_messages(topic, first, random, readers_registry):
    for kind in map(GetMessageClass, with_nested(first.DESCRIPTOR)):
        message = json_format.ParseDict(protobuf_json(kind.DESCRIPTOR, random), kind())
        text = topic.printed(ProtobufSerializer(kind, topic.registry), message)
        assert_equal(json_format.Parse(text, kind()), message)
        if kind is first:
            deserialize = ProtobufDeserializer(kind, schema_registry_client=readers_registry)
            assert_equal(topic.produced(deserialize, text), message)


def built_in(cluster, file):
    """A message with many values of each type in the published file."""
    types = [*file.message_types_by_name.values(), *file.enum_types_by_name.values()]
    holder = FileDescriptorProto(name=f"uses/{file.name}", syntax="proto3", dependency=[file.name])
    fields = holder.message_type.add(name=f"Uses{uuid4().hex}").field
    for number, kind in enumerate(types * 100, 1):
        category = "TYPE_ENUM" if kind.name in file.enum_types_by_name else "TYPE_MESSAGE"
        fields.add(name=f"f{number}", number=number, label=1, type=category, type_name=f".{kind.full_name}")
    (descriptor,) = descriptor_pool.Default().Add(holder).message_types_by_name.values()
    # The deserializer cannot load the registered schema, because it lacks four of these files.
    check_messages(Topic(cluster), GetMessageClass(descriptor), Random(0), None)


CHECKS = {"AVRO": avro, "JSON": json_schema, "PROTOBUF": protobuf}
