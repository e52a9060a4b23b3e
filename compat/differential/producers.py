"""Operations of producers: plain, idempotent, and transactional with both protocols (KIP-890)."""

import time
from dataclasses import dataclass, field

from hypothesis import strategies as st

from . import batches
from .client import error, mostly, operation, until, versions
from .records import EARLIEST, LATEST, list_offsets_of_all_records, read_all, read_compacted
from .topics import COMPACTED, PARTITIONS, TOPICS, exists, list_offset, set_configs

IDEMPOTENT, OLD, NEW = "idempotent", "old protocol", "new protocol"
TRANSACTIONAL = st.sampled_from([OLD, NEW])
# A zombie uses the id and the epoch that its producer had before the last InitProducerId.
ZOMBIES = mostly(False, False, True)
TIMEOUT_MS = 300_000


@dataclass
class Session:
    id: int
    epoch: int
    # When the producer got this id.
    created_at: float = 0
    # For each partition, the next sequence number and the last acknowledged batch.
    sequences: dict = field(default_factory=dict)
    last_batches: dict = field(default_factory=dict)
    # The partitions whose last batch belongs to an ended transaction, each with whether it was sent again.
    ended: dict = field(default_factory=dict)


def session_of(client, producer, zombie=False):
    if producer not in client.producers:
        init_producer(client, producer, False, TIMEOUT_MS, 5)
    return client.producers[producer][-2 if zombie and len(client.producers[producer]) > 1 else -1]


def begin_session(client, producer, response):
    sessions = client.producers.setdefault(producer, [])
    created_at = next((one.created_at for one in sessions if one.id == response.producer_id), time.monotonic())
    sessions.append(Session(response.producer_id, response.producer_epoch, created_at))


def identity(client, producer, session):
    return {"transactional_id": client.name(producer), "producer_id": session.id, "producer_epoch": session.epoch}


def transaction_of(client, producer):
    return client.call("DescribeTransactions", 0, transactional_ids=[client.name(producer)]).transaction_states[0]


def wait_for_markers(client, producer):
    assert until(lambda: not transaction_of(client, producer).transaction_state.startswith("Prepare")), (
        "the transaction does not end"
    )


@operation(
    producer=st.sampled_from([OLD, NEW, IDEMPOTENT]),
    resumes=st.booleans(),
    timeout=mostly(TIMEOUT_MS, TIMEOUT_MS, 0, 2**30),
    version=versions(0, 5),
)
def init_producer(client, producer, resumes, timeout, version):
    """`resumes` sends the current id and epoch, as a client does after an error (KIP-360)."""
    before = client.producers.get(producer, [Session(-1, -1)])[-1]
    fields = identity(client, producer, before if resumes else Session(-1, -1))
    if producer == IDEMPOTENT:
        fields["transactional_id"] = None
    response = client.call("InitProducerId", version, transaction_timeout_ms=timeout, **fields)
    if response.error_code:
        return {"error": error(response.error_code)}
    begin_session(client, producer, response)
    is_same_id = response.producer_id == before.id
    return {"same id": is_same_id, "later epoch": is_same_id and response.producer_epoch > before.epoch}


def send(client, topic, partition, batch, version, transactional_id=None, acks=-1):
    topics = [{"name": client.name(topic), "partition_data": [{"index": partition, "records": batch}]}]
    response = client.call(
        "Produce", version, transactional_id=transactional_id, acks=acks, timeout_ms=10_000, topic_data=topics
    )
    result = response.responses[0].partition_responses[0]
    return {"error": error(result.error_code), "offset": result.base_offset, "exists": exists(client, topic, partition)}


@operation(
    topic=mostly("a", "b", COMPACTED),
    partition=PARTITIONS,
    **batches.BATCH,
    acks=mostly(-1, -1, 1, 2),
    version=versions(3, 12),
)
def produce(client, topic, partition, records, codec, defect, acks, version):
    batch = batches.encode(list(batches.numbered(client, records)), codec, defect)
    result = send(client, topic, partition, batch, version, acks=acks)
    if defect and not result["error"] and topic != COMPACTED:
        # A broker that stores a wrong header must not rely on it.
        result["by time"] = list_offsets_of_all_records(client, topic)
    return result


def is_known(client, session, topic, partition):
    """Whether the partition has a batch of the producer."""
    topics = [{"name": client.name(topic), "partition_indexes": [partition]}]
    known = client.call("DescribeProducers", 0, topics=topics).topics[0].partitions[0].active_producers
    return any(one.producer_id == session.id and one.last_sequence >= 0 for one in known)


