//! Collects the [`Traffic`] of all connections, in limited memory.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use chronik_model::{NodeId, Refusal, defaults};

use super::deleted_topics::{DeletionResult, TopicCopy};
use super::denials::DenialTracker;
use super::resumptions::{GroupOffset, ResumptionTracker};
use crate::FaultApi;
use crate::api::traffic::{
    Activity, Client, CommittedOffset, FaultPeriod, FetchedRange, Incident, IncidentKind,
    ManualChange, Partition, Traffic, TransactionEnd,
};
use crate::api::{Fault, FaultId};

/// Room for about a million batches, fetches and commits.
const MAX_BYTES: usize = 192 << 20;
/// The size of an event with the name of its topic, roughly.
const EVENT_BYTES: usize = 192;

#[derive(Debug, Clone)]
pub(crate) struct SharedRecorder(Arc<Mutex<TrafficRecorder>>);

#[derive(Debug)]
pub(crate) struct TrafficRecorder {
    started: Instant,
    traffic: Traffic,
    pub activity: Activity,
    /// By client and partition: the end of the records that it has fetched.
    fetched: HashMap<(usize, Partition), i64>,
    /// By group and partition: the last committed offset.
    committed: HashMap<(Arc<str>, Partition), i64>,
    client_numbers: HashMap<String, usize>,
    /// By topic: the time of its last deletion.
    deleted_at: HashMap<String, Duration>,
    /// By topic, until its deletion has succeeded.
    pub(super) topic_copies: HashMap<String, TopicCopy>,
    pub(super) copied_bytes: usize,
    pub(super) denials: DenialTracker,
    pub(super) resumptions: ResumptionTracker,
    bytes: usize,
}

impl SharedRecorder {
    /// Starts an empty recording of Kafka client traffic, which the relays share. Its timestamps count from this call.
    pub(crate) fn new() -> Self {
        // The start is a whole millisecond, so that another process can convert its times exactly.
        let unix_time = UNIX_EPOCH.elapsed().unwrap_or_default();
        let fraction = Duration::from_nanos((unix_time.subsec_nanos() % 1_000_000).into());
        let now = Instant::now();
        Self(Arc::new(Mutex::new(TrafficRecorder {
            started: now.checked_sub(fraction).unwrap_or(now),
            traffic: Traffic {
                started_ms: unix_time.as_millis() as i64,
                ..Traffic::default()
            },
            activity: Activity::default(),
            client_numbers: HashMap::new(),
            deleted_at: HashMap::new(),
            fetched: HashMap::new(),
            committed: HashMap::new(),
            topic_copies: HashMap::new(),
            copied_bytes: 0,
            denials: DenialTracker::default(),
            resumptions: ResumptionTracker::default(),
            bytes: 0,
        })))
    }

    /// Creates a disabled recorder, which stores no client traffic.
    pub(crate) fn disabled() -> Self {
        let recorder = Self::new();
        recorder.lock().bytes = MAX_BYTES;
        recorder
    }

    /// Locks the recorder of Kafka client traffic, so that the caller can read the recording or add to it.
    pub(crate) fn lock(&self) -> MutexGuard<'_, TrafficRecorder> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TrafficRecorder {
    /// The time since the recording started.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Discards the traffic recorded so far. Keeps the list of clients, because open connections still refer to it.
    ///
    /// Does not restart a recording that has stopped at its size limit, because clients that connected since then may
    /// be missing from the list.
    pub(crate) fn clear(&mut self) {
        let mut old = std::mem::take(&mut self.traffic);
        for client in &mut old.clients {
            client.groups.clear();
        }
        self.bytes = old
            .full_at
            .map_or(old.clients.len() * EVENT_BYTES, |_| self.bytes);
        self.traffic = Traffic {
            started_ms: old.started_ms,
            open_connections: old.open_connections,
            unread_connections: old.unread_connections,
            resets: old.resets + 1,
            has_discarded_records: old.has_discarded_records
                || !old.batches.is_empty()
                || old.fetches.iter().any(|fetch| fetch.records > 0),
            full_at: old.full_at,
            clients: old.clients,
            ..Traffic::default()
        };
        self.topic_copies.clear();
        self.copied_bytes = 0;
        self.denials = DenialTracker::default();
        self.resumptions = ResumptionTracker::default();
        self.fetched.clear();
        self.committed.clear();
    }

