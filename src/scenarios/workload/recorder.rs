//! Records the events of all clients, faults and observers of a scenario in one history.
//!
//! The recorder also has the scenario's clock and the counters of the progress display. If an event
//! cannot be recorded, because of a bug or a full disk, [`Recorder::finish`] returns the first
//! error.

use std::io::Write;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use chronik_platform::host::{HashMap, HashSet};
use tokio::time::Instant;

use super::route::RETRY_PAUSE;
use crate::history::{
    ClientId, Event, EventError, Expectation, FaultNumber, Header, History, LoadReduction, Micros,
    Milestone, ProduceAttempt, Recording, RecordingError, TopicPartition,
};
use crate::metrics::OVERLAPPED;

/// Output for the lines of a history.
pub type HistorySink = Box<dyn Write + Send>;

/// Records events in a history, which all clones of the recorder share.
#[derive(Clone)]
pub struct Recorder(Arc<SharedRecorder>);

struct SharedRecorder {
    began: Instant,
    state: Mutex<RecorderState>,
    acked: AtomicU64,
    clients: AtomicU32,
    lanes: AtomicU32,
    faults: AtomicU32,
}

struct RecorderState {
    recording: Option<Recording<HistorySink>>,
    failure: Option<RecordingError>,
    step: String,
    /// The beginnings of the steps that the progress display has not taken yet.
    new_steps: Vec<ProgressSnapshot>,
    /// What the current delays of the machine add to the timeouts of clients.
    slowdown: Duration,
    /// What a slower engine, or the distance to the cluster, adds to them.
    extra_timeout: Duration,
    producer_ids: HashSet<i64>,
    processes: HashMap<u32, ProcessRole>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgressSnapshot {
    pub step: String,
    /// Time since the start of the scenario.
    pub elapsed: Duration,
    pub acked: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessRole {
    Node,
    /// The clients or the supervisor.
    Harness,
}

impl Recorder {
    /// Begins a history and starts its clock. Fails if the header cannot be written.
    pub fn begin(sink: HistorySink, header: Header) -> std::io::Result<Self> {
        let state = RecorderState {
            recording: Some(Recording::new(sink, header)?),
            failure: None,
            step: String::from("starting"),
            new_steps: Vec::new(),
            slowdown: Duration::ZERO,
            extra_timeout: Duration::ZERO,
            producer_ids: HashSet::default(),
            processes: HashMap::from_iter([(std::process::id(), ProcessRole::Harness)]),
        };
        Ok(Self(Arc::new(SharedRecorder {
            began: Instant::now(),
            state: Mutex::new(state),
            acked: AtomicU64::new(0),
            clients: AtomicU32::new(0),
            lanes: AtomicU32::new(0),
            faults: AtomicU32::new(0),
        })))
    }

    /// Time since the start of the scenario.
    pub fn now(&self) -> Micros {
        Micros::of(self.0.began.elapsed())
    }

    /// Converts `moment` to microseconds since the start of the scenario. An earlier moment becomes 0.
    pub(crate) fn scenario_time(&self, moment: Instant) -> Micros {
        Micros::of(moment.saturating_duration_since(self.0.began))
    }

    /// Extends `base_timeout` to allow for a slow or remote cluster and for an overloaded local machine. Otherwise
    /// clients would time out on responses that are merely slow.
    pub(crate) fn extend_timeout(&self, base_timeout: Duration) -> Duration {
        let state = self.state();
        base_timeout + state.extra_timeout + state.slowdown
    }

    /// The present load.
    pub fn load(&self) -> LoadReduction {
        self.with_history(|history| history.load_at(Micros::MAX))
    }

    /// What a client adds to the time between two of its requests; zero while the cluster carries the full load.
    pub(crate) fn load_pause(&self) -> Duration {
        self.load().pause.duration()
    }

    /// Waits for [`Self::load_pause`].
    pub(crate) async fn pause_for_load(&self) {
        let pause = self.load_pause();
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    /// The time between a failure and the next attempt. It stays short, because it is part of each gap.
    pub fn retry_pause(&self) -> Duration {
        RETRY_PAUSE + self.load_pause() / 4
    }

    /// Adds a process to those whose waits are measured.
    pub(crate) fn add_process(&self, pid: u32, role: ProcessRole) {
        self.state().processes.insert(pid, role);
    }

    /// This process, the supervisor, and the present and former processes of the nodes.
    pub fn processes(&self) -> HashMap<u32, ProcessRole> {
        self.state().processes.clone()
    }

    /// Records a failed check in the run's history. `expectation` is the condition that the scenario expected, and
    /// `reason` explains how it was violated.
    pub(crate) fn record_failed_check(&self, expectation: &str, reason: String) {
        self.record(Expectation::broken(self.now(), expectation, reason).into());
    }

    /// Adds an event to the history if an admin operation overlapped an injected fault, so that the metrics can count
    /// such operations. Call this when the operation finishes. `started_at` is its start time, from [`Self::now`].
    pub(crate) fn record_operation(&self, started_at: Micros) {
        let at = self.now();
        if self.with_history(|history| {
            history
                .faults
                .iter()
                .any(|fault| fault.overlaps(started_at, at))
        }) {
            let what = OVERLAPPED.to_owned();
            self.record(Event::Milestone(Milestone {
                at,
                what,
                node: None,
            }));
        }
    }

    /// Records a producer id that a broker has assigned. Returns false if the same id was assigned before.
    pub(crate) fn record_producer_id(&self, id: i64) -> bool {
        self.state().producer_ids.insert(id)
    }

    /// Converts a response's `throttle_time_ms` into the time that the client must pause (KIP-219). Returns `None` if
    /// the client is not throttled.
    ///
    /// Also records a scenario failure if the pause is longer than the scenario allows a consumer to stall.
    pub(crate) fn throttle_pause(&self, throttle_time_ms: i32) -> Option<Duration> {
        let millis = u64::try_from(throttle_time_ms)
            .ok()
            .filter(|millis| *millis > 0)?;
        let pause = Duration::from_millis(millis);
        let limits = self.with_history(|history| history.header.limits);
        if pause > limits.consumers.duration() {
            let why = format!("a response has a throttle time of {millis} ms");
            self.record_failed_check(
                "no client is throttled for longer than the limit of a gap",
                why,
            );
        }
        Some(pause)
    }

    /// Sets the extra time that [`Self::extend_timeout`] adds to each client timeout. Use it to allow for a slow cluster or
    /// high network latency.
    pub(crate) fn set_extra_timeout(&self, extra_timeout: Duration) {
        self.state().extra_timeout = extra_timeout;
    }

    /// Sets the extra time that [`Self::extend_timeout`] adds to each client timeout, to compensate for a slow test machine.
    pub(crate) fn set_slowdown(&self, slowdown: Duration) {
        self.state().slowdown = slowdown;
    }

    /// Appends an event to the scenario's history. Does nothing once the recording has finished. If the event cannot be
    /// recorded, [`Self::finish`] returns the error later.
    pub fn record(&self, event: Event) {
        if let Event::Produce(attempt) = &event
            && attempt.is_acked()
        {
            let acked = u64::from(attempt.values.1);
            self.0.acked.fetch_add(acked, Ordering::Relaxed);
        }
        let mut state = self.state();
        let Some(recording) = &mut state.recording else {
            return;
        };
        let recorded = match recording.record(event) {
            // Offsets and partitions come from responses, so a broker has sent an impossible one.
            Err(RecordingError::Event(
                error @ (EventError::Offset { .. } | EventError::NoPartition(..)),
            )) => {
                let what = "brokers return valid offsets and partitions";
                recording.record(Expectation::broken(self.now(), what, error.to_string()).into())
            }
            recorded => recorded,
        };
        if let Err(error) = recorded {
            state.failure.get_or_insert(error);
        }
    }

    /// Calls `read` with the events recorded so far and returns its result. Returns `T::default()` once recording has
    /// ended.
    pub fn with_history<T: Default>(&self, read: impl FnOnce(&History) -> T) -> T {
        let state = self.state();
        let recording = state.recording.as_ref();
        recording.map_or_else(T::default, |recording| read(recording.history()))
    }

    /// The offset after the last acked record of a partition, or 0 if there is none.
    pub(crate) fn acked_end(&self, partition: TopicPartition) -> i64 {
        self.with_history(|history| {
            let last = history
                .attempts
                .iter()
                .filter(|attempt| attempt.partition == partition)
                .filter_map(ProduceAttempt::last_offset)
                .max();
            last.map_or(0, |last| last + 1)
        })
    }

    /// The number of records acked so far.
    pub fn acked_count(&self) -> u64 {
        self.0.acked.load(Ordering::Relaxed)
    }

    /// Sets the current step for the progress display.
    pub(crate) fn set_step(&self, step: impl Into<String>) {
        self.state().step = step.into();
        let beginning = self.progress_snapshot();
        self.state().new_steps.push(beginning);
    }

    /// The progress at the beginning of each step since the last call, so that a log misses no short step.
    pub fn take_new_steps(&self) -> Vec<ProgressSnapshot> {
        std::mem::take(&mut self.state().new_steps)
    }

    /// The current step, the elapsed time and the number of acked records, for the progress display.
    pub fn progress_snapshot(&self) -> ProgressSnapshot {
        ProgressSnapshot {
            step: self.state().step.clone(),
            elapsed: self.0.began.elapsed(),
            acked: self.acked_count(),
        }
    }

    /// Allocates a client id that is unique in this run.
    pub(crate) fn next_client(&self) -> ClientId {
        ClientId(self.0.clients.fetch_add(1, Ordering::Relaxed))
    }

    /// Allocates a unique lane number. A lane is the sequence of test records that one producer sends to one partition.
    pub(crate) fn next_lane(&self) -> u32 {
        self.0.lanes.fetch_add(1, Ordering::Relaxed)
    }

    /// Allocates a fault number that is unique in this run.
    pub(crate) fn next_fault(&self) -> FaultNumber {
        FaultNumber(self.0.faults.fetch_add(1, Ordering::Relaxed))
    }

    /// Closes the history and returns it; later events are dropped. Fails if an event could not be recorded,
    /// or the history is already closed.
    pub fn finish(&self) -> Result<History, RecordingError> {
        let (recording, failure) = {
            let mut state = self.state();
            (state.recording.take(), state.failure.take())
        };
        match (recording, failure) {
            (_, Some(failure)) => Err(failure),
            (Some(recording), None) => recording.finish(),
            (None, None) => Err(std::io::Error::other("the history is closed already").into()),
        }
    }

    fn state(&self) -> MutexGuard<'_, RecorderState> {
        // Continue even if another thread panicked while it held the lock. Each line of the history
        // is still complete, and the checker reports missing events.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request that is recorded when this is dropped. So the history also has the requests of clients
/// that are aborted before the response.
#[derive(Debug)]
pub(super) struct PendingEntry<E: Clone + Into<Event>> {
    recorder: Recorder,
    pub entry: E,
}

impl<E: Clone + Into<Event>> PendingEntry<E> {
    /// Creates a guard that adds `entry` to the history when dropped. This records a request even if its client is
    /// aborted before the response arrives.
    pub(super) fn new(recorder: &Recorder, entry: E) -> Self {
        Self {
            recorder: recorder.clone(),
            entry,
        }
    }
}

impl<E: Clone + Into<Event>> Drop for PendingEntry<E> {
    fn drop(&mut self) {
        self.recorder.record(self.entry.clone().into());
    }
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::tests::history_builder::{HistoryBuilder, read};
    use crate::history::{ExpectationResult, GapLimits};

    #[test]
    fn an_offset_of_i64_max_from_a_broker_is_recorded_as_a_failure_in_the_history() {
        let history = HistoryBuilder::new().cut();
        let recorder = Recorder::begin(Box::new(std::io::sink()), history.header).unwrap();
        recorder.record(Event::Topic(history.topics[0].clone()));
        recorder.record(Event::Read(read(0, 10, i64::MAX, &[])));
        let found = recorder.with_history(|history| history.expectations.clone());
        assert!(matches!(found[0].found, ExpectationResult::Broken { .. }));
    }

    #[test]
    fn the_recorder_detects_reused_producer_ids_and_excessive_throttle_times() {
        let mut header = HistoryBuilder::new().cut().header;
        let limit = Micros::of(Duration::from_secs(2));
        header.limits = GapLimits {
            producers: limit,
            consumers: limit,
        };
        let recorder = Recorder::begin(Box::new(std::io::sink()), header).unwrap();
        assert_eq!(
            [7, 8, 7].map(|id| recorder.record_producer_id(id)),
            [true, true, false]
        );
        let broken = || recorder.with_history(|history| history.expectations.len());
        assert_eq!(recorder.throttle_pause(0), None);
        assert_eq!(
            (recorder.throttle_pause(2_000), broken()),
            (Some(limit.duration()), 0)
        );
        recorder.throttle_pause(2_001);
        assert_eq!(broken(), 1);
    }
}
