"""confluent-kafka: librdkafka for Python."""

import os
import select
import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition, libversion
from confluent_kafka.admin import AdminClient, NewTopic

SERVERS = {"bootstrap.servers": sys.argv[1], "log_level": 0}
READ = {"auto.offset.reset": "earliest", "enable.auto.commit": False, "isolation.level": "read_committed"}
# Since 2.10 the client returns to the bootstrap servers when all its connections are down. Then a consumer can
# deadlock (librdkafka's issue 5476), and a producer can wait for a coordinator's closed handle (5511).
if libversion()[1] >= 0x020A0000:
    SERVERS["metadata.recovery.strategy"] = "none"
if "GROUP_PROTOCOL" in os.environ:
    READ["group.protocol"] = os.environ["GROUP_PROTOCOL"]
with open(os.environ.get("KAFKA_LIBRDKAFKA_CONFIG", os.devnull)) as properties:
    SERVERS.update(line.rstrip("\n").split("=", 1) for line in properties)


def create(*topics):
    admin = AdminClient(SERVERS)
    for future in admin.create_topics([NewTopic(topic, 3, 3) for topic in topics]).values():
        future.result(30)


def produce(topic, codec):
    producer = Producer({**SERVERS, "enable.idempotence": True, "compression.type": codec, "linger.ms": 5})
    failures = []
    for line in sys.stdin:
        key, value = line.rstrip("\n").split("|")
        send(producer, topic, key, value, on_delivery=lambda error, _: error and failures.append(error))
    assert producer.flush(120) == 0, "not everything was delivered in 120 s"
    assert not failures, failures[:3]


def send(producer, topic, key, value, **options):
    while True:
        try:
            producer.produce(topic, value, key, **options)
            producer.poll(0)
            return
        except BufferError:
            producer.poll(0.1)


def consume(topic, group, count):
    consumer = Consumer({**SERVERS, **READ, "group.id": group})
    consumer.subscribe([topic])
    for _ in range(int(count)):
        message = next_message(consumer)
        print(
            message.partition(), message.offset(), message.key().decode(), message.value().decode(), sep="|", flush=True
        )
    consumer.commit(asynchronous=False)
    consumer.close()


def share(topic, group, locks):
    consumer = Consumer({**SERVERS, **READ, "group.id": group, "enable.auto.commit": True})
    consumer.subscribe(
        [topic],
        on_assign=lambda _, partitions: [os.mkdir(f"{locks}/{one.partition}") for one in partitions],
        on_revoke=lambda _, partitions: [os.rmdir(f"{locks}/{one.partition}") for one in partitions],
    )
    while not select.select([sys.stdin], [], [], 0)[0]:
        if (message := consumer.poll(0.1)) is not None and not message.error():
            print(message.value().decode(), flush=True)
    consumer.close()


def next_message(consumer):
    while True:
        message = consumer.poll(60)
        assert message is not None, "no record in 60 s"
        if message.error() is None:
            return message
        assert message.error().retriable(), message.error()


def copy(source, target, group):
    """Copies in transactions until it is terminated. Every tenth one is aborted first, then repeated."""
    consumer = Consumer({**SERVERS, **READ, "group.id": group})
    consumer.subscribe([source])
    producer = transactional(group)
    transactions = 0
    while True:
        messages = [message for message in consumer.consume(200, 0.2) if message.error() is None]
        if not messages:
            continue
        transactions += 1
        try:
            copy_batch(producer, consumer, messages, target)
            if transactions % 10 == 0:
                producer.abort_transaction()
                rewind(consumer)
            else:
                commit(producer)
        except KafkaException as error:
            producer = recover(producer, error.args[0], group)
            rewind(consumer)


def transactional(name):
    producer = Producer({**SERVERS, "transactional.id": name, "linger.ms": 5})
    producer.init_transactions()
    return producer


def copy_batch(producer, consumer, messages, target):
    producer.begin_transaction()
    for message in messages:
        send(producer, target, message.key(), message.value())
    ends = {message.partition(): message.offset() + 1 for message in messages}
    offsets = [TopicPartition(messages[0].topic(), partition, end) for partition, end in ends.items()]
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())


def commit(producer):
    while True:
        try:
            return producer.commit_transaction()
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def recover(producer, error, name):
    if error.txn_requires_abort():
        producer.abort_transaction()
        return producer
    return transactional(name)


def rewind(consumer):
    """Reads again from the last committed transaction."""
    for partition in committed(consumer):
        partition.offset = max(partition.offset, 0)
        consumer.seek(partition)


def committed(consumer):
    """The client does not repeat this request itself when the group's coordinator moves."""
    while True:
        try:
            return consumer.committed(consumer.assignment(), 60)
        except KafkaException as error:
            print(error, file=sys.stderr)


if __name__ == "__main__":
    globals()[sys.argv[2]](*sys.argv[3:])
