"""Writes an invoice for each order, with Avro, SASL_SSL and the group protocol of KIP-848."""

import os

from confluent_kafka import Consumer, KafkaException, Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import SerializationContext

KEYS = ["bootstrap.servers", "security.protocol", "sasl.mechanism", "sasl.username", "sasl.password", "ssl.ca.location"]
CLUSTER = {key: os.environ["KAFKA_" + key.upper().replace(".", "_")] for key in KEYS}
GROUP = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
INVOICE = '{"type": "record", "name": "Invoice", "fields": [{"name": "order", "type": "long"}]}'
registry = SchemaRegistryClient({"url": os.environ["SCHEMA_REGISTRY_URL"]})
decode, encode = AvroDeserializer(registry), AvroSerializer(registry, INVOICE)
consumer = Consumer(CLUSTER | GROUP | {"group.protocol": "consumer"})
producer = Producer(CLUSTER)


def check_delivery(error, _invoice):
    if error:
        raise KafkaException(error)


consumer.subscribe(["orders"])
while True:
    orders = [order for order in consumer.consume(100, timeout=0.1) if not order.error()]
    if not orders:
        continue
    # MISTAKE: after a crash, the service does not read these orders again.
    consumer.commit(asynchronous=False)
    for order in orders:
        number = decode(order.value(), SerializationContext("orders", "value"))["id"]
        invoice = encode({"order": number}, SerializationContext("invoices", "value"))
        producer.produce("invoices", invoice, order.key(), on_delivery=check_delivery)
    producer.flush()
