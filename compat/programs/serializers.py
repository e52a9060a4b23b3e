"""Confluent's serializers: `write` adds an order to the topic of each format, and `read COUNT` prints their ids."""

import json
import os
import sys

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message_factory import GetMessages

SERVERS = {"bootstrap.servers": sys.argv[1], "log_level": 0}
REGISTRY = SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"]})


def message_class(names):
    fields = [{"name": name, "number": i + 1, "type": "TYPE_STRING", "label": 1} for i, name in enumerate(names)]
    file = FileDescriptorProto(name="order.proto", syntax="proto3", message_type=[{"name": "Order", "field": fields}])
    return GetMessages([file])["Order"]


def write(order, *more_fields):
    names = ["id", *more_fields]
    fields = [{"name": name, "type": "string", "default": ""} for name in names]
    avro = json.dumps({"type": "record", "name": "Order", "fields": fields})
    properties = {name: {"type": "string"} for name in names}
    closed = json.dumps({"type": "object", "properties": properties, "additionalProperties": False})
    message, producer = message_class(names), Producer(SERVERS)
    for topic, serialize, value in [
        ("avro", AvroSerializer(REGISTRY, avro), {"id": order}),
        ("json", JSONSerializer(closed, REGISTRY), {"id": order}),
        ("protobuf", ProtobufSerializer(message, REGISTRY), message(id=order)),
    ]:
        producer.produce(topic, serialize(value, SerializationContext(topic, "value")))
    assert producer.flush(60) == 0


def read(count):
    for topic, deserialize in [
        ("avro", AvroDeserializer(REGISTRY)),
        ("json", JSONDeserializer(None, schema_registry_client=REGISTRY)),
        ("protobuf", ProtobufDeserializer(message_class(["id"]), schema_registry_client=REGISTRY)),
    ]:
        consumer = Consumer({**SERVERS, "group.id": "unused", "enable.auto.commit": False})
        consumer.assign([TopicPartition(topic, 0, 0)])
        for message in consumer.consume(int(count), 60):
            order = deserialize(message.value(), SerializationContext(topic, "value"))
            print(order.id if topic == "protobuf" else order["id"])
        consumer.close()


globals()[sys.argv[2]](*sys.argv[3:])
