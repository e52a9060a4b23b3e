"""Operations that read and delete records."""

import time

from hypothesis import strategies as st

from . import batches
from .client import error, mostly, operation, until, versions
from .topics import COMPACTED, PARTITIONS, TOPICS, describe, list_offset, set_configs

LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED = range(-1, -6, -1)
ISOLATIONS = st.sampled_from([0, 1])
OFFSETS = st.sampled_from([0] * 8 + [1, 1, 2, 2, 3, 5, 8, 100, -1])
# Our leader epochs rise at a restart, so they are given relative to the current one.
EPOCHS = mostly(None, 0, 0, 1)


def leader_epoch(client, topic, partition, ahead):
    if ahead is None:
        return -1
    partitions = describe(client, topic).partitions
    return next((one.leader_epoch + ahead for one in partitions if one.partition_index == partition), 0)


def fetch_partition(client, topic, wanted, isolation=0, version=12):
    topics = [{"topic": client.name(topic), "partitions": [{"partition_max_bytes": 1 << 20, **wanted}]}]
    if version >= 13:
        topics[0]["topic_id"] = describe(client, topic).topic_id
    response = client.call("Fetch", version, max_wait_ms=0, min_bytes=0, isolation_level=isolation, topics=topics)
    return response.responses[0].partitions[0]


def visible(client, data, start):
    """The records that a consumer passes on: it skips markers, and the aborted transactions that are named."""
    aborted = sorted((one.first_offset, one.producer_id) for one in data.aborted_transactions or [])
    skipped = set()
    for batch, records in batches.decode(client, data.records):
        while aborted and aborted[0][0] <= batch.last_offset:
            skipped.add(aborted.pop(0)[1])
        if batch.is_control_batch:
            skipped -= {batch.producer_id for _, marker, _, _ in records if marker == "abort"}
        elif not (batch.is_transactional and batch.producer_id in skipped):
            yield from (record for record in records if record[0] >= start)


def read_all(client, topic, partition, isolation=0, start=None):
    """Fetches up to the end, because a broker may end a response where it likes."""
    position = list_offset(client, topic, partition, EARLIEST).offset if start is None else start
    records = []
    while True:
        data = fetch_partition(client, topic, {"partition": partition, "fetch_offset": position}, isolation)
        records += visible(client, data, position)
        end = max((batch.next_offset for batch, _ in batches.decode(client, data.records)), default=position)
        if end <= position:
            return records
        position = end


@operation(
    topic=TOPICS,
    partition=PARTITIONS,
    offset=OFFSETS,
    isolation=ISOLATIONS,
    most=mostly(1 << 20, 1, 0),
    epoch=EPOCHS,
    version=versions(4, 18),
)
def fetch(client, topic, partition, offset, isolation, most, epoch, version):
    wanted = {"partition": partition, "fetch_offset": offset, "partition_max_bytes": most}
    wanted["current_leader_epoch"] = leader_epoch(client, topic, partition, epoch)
    data = fetch_partition(client, topic, wanted, isolation, version)
    if data.error_code:
        return {"error": error(data.error_code)}
    decoded = list(batches.decode(client, data.records))
    records = list(visible(client, data, offset))
    if decoded and most > 1:
        records += read_all(client, topic, partition, isolation, decoded[-1][0].next_offset)
    return {"offsets": (data.log_start_offset, data.last_stable_offset, data.high_watermark), "records": records}


@operation(
    topic=TOPICS,
    partition=PARTITIONS,
    time=st.sampled_from(
        [0, 500, 1500, 2500, 3000, 3500, 9000, LATEST, LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED]
    ),
    isolation=ISOLATIONS,
    epoch=EPOCHS,
    version=versions(1, 9),
)
def list_offsets(client, topic, partition, time, isolation, epoch, version):
    timestamp = time if time < 0 else client.epoch_ms + time
    found = list_offset(
        client, topic, partition, timestamp, version, isolation, leader_epoch(client, topic, partition, epoch)
    )
    start = list_offset(client, topic, partition, EARLIEST).offset
    is_searched = start > 0 and time >= 0
    return {
        "error": error(found.error_code),
        "offset": found.offset,
        "time": batches.relative(client, found.timestamp),
        "is deleted": 0 <= found.offset < start,
        "after deleted records": first_fetched_since(client, topic, partition, time) if is_searched else None,
        "passes over a transaction": time == MAX_TIMESTAMP
        and is_before_largest(client, topic, partition, found.offset),
    }


