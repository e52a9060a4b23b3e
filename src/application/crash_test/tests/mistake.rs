//! The ways in which the model of a service can differ from a correct one.

use chronik_model::NodeId;

use super::client::{Failure, Unanswered};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mistake {
    WritesNothing,
    /// The service skips the ids from the first number to the second.
    SkipsIds(u64, u64),
    CommitsOnFetch,
    IgnoresFailedWrites,
    /// It keeps a batch whose write has failed for the next flush, but commits it at once.
    CommitsBufferedBatch,
    /// The store has no unique key.
    InsertsAgain,
    /// It marks a record as seen, and writes it with a second request.
    MarksAsSeenFirst,
    /// Like `MarksAsSeenFirst`. Its first two instances send one more message before that, so the positions shift.
    MarksAsSeenAfterCheck,
    SelectsThenInserts,
    DropsBatchOnSigterm,
    /// Like `DropsBatchOnSigterm`, but its last poll flushes the batch if it returns nothing.
    DropsBatchUnlessIdle,
    IgnoresSigterm,
    DropsBatchOnRevoke,
    ReadsAbortedRecords,
    StartsAtLatestOffset,
    /// After a failure, it goes back only if its group has committed offsets.
    RewindsOnlyToCommits,
    ExitsAtBadRecord,
    /// It raises the balance even for a row that exists.
    AddsAgain,
    CommitsBeforeDeadLetter,
    /// After a failure the process lives on, and no longer polls.
    StopsPolling,
    /// It exits after a failure, and needs this many seconds for each start. That loses nothing.
    ExitsAndStartsSlowly(u64),
    /// Each start after the first takes an hour until it connects to Kafka. That loses nothing.
    RestartsSlowly,
    ReadsFirstPartition,
    EmptiesStoreAtStart,
    /// It raises the balance at each start, as a service does that inserts its products then.
    AddsAtStart,
    /// It skips a batch after this many failed attempts to write it, with a second between them.
    GivesUpAfter(u32),
    /// It skips a batch whose write has failed, commits only after a success, and exits after three skipped batches.
    SkipsUntilExit,
    /// It skips a batch whose write has failed, commits only after a success, and exits 20 s after the failure.
    SkipsUntilUnhealthy,
    /// After its first kill, it exits at each start for this many seconds, as if a lock were stale. That loses nothing.
    ExitsWhileLocked(u64),
    /// It flushes its batch only after a second without new records. That loses nothing.
    FlushesWhenIdle,
    /// After a refused commit, it goes on writing, but commits nothing.
    StopsCommitting,
    /// It takes a transaction for committed after this many failed attempts to end it, with a second between them.
    AssumesCommitAfter(u32),
    /// It does nothing while this node is down.
    WaitsForNode(NodeId),
    /// It goes on writing while this node is down, but commits nothing.
    CommitsOnlyWithNode(NodeId),
    /// It repeats a refused commit for ever, and does not poll meanwhile.
    RepeatsRefusedCommit,
    /// It discards all records once it has stood still for longer than `LEASE`, as if a lock had expired.
    BreaksAfterPause,
    /// It discards all records once a request has failed in this way. This stands for any mistake in a path for errors.
    BreaksAfter(Failure),
    /// It discards all records once a kill has hit at this point. This stands for any mistake in its recovery.
    BreaksIfKilledAt(Unanswered),
}
