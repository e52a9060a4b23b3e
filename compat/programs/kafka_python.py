"""kafka-python: pure Python; its codecs come from optional packages."""

import sys

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
from kafka.admin import NewTopic

SERVERS = {"bootstrap_servers": sys.argv[1].split(",")}


def create(*topics):
    KafkaAdminClient(**SERVERS).create_topics([NewTopic(topic, 3, 3) for topic in topics])


def produce(topic, codec):
    codec = None if codec == "none" else codec
    producer = KafkaProducer(**SERVERS, acks="all", retries=1000, compression_type=codec, linger_ms=5)
    futures = []
    for line in sys.stdin:
        key, value = line.rstrip("\n").encode().split(b"|")
        futures.append(producer.send(topic, value, key))
    producer.flush(120)
    for future in futures:
        future.get(0)


def consume(topic, group, count):
    options = {"auto_offset_reset": "earliest", "enable_auto_commit": False, "consumer_timeout_ms": 60000}
    consumer = KafkaConsumer(topic, **SERVERS, group_id=group, **options)
    for _, record in zip(range(int(count)), consumer, strict=False):
        print(record.partition, record.offset, record.key.decode(), record.value.decode(), sep="|", flush=True)
    consumer.commit()
    consumer.close()


globals()[sys.argv[2]](*sys.argv[3:])
