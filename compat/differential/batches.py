"""Builds record batches, also wrong ones, and reads them."""

import struct

from crc32c import crc32c
from hypothesis import strategies as st
from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.memory_records import MemoryRecords

from .client import mostly

HOUR = 3_600_000
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
HEADER_BYTES = 61
CRC_AT, CRC_FROM, SEQUENCE_AT = 17, 21, 53
# A defect writes a value into a field of the header: its position, its format, and the value.
DEFECTS = {
    "no max timestamp": (35, ">q", lambda records: -1),
    "first timestamp as max": (35, ">q", lambda records: records[0]["timestamp"]),
    "last timestamp as max": (35, ">q", lambda records: records[-1]["timestamp"]),
    "base offset": (0, ">q", lambda records: 5),
    "magic 3": (16, ">b", lambda records: 3),
    "control": (21, ">h", lambda records: 32),
    "log append time": (21, ">h", lambda records: 8),
    "unknown codec": (21, ">h", lambda records: 7),
    "last offset delta": (23, ">i", lambda records: len(records)),
    "one record too many": (57, ">i", lambda records: len(records) + 1),
    "no records": (57, ">i", lambda records: 0),
    "huge count": (57, ">i", lambda records: 2**31 - 1),
}
# A broker stores these batches, so only they can affect later steps. They are drawn more often.
TOLERATED_DEFECTS = ["no max timestamp", "first timestamp as max", "last timestamp as max"]
OTHER_DEFECTS = ["checksum", "garbage", "huge count and delta", "two batches", "cut"]
# In ms after the client's `epoch_ms`; None is a record without a timestamp.
USUAL_TIMES = [0, 1000, 2000, 3000, 4000]
TIMES = st.sampled_from(USUAL_TIMES * 4 + [-48 * HOUR, 2 * HOUR, None])
RECORD = st.tuples(st.sampled_from(["k", "l", "m"] * 4 + [None]), mostly(10, 10, 0, 900, None), TIMES)
BATCH = {
    "records": st.lists(RECORD, min_size=1, max_size=4),
    "codec": st.sampled_from(CODECS),
    "defect": st.sampled_from([None] * 32 + TOLERATED_DEFECTS * 8 + [*DEFECTS, *OTHER_DEFECTS]),
}
# Batches that a compacted topic accepts. With more keys, more of them outlast a compaction in part.
KEYED_RECORD = st.tuples(st.sampled_from("klmnopqr"), mostly(10, 0, None), st.sampled_from(USUAL_TIMES))
STORED_BATCH = {"records": st.lists(KEYED_RECORD, min_size=1, max_size=4), "defect": mostly(None, *TOLERATED_DEFECTS)}


def numbered(client, records):
    """Gives each (key, size of the value, time) a value that no other record of the sequence has."""
    for key, size, time in records:
        client.records_sent += 1
        value = None if size is None else f"{client.records_sent:0{size}}".encode()[:size]
        yield {"key": key and key.encode(), "value": value, "timestamp": -1 if time is None else client.epoch_ms + time}


def encode(records, codec, defect, producer=(-1, -1, -1), is_transactional=False):
    """`producer` is the id, the epoch and the first sequence number."""
    builder = DefaultRecordBatchBuilder(2, CODECS.index(codec), is_transactional, *producer, batch_size=1 << 20)
    for offset, record in enumerate(records):
        builder.append(offset, headers=[], **record)
    batch = builder.build()
    if defect in DEFECTS:
        position, form, value = DEFECTS[defect]
        struct.pack_into(form, batch, position, value(records))
    elif defect == "huge count and delta":
        struct.pack_into(">i", batch, 23, 2**31 - 2)
        struct.pack_into(">i", batch, 57, 2**31 - 1)
    elif defect == "garbage":
        batch[HEADER_BYTES:] = b"\x7f" * (len(batch) - HEADER_BYTES)
    struct.pack_into(">I", batch, CRC_AT, crc32c(batch[CRC_FROM:]) ^ (defect == "checksum"))
    return bytes({"two batches": batch * 2, "cut": batch[:-3]}.get(defect, batch))


def first_sequence(batch):
    return struct.unpack_from(">i", batch, SEQUENCE_AT)[0]


def relative(client, timestamp):
    """Hides the times that a broker takes from its own clock."""
    time = timestamp - client.epoch_ms
    return None if timestamp == -1 else "now" if 10_000 < time < HOUR else time


def decode(client, data):
    """Each batch with the (offset, key, value, time) of its records. The key of a marker is its type."""
    batches = MemoryRecords(bytes(data or b""))
    while batch := batches.next_batch():
        assert batch.validate_crc(), f"the batch at offset {batch.base_offset} has a wrong checksum"
        if batch.is_control_batch:
            yield batch, [(marker.offset, "commit" if marker.commit else "abort", None, None) for marker in batch]
        else:
            yield (
                batch,
                [(one.offset, one.key, one.value and one.value[-8:], relative(client, one.timestamp)) for one in batch],
            )
