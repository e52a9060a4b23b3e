//! What the checks can find, as data. `report` has the words. No list in a problem is empty.

use std::ops::Range;
use std::time::Duration;

use chronik_model::Refusal;
use chronik_supervisor::traffic::{
    CommittedOffset, FetchedRange, Partition, Resumption, SentBatch,
};

use super::amount::Totals;
use super::matching::Occurrence;
use crate::fault::RunFault;

pub(crate) enum RuleProblem<'a> {
    /// The first input is the one that shows the cause best.
    Lost(Vec<Occurrence<'a>>),
    /// A store has had the outputs of these inputs, and was first seen without one of them at this time.
    Vanished {
        inputs: Vec<Occurrence<'a>>,
        at: Duration,
    },
    /// The service runs, but no consumer of it has made progress for this long.
    Stopped {
        inputs: Vec<Occurrence<'a>>,
        time: Duration,
    },
    WrongAmount(Totals),
    Stuck {
        inputs: Vec<Occurrence<'a>>,
        time: Duration,
    },
    RebalanceLoop {
        inputs: Vec<Occurrence<'a>>,
        rebalances: usize,
    },
    Pending(Vec<Occurrence<'a>>),
    InOpenTransaction(Vec<Occurrence<'a>>),
    /// The first and the last output of each id.
    Repeated(Vec<[Occurrence<'a>; 2]>),
    /// A service with several inputs writes most ids more than once, so the rule can miss the loss of one such output.
    SeveralOutputs,
    WithoutInput(Vec<Occurrence<'a>>),
    OfAbortedInput(Vec<Occurrence<'a>>),
    /// Each pair has the order of its inputs.
    OutOfOrder(Vec<[Occurrence<'a>; 2]>),
    EarlyCommit {
        inputs: usize,
        first: Occurrence<'a>,
        /// A write that may have passed `first` to a later stage. `None` if any of the inputs has no such write; `first` is
        /// then that input.
        passed_on: Option<&'a SentBatch>,
    },
    Undecided(Doubt),
}

/// Why a rule proves nothing.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Doubt {
    NoInput,
    UnreadableInput,
    UnreadableOutput,
    RemovedRecords,
    /// See [`super::manual_changes`].
    ManualChange,
    /// The groups had passed an input without an output before the recording began.
    BeforeRecording,
    RepeatedIds,
    /// The input of another rule has the same ids, and the service writes the outputs of both to one place.
    SharedOutput,
    NoRepeatedKey,
    /// The store of an amount has a value that is no number.
    NoNumber,
}

pub(crate) enum ClientProblem<'a> {
    Unacked(Vec<BatchPart<'a>>),
    MayBeRetried(Vec<BatchPart<'a>>),
    InterruptedBeforeRetry(Vec<BatchPart<'a>>),
    UnackedOrRemoved(Vec<BatchPart<'a>>),
    LostAfterAck(Vec<BatchPart<'a>>),
    /// Acked and not stored, because another batch had the same sequence number.
    ReusedSequence(Vec<BatchPart<'a>>),
    TopicDeleted(Vec<BatchPart<'a>>),
    /// A fault may have lost these records even on a correct cluster, and a client has then deleted or emptied their topic.
    DeletedAfterFault(Vec<BatchPart<'a>>),
    /// A late request may have torn their transactions, and no log shows how those ended.
    TransactionsDeleted(Vec<BatchPart<'a>>),
    TopicGone(Vec<BatchPart<'a>>),
    CommittedWithoutRequest(Vec<BatchPart<'a>>),
    AbortedAfterCommit(Vec<BatchPart<'a>>),
    Duplicates(Vec<StoredTwice<'a>>),
    WeakAcks(i16),
    NoIdempotence,
    ConsumedAgain {
        records: u64,
        fetches: Vec<&'a FetchedRange>,
    },
    SkippedOffsets(Vec<Gap<'a>>),
    SkippedAfterManualChange(Vec<Gap<'a>>),
    /// After an error of OffsetFetch, a consumer began at the start or the end of a log, which it otherwise does not.
    IgnoredOffsetFetchError(Vec<&'a Resumption>),
    /// The same jump, where it may be a deliberate seek.
    JumpedAtResumption(Vec<&'a Resumption>),
    Stuck(Vec<Stall<'a>>),
    NotChecked {
        topic: &'a str,
    },
}

/// Some records of a batch.
#[derive(Clone, Copy)]
pub(crate) struct BatchPart<'a> {
    pub batch: &'a SentBatch,
    pub records: u64,
}

pub(crate) struct StoredTwice<'a> {
    pub part: BatchPart<'a>,
    pub offsets: [i64; 2],
}

/// Offsets that a commit has passed, and no member has fetched.
pub(crate) struct Gap<'a> {
    pub commit: &'a CommittedOffset,
    pub offsets: Range<i64>,
}

pub(crate) struct Stall<'a> {
    pub partition: &'a Partition,
    pub offset: i64,
    pub time: Duration,
}

#[derive(Clone, Copy)]
pub(crate) enum RunProblem<'a> {
    Refused(&'a Refusal),
    /// Another engine has closed the connection after a request with this API and version.
    RefusedRequest(&'a str),
    UnreadConnections(u64),
    RecordingFull(Duration),
    /// The deletion of this topic got no result, and the topic still exists.
    UnconfirmedDeletion(&'a str),
    /// The command of `run` has called `reset` after it had produced or consumed records.
    ResetByCommand,
    NoTraffic,
    NoHit(RunFault),
    /// The fault may have hit only requests that an ACL denies.
    DoubtfulHit(RunFault),
    CommandFailed {
        code: i32,
    },
    CommandInterrupted {
        code: i32,
    },
}

impl RuleProblem<'_> {
    /// False for a risk, for a doubt, and for inputs that only wait.
    pub(crate) fn breaks_the_rule(&self) -> bool {
        !matches!(
            self,
            Self::EarlyCommit { .. }
                | Self::Pending(_)
                | Self::InOpenTransaction(_)
                | Self::Undecided(_)
        )
    }
}

impl<'a> BatchPart<'a> {
    /// Creates a part that covers all records of `batch`.
    pub(crate) fn whole(batch: &'a SentBatch) -> Self {
        Self {
            batch,
            records: batch.records.into(),
        }
    }
}