def first_fetched_since(client, topic, partition, millis):
    """The offset of the first record or marker since this time, by a fetch from the log start; -1 if there is none."""
    position = list_offset(client, topic, partition, EARLIEST).offset
    while data := fetch_partition(client, topic, {"partition": partition, "fetch_offset": position}).records:
        for batch, records in batches.decode(client, data):
            for offset, _, _, own in records:
                is_late = batch.is_control_batch or own == "now" or (own is not None and own >= millis)
                if offset >= position and is_late:
                    return offset
            position = batch.next_offset
    return -1


def search_by_time(client, topic, partition, millis):
    """A fetch replaces Kafka's empty result, or most sequences would end at time-of-a-deleted-record."""
    found = list_offset(client, topic, partition, client.epoch_ms + millis).offset
    return first_fetched_since(client, topic, partition, millis) if found < 0 and not client.own_cluster else found


def is_before_largest(client, topic, partition, offset):
    """Whether this record is below the last stable offset, and the one with the largest timestamp is not."""
    stable = list_offset(client, topic, partition, LATEST, isolation=1).offset
    return 0 <= offset < stable <= list_offset(client, topic, partition, MAX_TIMESTAMP).offset


@operation(topic=TOPICS)
def list_offsets_of_all_records(client, topic):
    """Searches for the timestamp of each record."""
    found = {}
    for partition in range(len(describe(client, topic).partitions)):
        for millis in {millis for _, _, _, millis in read_all(client, topic, partition)} - {None, "now"}:
            found[partition, millis] = search_by_time(client, topic, partition, millis)
    return {"offsets": sorted(found.items())} if found else {"error": "skipped"}


def end_of_epoch(client, topic, partition, epoch, version=4):
    wanted = {"partition": partition, "current_leader_epoch": -1, "leader_epoch": epoch}
    topics = [{"topic": client.name(topic), "partitions": [wanted]}]
    return client.call("OffsetForLeaderEpoch", version, replica_id=-1, topics=topics).topics[0].partitions[0]


@operation(topic=TOPICS, partition=PARTITIONS, ahead=mostly(0, 1), version=versions(2, 4))
def offset_for_leader_epoch(client, topic, partition, ahead, version):
    found = end_of_epoch(client, topic, partition, leader_epoch(client, topic, partition, ahead), version)
    start = list_offset(client, topic, partition, EARLIEST).offset
    data = fetch_partition(client, topic, {"partition": partition, "fetch_offset": start})
    stored = [batch for batch, _ in batches.decode(client, data.records)]
    # The epochs of the two brokers differ, so the earlier ones are compared with the broker's own log.
    ends = {batch.leader_epoch: batch.next_offset for batch in stored}
    wrong = [end for epoch, end in ends.items() if end_of_epoch(client, topic, partition, epoch).end_offset != end]
    return {"error": error(found.error_code), "end": found.end_offset, "epochs with another end": wrong}


@operation(topic=TOPICS, partition=PARTITIONS, offset=OFFSETS, version=versions(0, 2))
def delete_records(client, topic, partition, offset, version):
    topics = [{"name": client.name(topic), "partitions": [{"partition_index": partition, "offset": offset}]}]
    result = client.call("DeleteRecords", version, topics=topics, timeout_ms=10_000).topics[0].partitions[0]
    return {"error": error(result.error_code), "log start": result.low_watermark}


@operation(topic=mostly("a", COMPACTED), count=st.integers(1, 12))
def advance_log_start(client, topic, count):
    """Deletes one offset at a time, and searches by time after each."""
    start, end = (list_offset(client, topic, 0, which).offset for which in (EARLIEST, LATEST))
    found = []
    for offset in range(start + 1, min(start + count, end) + 1):
        assert delete_records(client, topic, 0, offset, 2) == {"error": None, "log start": offset}
        found.append([search_by_time(client, topic, 0, millis) for millis in batches.USUAL_TIMES])
    return {"by time": found, "records": read_all(client, topic, 0)} if found else {"error": "skipped"}


@operation(topic=st.sampled_from(["a", "b", COMPACTED]))
def expire_records(client, topic):
    """Sets a retention of 1 ms until all records are gone."""
    partitions = range(len(describe(client, topic).partitions))
    newest = [list_offset(client, topic, index, MAX_TIMESTAMP).timestamp for index in partitions]
    if not partitions or max(newest) > time.time() * 1000:
        return {"error": "skipped"}

    def offsets(which):
        return [list_offset(client, topic, index, which).offset for index in partitions]

    set_configs(client, topic, {"retention.ms": "1"})
    until(lambda: offsets(EARLIEST) == offsets(LATEST), 10)
    set_configs(client, topic, {"retention.ms": None})
    return {"log starts": offsets(EARLIEST)}


@operation()
def read_compacted(client):
    """The newest committed value of each key, which no compaction changes."""
    newest = {record[1]: record for record in read_all(client, COMPACTED, 0, isolation=1)}
    return {"records": sorted(record for record in newest.values() if record[2] is not None)}