    /// Returns whether the change is new.
    pub(super) fn record_manual_change(&mut self, change: ManualChange) -> bool {
        self.bytes < MAX_BYTES && self.traffic.manual_changes.insert(change)
    }

    /// Adds a request that a node has refused, unless the recording has the same refusal already.
    pub(crate) fn record_refusal(&mut self, refusal: &Refusal) {
        let known = &mut self.traffic.refusals;
        let alike = known
            .iter()
            .filter(|other| other.is_error() == refusal.is_error());
        if alike.count() < defaults::MAX_SHOWN_REFUSALS && !known.contains(refusal) {
            known.push(refusal.clone());
        }
    }

    /// Returns a copy of the client traffic recorded so far, stamped with the current time.
    pub(crate) fn snapshot(&self) -> Traffic {
        Traffic {
            now: self.now(),
            unconfirmed_faults: self.denials.unconfirmed_faults(),
            ..self.traffic.clone()
        }
    }

    /// Returns a summary of the Kafka client traffic so far, such as the numbers of records, commits and connections.
    pub(crate) fn activity(&self) -> Activity {
        Activity {
            open_connections: self.traffic.open_connections,
            late_deliveries: self.traffic.late_deliveries,
            resets: self.traffic.resets,
            manual_changes: self.traffic.manual_changes.clone(),
            ..self.activity.clone()
        }
    }

    /// Calls `add_event` to store one event in the traffic recording. If the event would exceed the recording's size
    /// limit, marks the recording as full instead. The event's size is estimated as `EVENT_BYTES + extra_bytes`.
    pub(crate) fn record(&mut self, extra_bytes: usize, add_event: impl FnOnce(&mut Traffic)) {
        self.bytes = self.bytes.saturating_add(EVENT_BYTES + extra_bytes);
        if self.bytes <= MAX_BYTES {
            add_event(&mut self.traffic);
        } else if self.traffic.full_at.is_none() {
            self.traffic.full_at = Some(self.now());
        }
    }

    /// Records a new connection from a Kafka client. Returns the client's index in the list of recorded clients, and
    /// the connection's number. Connections are numbered from 1, across all clients.
    pub(crate) fn record_connection(&mut self, client_id: &str) -> (usize, u64) {
        self.activity.connections += 1;
        self.traffic.open_connections += 1;
        let known = self.client_numbers.get(client_id).copied();
        let number = known.unwrap_or(self.traffic.clients.len());
        if known.is_none() {
            let client = Client {
                id: client_id.to_owned(),
                ..Client::default()
            };
            self.record(2 * client_id.len(), |traffic| traffic.clients.push(client));
            if self.traffic.full_at.is_none() {
                self.client_numbers.insert(client_id.to_owned(), number);
            }
        }
        (number, self.activity.connections)
    }

    /// Decrements the count of open connections.
    pub(crate) fn disconnect(&mut self) {
        self.traffic.open_connections -= 1;
    }

    /// Returns the recorded data of a Kafka client. `number` is the client's index, as returned by [`Self::record_connection`].
    /// Returns `None` if the client was not recorded because the recording was already full.
    pub(crate) fn client(&mut self, number: usize) -> Option<&mut Client> {
        self.traffic.clients.get_mut(number)
    }

    /// Counts records that a client produced to or fetched from `partition`, for [`Self::activity`]. Also notes that
    /// partition as the most recently used one.
    pub(crate) fn count_records(&mut self, partition: &Partition, record_count: u64) {
        self.activity.records += record_count;
        self.activity.partition = Some(partition.clone());
    }

