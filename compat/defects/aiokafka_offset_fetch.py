"""Reproduces aiokafka_offset_fetch.md. Exits with 1 if the consumer does not start at its committed offset.

Usage: aiokafka_offset_fetch.py BOOTSTRAP_SERVERS 'COMMAND THAT RESTARTS THE BROKER {id}'
"""

import asyncio
import sys
import uuid

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewTopic

SERVERS, RESTART = sys.argv[1:]
NAME = f"offset-fetch-{uuid.uuid4()}"
PARTITION = TopicPartition(NAME, 0)
COMMITTED = 3


def consumer():
    return AIOKafkaConsumer(bootstrap_servers=SERVERS, group_id=NAME, enable_auto_commit=False)


async def prepare():
    """Writes ten records and commits an offset. Returns the id of the group's coordinator."""
    admin = AIOKafkaAdminClient(bootstrap_servers=SERVERS)
    await admin.start()
    await admin.create_topics([NewTopic(NAME, 1, 3)])
    async with AIOKafkaProducer(bootstrap_servers=SERVERS, enable_idempotence=True) as producer:
        for _ in range(10):
            await producer.send_and_wait(NAME, b"order")
    async with consumer() as first:
        first.assign([PARTITION])
        await first.commit({PARTITION: COMMITTED})
    coordinator = await admin.find_coordinator(NAME)
    await admin.close()
    return coordinator


async def main():
    coordinator = await prepare()
    async with consumer() as second:
        assert await second.committed(PARTITION) == COMMITTED
        restart = await asyncio.create_subprocess_shell(RESTART.format(id=coordinator))
        assert await restart.wait() == 0
        # A refresh of the metadata during the restart has dropped the broker. The next regular one adds it again.
        await second._client.force_metadata_update()
        second.assign([PARTITION])
        position = await asyncio.wait_for(second.position(PARTITION), 120)
    print(f"committed offset {COMMITTED}, position {position}")
    return position != COMMITTED


sys.exit(asyncio.run(main()))
