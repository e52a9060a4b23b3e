//! Each cause that a recording can show, with its fix. A cause states only what the steps show; the rest belongs to the fix.

use chronik_report::Mark;

use super::client_fixes::ClientChange::{
    self, AllAcks, AwaitSend, CommitAfterWrite, Idempotence, OffsetsInTransaction, ReadCommitted,
    RetryRecord, StartAtEarliest,
};
use crate::finding::FindingKind::{
    self, Duplicate, EarlyCommit, NoIdempotence, SkippedOffsets, Unacked, WeakAcks,
    WrongStartOffset,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Diagnosis {
    /// `None` if the recording shows no cause. `fix` then says what to check.
    pub cause: Option<&'static str>,
    pub fix: &'static str,
    /// The parts of the fix that each client library spells in its own way.
    pub changes: &'static [ClientChange],
    /// The kinds of warning that would only repeat this cause.
    pub restated_by: &'static [FindingKind],
    /// The mark for the commit that has passed a lost record.
    pub commit_mark: Option<Mark>,
}

impl Diagnosis {
    const fn new(cause: &'static str, fix: &'static str) -> Self {
        Self {
            cause: Some(cause),
            commit_mark: Some(Mark::Wrong),
            ..Self::unknown(fix)
        }
    }

    const fn unknown(check: &'static str) -> Self {
        Self {
            cause: None,
            fix: check,
            changes: &[],
            restated_by: &[],
            commit_mark: None,
        }
    }

    const fn with_changes(self, changes: &'static [ClientChange]) -> Self {
        Self { changes, ..self }
    }

    const fn with_early_commit(self) -> Self {
        Self {
            commit_mark: Some(Mark::TooEarly),
            ..self
        }
    }

    const fn with_correct_commit(self) -> Self {
        Self {
            commit_mark: None,
            ..self
        }
    }

    const fn restated_by(self, restated_by: &'static [FindingKind]) -> Self {
        Self {
            restated_by,
            ..self
        }
    }
}

const LOSS_WARNINGS: &[FindingKind] = &[EarlyCommit, Unacked];
const SKIP_WARNINGS: &[FindingKind] = &[SkippedOffsets, WrongStartOffset];

// An input has no output.

pub(super) const COMMITTED_FIRST: Diagnosis = Diagnosis::new(
    "The service committed the record's offset before its output was stored. Kafka does not deliver a committed record again.",
    "Write the output first, wait until that has succeeded, and only then commit.",
)
.with_early_commit()
.with_changes(&[CommitAfterWrite, AwaitSend])
.restated_by(LOSS_WARNINGS);

pub(super) const COMMITTED_BY_TIMER: Diagnosis = Diagnosis {
    cause: Some(
        "The service commits every few seconds, as auto commit does. One such commit covered the record before its output was stored.",
    ),
    fix: "If auto commit is on, switch it off. Commit a record only after its write has succeeded.",
    ..COMMITTED_FIRST
};

pub(super) const COMMITTED_ON_STOP: Diagnosis = Diagnosis::new(
    "The service stopped on SIGTERM with the record's offset committed, but its output was not stored yet.",
    "On SIGTERM, write all buffered outputs, and wait for their results. Make the last commit after that.",
)
.with_early_commit()
.restated_by(LOSS_WARNINGS);

pub(super) const COMMITTED_ON_REVOKE: Diagnosis = Diagnosis::new(
    "In a rebalance, the service gave up the partition with the record's offset committed, but its output was not stored yet.",
    "When partitions are revoked, write the buffered outputs of their records, and commit after that.",
)
.with_early_commit()
.restated_by(LOSS_WARNINGS);

pub(super) const COMMITTED_AFTER_FAILED_SEND: Diagnosis = Diagnosis::new(
    "A send to Kafka failed, and the service committed the record's offset anyway. Kafka does not deliver a committed record again.",
    "Check the result of each send. If it has failed, repeat it or exit, and do not commit that record or a later one.",
)
.with_changes(&[AwaitSend])
.restated_by(LOSS_WARNINGS);

pub(super) const COMMITTED_AFTER_FAILED_WRITE: Diagnosis = Diagnosis::new(
    "A request to the dependency failed, and the service committed the record's offset anyway. Kafka does not deliver a committed record again.",
    "If a write fails, repeat it until it succeeds, or exit. Do not commit that record or a later one.",
)
.with_changes(&[RetryRecord])
.restated_by(LOSS_WARNINGS);

pub(super) const COMMITTED_DURING_OUTAGE: Diagnosis = Diagnosis {
    cause: Some(
        "While a broker was unavailable, the service committed the record's offset, although Kafka had not acknowledged its output.",
    ),
    ..COMMITTED_AFTER_FAILED_SEND
};

pub(super) const GAVE_UP_ON_WRITE: Diagnosis = Diagnosis {
    cause: Some(
        "The service tried the record several times, and a request to the dependency failed each time. It then gave up, and committed the record's offset.",
    ),
    fix: "Keep trying for as long as the error may be transient. Before you give up on a record, write it to a dead-letter topic.",
    ..COMMITTED_AFTER_FAILED_WRITE
};

pub(super) const WENT_ON_AFTER_FAILURE: Diagnosis = Diagnosis::new(
    "Writes failed while the service had the record. The service went on with later records, and has not written this one.",
    "Check the result of each write. If it has failed, repeat it until it succeeds, and only then take the next record.",
);

pub(super) const WRITTEN_ELSEWHERE: Diagnosis = Diagnosis::unknown(
    "Before its commit, the service wrote to a topic that the rule does not name. If that topic has its dead letters, add it to the rule.",
);

pub(super) const PASSED_ON: Diagnosis = Diagnosis::unknown(
    "Before its commit, the service wrote to a topic that it also consumes, so the record may have gone on through that topic. If the outputs are made from that topic, check each stage with its own rule, such as `in -> middle` and `middle -> out`. If they are not, does the service commit before its output is stored?",
);

pub(super) const COMMITTED_WHILE_CUT_OFF: Diagnosis = Diagnosis {
    cause: Some(
        "The service committed the record's offset while it could not reach the dependency. Kafka does not deliver a committed record again.",
    ),
    ..COMMITTED_AFTER_FAILED_WRITE
};

pub(super) const COMMITTED_AFTER_ABORT: Diagnosis = Diagnosis::new(
    "A transaction did not commit, and the service went on with later records. Their commit also covered this record.",
    "After a transaction has failed, seek each partition back to its committed offset, or exit.",
)
.restated_by(LOSS_WARNINGS);

pub(super) const SKIPPED_ON_REDELIVERY: Diagnosis = Diagnosis::new(
    "The first attempt did not finish. Kafka delivered the record again, but this time the service committed it without writing its output.",
    "If the service skips records that it has marked as seen, write the mark and the output in one transaction, or write the mark last. If it drops this record on purpose, change the rule or the sample.",
);

pub(super) const SKIPPED_WITH_BAD_RECORD: Diagnosis = Diagnosis::new(
    "The record came after a bad one, and the service committed it without writing its output.",
    "Handle the error of each record by itself, and skip only the bad record, not the rest of its batch.",
);

pub(super) const SENT_WITHOUT_ACKS: Diagnosis = Diagnosis::new(
    "The producer uses acks=0, so it does not learn whether Kafka has stored a write.",
    "Let the producer wait for all replicas, and check the result of each send before you commit.",
)
.with_correct_commit()
.with_changes(&[AllAcks])
.restated_by(&[WeakAcks, EarlyCommit, Unacked]);

pub(super) const STARTED_AT_END: Diagnosis = Diagnosis::new(
    "The group had no committed offset for this partition, and the consumer began past the record.",
    "Let a consumer without a committed offset begin at the earliest record.",
)
.with_changes(&[StartAtEarliest])
.restated_by(SKIP_WARNINGS);

pub(super) const STARTED_WITHOUT_GROUP: Diagnosis = Diagnosis::new(
    "The consumer has no group, so Kafka keeps no offset for it. It began past the record.",
    "Give the consumer a group id, let it begin at the earliest record, and commit each record after its write.",
)
.with_changes(&[StartAtEarliest, CommitAfterWrite, AwaitSend])
.restated_by(SKIP_WARNINGS);

pub(super) const CHANGED_GROUP: Diagnosis = Diagnosis::new(
    "The service has changed its consumer group, so it did not resume at the offset that it had committed.",
    "Use the same group id at each start.",
)
.restated_by(SKIP_WARNINGS);

pub(super) const IGNORED_COMMITTED_OFFSET: Diagnosis = Diagnosis::new(
    "The consumer did not resume at the committed offset of its group.",
    "Resume at exactly the committed offset: it is already that of the next record. Check each call of seek and assign.",
)
.restated_by(SKIP_WARNINGS);

pub(super) const RESET_AFTER_ERROR: Diagnosis = Diagnosis::new(
    "The request for the committed offsets failed, and the client went on as if the group had none.",
    "The client must repeat that request. Upgrade its library, or make it fail instead of resetting its offset.",
)
.restated_by(SKIP_WARNINGS);

pub(super) const COMMITTED_BEYOND_FETCH: Diagnosis = Diagnosis::new(
    "The service committed an offset beyond the records that it had fetched.",
    "Commit the offset of the last processed record plus one. Many libraries add that one by themselves.",
)
.restated_by(SKIP_WARNINGS);

pub(super) const NOT_SENT_AGAIN: Diagnosis = Diagnosis::new(
    "A fault interrupted the writes to Kafka, and the service has not sent this record afterwards.",
    "Keep each record in a store, such as an outbox table, and mark it as sent only after Kafka has acknowledged it. Repeat a send that has failed.",
)
.restated_by(LOSS_WARNINGS);

pub(super) const REUSED_SEQUENCE: Diagnosis = Diagnosis::new(
    "The client gave new records the sequence number of an earlier batch, so Kafka dropped them as a retry.",
    "Wait for the result of each send before you start the next.",
);

pub(super) const UNEXPLAINED_LOSS: Diagnosis = Diagnosis::unknown(
    "Does the service drop this record on purpose, or write it to a place that the rule does not name? Its log may say why.",
);

pub(super) const UNEXPLAINED_LOSS_IN_OUTAGE: Diagnosis = Diagnosis::unknown(
    "A broker was unavailable before the commit. If the rule's command reads a topic, does the service check the result of each send to it?",
);

pub(super) const UNEXPLAINED_SKIP: Diagnosis =
    Diagnosis::unknown("Check `auto.offset.reset`, and the calls of seek and commit.");

pub(super) const NO_OUTPUT_AT_ALL: Diagnosis =
    Diagnosis::unknown("No input has an output. Are the topics and the fields of the rule right?");

pub(super) const VANISHED: Diagnosis = Diagnosis::unknown(
    "Does the service empty its store when it starts, or does the store keep records only for a while?",
);

// An input has too many outputs, or a wrong one.

pub(super) const REDELIVERED_TO_STORE: Diagnosis = Diagnosis::new(
    "Kafka delivered the record again, because its offset was not committed yet, and the service stored its output a second time.",
    "Make the write idempotent: store the record's id under a unique key, and do nothing if that id is already there.",
);

pub(super) const WRITTEN_BY_TWO_INSTANCES: Diagnosis = Diagnosis::new(
    "One instance was paused while it processed the record, and another one took over. Both then stored the output.",
    "A check before the write cannot prevent this. Put a unique constraint on the record's id, and ignore the conflict.",
);

pub(super) const WRITE_REPEATED: Diagnosis = Diagnosis {
    cause: Some(
        "The dependency executed a request, but its response was lost, and the output was stored a second time.",
    ),
    ..REDELIVERED_TO_STORE
};

pub(super) const INPUT_REPEATED: Diagnosis = Diagnosis {
    cause: Some(
        "The input topic has the record twice, and the service wrote an output for each copy.",
    ),
    ..REDELIVERED_TO_STORE
};

pub(super) const REDELIVERED_TO_TOPIC: Diagnosis = Diagnosis::new(
    "The service wrote the output, but had not committed the input. Kafka delivered the record again, and the service repeated the output.",
    "Write the outputs and commit the offsets in one Kafka transaction. If duplicates are acceptable, write `->` instead of `=>` in the rule.",
)
.with_changes(&[OffsetsInTransaction]);

pub(super) const OFFSETS_OUTSIDE_TRANSACTION: Diagnosis = Diagnosis::new(
    "The service commits its offsets outside its transactions. The output was committed and the offset was not, so Kafka delivered the record again.",
    "Commit the offsets within the transaction that writes the outputs.",
)
.with_changes(&[OffsetsInTransaction]);

pub(super) const REPEATED_COMMITTED_TRANSACTION: Diagnosis = Diagnosis::new(
    "The service got no successful response to the commit of a transaction, and processed its records again. But Kafka had committed that transaction.",
    "Do not treat a failed commit as an abort. Repeat the commit, or exit. After an abort, seek to the offsets that the group has committed.",
);

pub(super) const RETRIED_WITHOUT_IDEMPOTENCE: Diagnosis = Diagnosis::new(
    "Kafka stored a batch, but the producer got no acknowledgment and sent it again. Without idempotence, Kafka stores both.",
    "Make the producer idempotent.",
)
.with_changes(&[Idempotence])
.restated_by(&[Duplicate, NoIdempotence]);

pub(super) const SENT_AGAIN_BY_SERVICE: Diagnosis = Diagnosis::new(
    "Kafka stored a batch, but the service got no acknowledgment and sent the record again. Idempotence covers only the retries of the client library.",
    "Let the client library retry, and use a transaction for anything that the service repeats. If duplicates are acceptable, write `->` instead of `=>` in the rule.",
)
.restated_by(&[Duplicate]);

pub(super) const PUBLISHED_TWICE: Diagnosis = Diagnosis::unknown(
    "A publisher repeats a row after a crash or a timeout, so its rule is usually `->`. If two instances have sent the same row, lock the rows, for example with `SELECT ... FOR UPDATE SKIP LOCKED`.",
);

pub(super) const UNEXPLAINED_DUPLICATE: Diagnosis = Diagnosis::unknown(
    "Does the service write several outputs for one input on purpose? Then write `->` instead of `=>` in the rule.",
);

pub(super) const READ_ABORTED: Diagnosis = Diagnosis::new(
    "The input belongs to an aborted transaction, and the consumer reads with the isolation level read_uncommitted.",
    "Let the consumer read only committed records.",
)
.with_changes(&[ReadCommitted]);

pub(super) const LIBRARY_RETURNED_ABORTED: Diagnosis = Diagnosis::new(
    "The input belongs to an aborted transaction. The consumer asks for read_committed, but its library has not dropped the record.",
    "Upgrade the client library, or use one that supports transactions.",
);

pub(super) const OUTPUT_WITHOUT_INPUT: Diagnosis = Diagnosis::unknown(
    "Does another program write there, or does the service change the id? `=>` allows only the ids of inputs.",
);

pub(super) const RETRY_OVERTAKEN: Diagnosis = Diagnosis::new(
    "A batch failed, and a later one was stored before its retry. Without idempotence, Kafka cannot keep their order.",
    "Make the producer idempotent, or let it have only one request in flight.",
)
.with_changes(&[Idempotence])
.restated_by(&[NoIdempotence]);

pub(super) const DIFFERENT_PARTITIONS: Diagnosis = Diagnosis::new(
    "The outputs of one key went to different partitions, and Kafka keeps the order only within a partition.",
    "Give each output the key of its input.",
);

pub(super) const UNEXPLAINED_ORDER: Diagnosis = Diagnosis::unknown(
    "Does the service process the records of one key in parallel, or go on with later ones while it retries a record?",
);

pub(super) const COUNTED_AGAIN: Diagnosis = Diagnosis::new(
    "A record was processed again after a fault, and the amount has changed by more than the rule expects.",
    "Store the id of each record under a unique key. Change the amount only in the transaction that first stores that id.",
);

pub(super) const UNCOUNTED: Diagnosis = Diagnosis::unknown(
    "Does the service commit a record before it has changed the amount, or go on after that write has failed?",
);

pub(super) const UNEXPLAINED_AMOUNT: Diagnosis = Diagnosis::unknown(
    "Are the store and the sign of the rule right? This rule sums a column; write `=>` if you expect one row for each record.",
);

// A consumer makes no progress.

pub(super) const PARTITION_NOT_READ: Diagnosis = Diagnosis::new(
    "The service has never fetched this partition.",
    "Subscribe to the topic as a member of a group, instead of reading one partition.",
);

pub(super) const EXITS_AT_RECORD: Diagnosis = Diagnosis::new(
    "Each instance fetches the record, and exits without committing it. So the next instance begins at the same record.",
    "Fix the error that makes the service exit. If the service cannot process a record, write the record to a dead-letter topic, and go on.",
);

pub(super) const RETRIES_FOREVER: Diagnosis = Diagnosis::new(
    "The service fetches the same record again and again, and never commits it. The later records wait.",
    "If a retry cannot repair a record, write the record to a dead-letter topic, commit it, and go on.",
);

pub(super) const REBALANCES_FOREVER: Diagnosis = Diagnosis::new(
    "The consumer keeps joining its group again before it has committed, and so repeats the same records.",
    "If a batch takes longer than `max.poll.interval.ms`, raise that setting or poll fewer records. Otherwise, check whether an error restarts the consumer.",
);

pub(super) const STOPPED_AT_GAP: Diagnosis = Diagnosis::new(
    "The consumer has stopped at a gap in the offsets. An aborted record or the marker of a transaction takes an offset, but the service never gets it.",
    "Do not expect consecutive offsets. Count and track the records that the consumer returns.",
);

pub(super) const STOPPED_AFTER_ERROR: Diagnosis = Diagnosis::new(
    "A request of the service failed. Since then, the service has neither gone on nor exited.",
    "After an error, go on polling, or exit so that the service is restarted. If the service only waits for a timer, raise --timeout or --settle.",
);

pub(super) const WAITS_FOR_BROKER: Diagnosis = Diagnosis::new(
    "A broker is down. The service has not gone on with the other brokers.",
    "Give the client several bootstrap servers, and a timeout for each request. Upgrade its library if it does not look for the new leader.",
);

pub(super) const UNEXPLAINED_STALL: Diagnosis = Diagnosis::unknown(
    "Has the service left its poll loop, or does it wait for a full batch or a lock? If it only waits for a timer, raise --timeout or --settle.",
);

// The cluster has not kept a batch.

pub(super) const SEND_ABANDONED: Diagnosis = Diagnosis::new(
    "A send failed, and the client has not sent these records again.",
    "Check the result of each send, repeat one that has failed, and flush before the exit.",
);

pub(super) const ACKED_BY_LEADER_ONLY: Diagnosis = Diagnosis::new(
    "The producer uses acks=1, so the leader acknowledged the batch before another replica had it.",
    "Let the producer wait for all replicas.",
)
.with_changes(&[AllAcks])
.restated_by(&[WeakAcks]);

pub(super) const LOST_BY_CLUSTER: Diagnosis = Diagnosis::unknown(
    "Check the replication factor, `min.insync.replicas` and `unclean.leader.election.enable`.",
);

pub(super) const LATE_END_TXN: Diagnosis = Diagnosis::new(
    "An EndTxn request arrived after its own retry, and ended the producer's next transaction (KAFKA-17754).",
    "Use a client and brokers that have KIP-890, such as Apache Kafka 4.0 and its Java client.",
);

pub(super) const UNEXPLAINED_TORN_TRANSACTION: Diagnosis = Diagnosis::unknown(
    "Do the client and the brokers have KIP-890? Without it, a late EndTxn request can end the next transaction (KAFKA-17754).",
);