    /// Adds a client's fetch to the traffic recording. If the fetch has records that are new to the client, also counts
    /// them as progress of the application.
    pub(crate) fn record_fetch(&mut self, fetch: FetchedRange) {
        let key = (fetch.client, fetch.partition.clone());
        if fetch.records > 0 && self.fetched.get(&key) < Some(&fetch.offsets.end) {
            self.count_records(&fetch.partition, fetch.records);
            self.activity.fetched += fetch.records;
            if self.bytes < MAX_BYTES {
                self.fetched.insert(key, fetch.offsets.end);
            }
        }
        if self.bytes < MAX_BYTES {
            self.resumptions.note_fetched(&fetch);
            let newest = self
                .activity
                .newest_readers
                .entry(fetch.partition.topic.clone())
                .or_default();
            *newest = fetch.connection.max(*newest);
        }
        self.record(0, |traffic| traffic.fetches.push(fetch));
    }

    /// Records a consumer group's offset commit. Skips it if the offset equals the group's previous one for that
    /// partition, because auto commit repeats the offsets of idle partitions. A manual commit is a reset.
    pub(crate) fn record_commit(&mut self, commit: CommittedOffset) {
        let key = (commit.group.clone(), commit.partition.clone());
        if self.traffic.is_manual(commit.client) {
            self.committed.remove(&key);
        } else if self.bytes >= MAX_BYTES
            || self.committed.insert(key, commit.offset) != Some(commit.offset)
        {
            self.activity.commits += 1;
            self.record(commit.group.len(), |traffic| traffic.commits.push(commit));
        }
    }

    /// The offsets that these groups were last seen to commit.
    pub(super) fn last_commits(&self, groups: &[&str]) -> Vec<GroupOffset> {
        self.committed
            .iter()
            .filter(|((group, _), _)| groups.contains(&&**group))
            .map(|((group, partition), offset)| GroupOffset {
                group: Arc::clone(group),
                partition: partition.clone(),
                offset: *offset,
            })
            .collect()
    }

    /// Notes that a client has asked for these committed offsets. Does nothing once the recording is full.
    pub(super) fn note_requested_offsets(&mut self, client: usize, offsets: Vec<GroupOffset>) {
        if self.bytes < MAX_BYTES {
            self.resumptions.note_committed(client, offsets);
        }
    }

    /// Notes the offset in a fetch request, and records it if the client resumes there.
    pub(crate) fn record_position(&mut self, client: usize, partition: Partition, position: i64) {
        let now = self.now();
        if let Some(resumption) = self
            .resumptions
            .note_position(client, partition, position, now)
        {
            self.record(resumption.group.len(), |traffic| {
                traffic.resumptions.push(resumption);
            });
        }
    }

    /// Records that the last EndTxn request of a connection has now been delivered, and has succeeded.
    pub(crate) fn record_late_end(&mut self, connection: u64) {
        let sent = self.now();
        self.record(0, |traffic| {
            let kept = traffic
                .transaction_ends
                .iter()
                .rfind(|end| end.connection == connection);
            let late = kept.map(|kept| TransactionEnd {
                sent,
                is_acked: true,
                is_late: true,
                ..*kept
            });
            traffic.transaction_ends.extend(late);
        });
    }

    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Forgets the offsets of a group that a client has deleted.
    pub(crate) fn forget_commits(&mut self, group: &str) {
        self.committed.retain(|(owner, _), _| **owner != *group);
    }

    /// Records that a client has deleted a topic.
    pub(super) fn record_deletion(&mut self, topic: &str, result: DeletionResult) {
        let copy = self.topic_copies.remove(topic).unwrap_or_default();
        self.record(4 * topic.len(), |_| {});
        if self.traffic.full_at.is_none() {
            self.traffic.now = self.now();
            self.deleted_at.insert(topic.to_owned(), self.traffic.now);
            let unconfirmed = &mut self.traffic.unconfirmed_deletions;
            match result {
                DeletionResult::Confirmed => unconfirmed.remove(topic),
                DeletionResult::Unknown => unconfirmed.insert(topic.to_owned(), copy.id),
            };
            copy.add_to(&mut self.traffic, topic);
        }
        for batch in &mut self.traffic.batches {
            batch
                .first_digest
                .take_if(|_| *batch.partition.topic == *topic);
        }
        self.fetched
            .retain(|(_, partition), _| *partition.topic != *topic);
        self.committed
            .retain(|(_, partition), _| *partition.topic != *topic);
    }

