"""Creates the topics and the input of the billing services."""

import json

from confluent_kafka import KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec


def create_if_none(servers):
    settings = {"bootstrap.servers": servers, "client.id": "shop"}
    admin = AdminClient(settings)
    create_topic(admin, "invoices")
    if create_topic(admin, "orders") or is_empty(admin, "orders"):
        producer = Producer({**settings, "enable.idempotence": True})
        for number in range(200):
            order = {"id": f"order-{number}", "cents": 500 + number}
            producer.produce("orders", json.dumps(order), order["id"])
        producer.flush()


def create_topic(admin, topic):
    """Returns whether the topic is new."""
    error = admin.create_topics([NewTopic(topic, 3)])[topic].exception()
    if error and error.args[0].code() != KafkaError.TOPIC_ALREADY_EXISTS:
        raise error
    return not error


def is_empty(admin, topic):
    partitions = admin.list_topics(topic).topics[topic].partitions
    ends = admin.list_offsets({TopicPartition(topic, number): OffsetSpec.latest() for number in partitions})
    return all(end.result().offset == 0 for end in ends.values())
