"""Copies `orders` to `priced`, and `priced` to `invoices`.

The argument is `correct`, or the input topic of the stage that commits before it writes.
"""

import os
import sys

from confluent_kafka import Consumer, KafkaException, Producer

CLUSTER = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
GROUP = {"auto.offset.reset": "earliest", "enable.auto.commit": False}
OUTPUTS = {"orders": "priced", "priced": "invoices"}
producer = Producer(CLUSTER | {"enable.idempotence": True})
consumers = {topic: Consumer(CLUSTER | GROUP | {"group.id": f"billing-{topic}"}) for topic in OUTPUTS}


def check_delivery(error, _record):
    if error:
        raise KafkaException(error)


def run_stage(topic, consumer):
    records = [record for record in consumer.consume(100, timeout=0.05) if not record.error()]
    if not records:
        return
    commits_first = topic == sys.argv[1]
    if commits_first:
        consumer.commit(asynchronous=False)
    for record in records:
        producer.produce(OUTPUTS[topic], record.value(), record.key(), on_delivery=check_delivery)
    producer.flush()
    if not commits_first:
        consumer.commit(asynchronous=False)


for topic, consumer in consumers.items():
    consumer.subscribe([topic])
while True:
    for topic, consumer in consumers.items():
        run_stage(topic, consumer)