    /// Whether a batch that was sent at this time may have gone to a topic that is now deleted.
    pub(crate) fn was_deleted_since(&self, topic: &str, sent: Duration) -> bool {
        self.deleted_at
            .get(topic)
            .is_some_and(|deleted| *deleted >= sent)
    }

    /// Counts one use of `id`, a client's transactional id or group instance id. The counts show the crash test whether
    /// an application always uses the same id, in which case two of its instances would fence each other. Does nothing
    /// once the recording is full.
    pub(crate) fn note_fencing_id(&mut self, step: FaultApi, id: &str) {
        self.record(id.len(), |_| {});
        if self.traffic.full_at.is_none() {
            *self
                .activity
                .fencing_ids
                .entry(step)
                .or_default()
                .entry(id.to_owned())
                .or_default() += 1;
        }
    }

    /// See [`Activity::requested_topics`]. Does nothing once the recording is full.
    pub(crate) fn note_requested_topic(&mut self, topic: &str) {
        if !self.activity.requested_topics.contains(topic) {
            self.record(topic.len(), |_| {});
            if self.traffic.full_at.is_none() {
                self.activity.requested_topics.insert(topic.to_owned());
            }
        }
    }

    /// Records that a client has just received an error code, missed a produce response, or joined a new generation of
    /// its consumer group. `kind` says which. `client` is the client's index in the recorded traffic.
    pub(crate) fn note_incident(&mut self, client: usize, kind: IncidentKind) {
        let at = self.now();
        self.record(0, |traffic| {
            traffic.incidents.push(Incident { client, at, kind });
        });
    }

    /// See [`Traffic::offsets_unstable_at`].
    pub(crate) fn note_unstable_offsets(&mut self) {
        self.traffic.offsets_unstable_at = Some(self.now());
    }

    /// Records the current time as the start of an injected fault. Does nothing if the fault `id` is already recorded.
    pub(crate) fn begin_fault(&mut self, id: FaultId, fault: Fault) {
        if self.period(id).is_none() {
            let period = FaultPeriod {
                id,
                fault,
                began: self.now(),
                ended: None,
                election: None,
            };
            self.record(0, |traffic| traffic.faults.push(period));
        }
    }

    /// Records the current time as the end of the injected fault `id`. Does nothing if its start was not recorded.
    pub(crate) fn end_fault(&mut self, id: FaultId) {
        let now = self.now();
        if let Some(period) = self.period(id) {
            period.ended = Some(now);
        }
    }

    /// Records that the injected fault `id` has ended because it has affected its configured number of client requests.
    pub(crate) fn record_exhausted_fault(&mut self, id: FaultId) {
        self.activity.used_faults.push(id);
    }

    /// Removes the fault `id` from the recording. Use it for an injected fault that had no effect.
    pub(crate) fn forget_fault(&mut self, id: FaultId) {
        self.traffic.faults.retain(|period| period.id != id);
    }

    /// Records how long it took to elect a successor to `old_leader`. The duration is attached to the latest fault,
    /// such as a kill, that was injected into that node's process.
    pub(crate) fn note_election(&mut self, old_leader: NodeId, duration: Duration) {
        let hit_leader = |period: &&mut FaultPeriod| matches!(period.fault, Fault::Process(node, _) if node == old_leader);
        if let Some(period) = self.traffic.faults.iter_mut().rfind(hit_leader) {
            period.election = Some(duration);
        }
    }

    fn period(&mut self, id: FaultId) -> Option<&mut FaultPeriod> {
        self.traffic
            .faults
            .iter_mut()
            .rfind(|period| period.id == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_relay_stops_recording_client_traffic_once_the_recording_reaches_its_size_limit() {
        let shared = SharedRecorder::new();
        let mut recorder = shared.lock();
        recorder.record_connection("early");
        recorder.record(MAX_BYTES, |_| unreachable!());
        let (late, _) = recorder.record_connection("late");
        recorder.note_incident(late, IncidentKind::Rebalance);
        let traffic = recorder.snapshot();
        assert!(traffic.full_at.is_some() && traffic.incidents.is_empty());
        assert_eq!(traffic.clients.len(), 1);
    }
}
