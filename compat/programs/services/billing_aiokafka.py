"""Writes an invoice for each order, with aiokafka. The argument `transactions` turns transactions on."""

import asyncio
import os
import sys
import traceback

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.errors import CommitFailedError

SERVERS = os.environ["KAFKA_BOOTSTRAP_SERVERS"]


async def batches(consumer):
    await consumer.start()
    while True:
        if batch := await consumer.getmany(timeout_ms=1000):
            yield batch


async def bill(producer, batch):
    acks = [await producer.send("invoices", order.value, order.key) for orders in batch.values() for order in orders]
    await asyncio.gather(*acks)


def next_offsets(batch):
    return {partition: orders[-1].offset + 1 for partition, orders in batch.items()}


async def at_least_once(consumer):
    producer = AIOKafkaProducer(bootstrap_servers=SERVERS, enable_idempotence=True)
    await producer.start()
    async for batch in batches(consumer):
        await bill(producer, batch)
        try:
            await consumer.commit()
        except CommitFailedError as error:
            print("the commit failed, so some orders may be read again:", error, file=sys.stderr)


async def in_transactions(consumer):
    name = f"billing-{os.environ['CHRONIK_INSTANCE']}"
    producer = AIOKafkaProducer(bootstrap_servers=SERVERS, transactional_id=name, transaction_timeout_ms=10_000)
    await producer.start()
    async for batch in batches(consumer):
        async with producer.transaction():
            await bill(producer, batch)
            await producer.send_offsets_to_transaction(next_offsets(batch), "billing")


async def main():
    consumer = AIOKafkaConsumer(
        "orders",
        bootstrap_servers=SERVERS,
        group_id="billing",
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        isolation_level="read_committed",
    )
    try:
        await (in_transactions if "transactions" in sys.argv else at_least_once)(consumer)
    except Exception:
        traceback.print_exc()
        # A normal exit would wait for the client's tasks.
        os._exit(1)


asyncio.run(main())