def send_in_sequence(client, producer, session, place, records, sequence, version):
    """`sequence` says whether the batch is the next one, the last one again, or leaves a gap."""
    first = session.sequences.get(place, 0) + (3 if sequence == "gap" else 0)
    records = list(batches.numbered(client, records))
    is_transactional = producer != IDEMPOTENT
    batch = batches.encode(records, "none", None, (session.id, session.epoch, first), is_transactional)
    is_retry = sequence == "retry" and place in session.last_batches
    batch = session.last_batches[place] if is_retry else batch
    result = {"begins with a gap": not is_known(client, session, *place) and batches.first_sequence(batch) > 0}
    is_new_topic = client.created_at.get(place[0], 0) > session.created_at
    result["records were deleted"] = is_new_topic or list_offset(client, *place, EARLIEST).offset > 0
    result["follows a late retry"] = session.ended.get(place, False)
    if is_retry and place in session.ended:
        session.ended[place] = True
    result |= send(client, *place, batch, version, client.name(producer) if is_transactional else None)
    if not result["error"] and not is_retry:
        session.sequences[place], session.last_batches[place] = first + len(records), batch
        session.ended.pop(place, None)
    return result


SEQUENCED = {
    "partition": PARTITIONS,
    "records": batches.BATCH["records"],
    "sequence": mostly("next", "retry", "retry", "gap"),
}


@operation(topic=TOPICS, **SEQUENCED, zombie=ZOMBIES, version=versions(3, 12))
def produce_idempotently(client, topic, partition, records, sequence, zombie, version):
    session = session_of(client, IDEMPOTENT, zombie)
    return send_in_sequence(client, IDEMPOTENT, session, (topic, partition), records, sequence, version)


def add_partition(client, producer, session, topic, partition, version):
    fields = {
        **identity(client, producer, session),
        "topics": [{"name": client.name(topic), "partitions": [partition]}],
    }
    response = client.call(
        "AddPartitionsToTxn", version, **{f"v3_and_below_{key}": value for key, value in fields.items()}
    )
    return error(response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code)


@operation(
    producer=TRANSACTIONAL,
    topic=mostly("a", "b", COMPACTED),
    **SEQUENCED,
    zombie=ZOMBIES,
    adds=mostly(True, True, False),
    version=versions(3, 11),
)
def produce_in_transaction(client, producer, topic, partition, records, sequence, zombie, adds, version):
    session = session_of(client, producer, zombie)
    if (
        producer == OLD
        and adds
        and (refusal := add_partition(client, producer, session, topic, partition, version % 4))
    ):
        return {"error": refusal, "request": "AddPartitionsToTxn"}
    before = describe_transaction(client, producer)
    result = send_in_sequence(
        client, producer, session, (topic, partition), records, sequence, 12 if producer == NEW else version
    )
    after = describe_transaction(client, producer)
    return {**result, "transaction": after, "transaction is unchanged": after == before}


@operation(producer=TRANSACTIONAL, commits=st.booleans(), zombie=ZOMBIES, version=versions(0, 4))
def end_transaction(client, producer, commits, zombie, version):
    session = session_of(client, producer, zombie)
    response = client.call(
        "EndTxn", 5 if producer == NEW else version, **identity(client, producer, session), committed=commits
    )
    wait_for_markers(client, producer)
    if not response.error_code:
        session.ended = dict.fromkeys(session.last_batches, False) | session.ended
    if producer == NEW and not response.error_code:
        begin_session(client, producer, response)
    return {"error": error(response.error_code)}


@operation(producer=TRANSACTIONAL)
def describe_transaction(client, producer):
    found = transaction_of(client, producer)
    partitions = sorted((client.short(topic.topic), index) for topic in found.topics for index in topic.partitions)
    return {"error": error(found.error_code), "state": found.transaction_state, "partitions": partitions}


@operation(producer=TRANSACTIONAL, commits=st.booleans())
def let_transaction_time_out(client, producer, commits):
    """The producer then recovers as the Java client does."""
    init_producer(client, producer, False, 300, 5)
    if refusal := add_partition(client, producer, session_of(client, producer), COMPACTED, 0, 3):
        return {"error": refusal}
    until(lambda: transaction_of(client, producer).transaction_state == "CompleteAbort")
    ended = end_transaction(client, producer, commits, False, 3)
    resumed = init_producer(client, producer, True, TIMEOUT_MS, 4)
    init_producer(client, producer, False, TIMEOUT_MS, 5)
    return {"error": resumed.get("error"), "end": ended, "resumed": resumed}


@operation()
def compact(client):
    """Waits until only the newest committed record of each key is left."""
    if list_offset(client, COMPACTED, 0, LATEST, isolation=1).offset < list_offset(client, COMPACTED, 0, LATEST).offset:
        return {"error": "skipped"}
    eager = {"segment.ms": "1", "min.cleanable.dirty.ratio": "0.0"}
    set_configs(client, COMPACTED, eager)
    # Apache Kafka does not compact the active segment. A later record starts a new one.
    for key in (f"end {client.records_sent}", f"end {client.records_sent + 1}"):
        time.sleep(0.003)
        produce(client, COMPACTED, 0, [(key, 1, int(time.time() * 1000) - client.epoch_ms)], "none", None, -1, 12)
    client.records_sent += 2

    def is_compacted():
        keys = {key for _, key, _, _ in read_all(client, COMPACTED, 0, isolation=1)}
        return len(read_all(client, COMPACTED, 0)) == len(keys)

    observed = {"compacted": until(is_compacted), **read_compacted(client)}
    set_configs(client, COMPACTED, dict.fromkeys(eager))
    return observed
