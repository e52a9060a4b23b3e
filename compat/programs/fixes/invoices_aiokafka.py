"""Writes an invoice for each order, with aiokafka. compat/fixes.py explains the arguments."""

import asyncio
import os
import sys
import traceback
from urllib.request import urlopen

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

MISTAKE = sys.argv[1]
SERVERS = os.environ["KAFKA_BOOTSTRAP_SERVERS"]


def charge(order):
    if url := os.environ.get("PAYMENTS_URL"):
        urlopen(url, order.value).close()


async def bill(producer, order):
    await asyncio.to_thread(charge, order)
    if MISTAKE == "unawaited-send":
        await producer.send("invoices", order.value, order.key)
    else:
        await producer.send_and_wait("invoices", order.value, order.key)


async def batches(consumer):
    """Each batch has the orders of one partition."""
    await consumer.start()
    while True:
        for partition, orders in (await consumer.getmany(timeout_ms=1000)).items():
            yield partition, orders


async def at_least_once(consumer):
    producer = AIOKafkaProducer(bootstrap_servers=SERVERS, acks=0 if MISTAKE == "no-acks" else "all")
    await producer.start()
    async for partition, orders in batches(consumer):
        for order in orders:
            try:
                await bill(producer, order)
            except OSError as error:
                print("the payment failed:", error, file=sys.stderr)
                if MISTAKE != "skipped-record":
                    consumer.seek(partition, order.offset)
                    await asyncio.sleep(1)
                    break
            if MISTAKE != "early-commit":
                await consumer.commit({partition: order.offset + 1})


async def exactly_once(consumer):
    producer = AIOKafkaProducer(bootstrap_servers=SERVERS, transactional_id=f"billing-{os.environ['CHRONIK_INSTANCE']}")
    await producer.start()
    async for partition, orders in batches(consumer):
        offsets = {partition: orders[-1].offset + 1}
        async with producer.transaction():
            for order in orders:
                await bill(producer, order)
            if MISTAKE != "offsets-outside":
                await producer.send_offsets_to_transaction(offsets, "billing")
        if MISTAKE == "offsets-outside":
            await consumer.commit(offsets)


async def main():
    consumer = AIOKafkaConsumer(
        "orders",
        bootstrap_servers=SERVERS,
        group_id="billing",
        enable_auto_commit=MISTAKE == "early-commit",
        auto_offset_reset="latest" if MISTAKE == "latest" else "earliest",
        isolation_level="read_uncommitted" if MISTAKE == "dirty-read" else "read_committed",
    )
    try:
        await (exactly_once if "exactly-once" in sys.argv else at_least_once)(consumer)
    except Exception:
        traceback.print_exc()
        # A normal exit would wait for the client's tasks.
        os._exit(1)


asyncio.run(main())
