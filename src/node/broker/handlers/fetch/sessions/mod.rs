//! Fetch sessions (KIP-227): the broker stores the partitions of a client, so that requests and
//! responses contain only what has changed.
//!
//! ```text
//! session epoch   the request
//!            -1   uses no session
//!             0   names all of its partitions and starts a session
//!         1, 2…   changes the partitions of its session
//! ```
//! With epoch -1 or 0, the session that the request names ends. As in Apache Kafka, a client that
//! gets no session or whose session was evicted names all of its partitions again.

use std::collections::BTreeMap;
use std::mem::size_of;
use std::time::Duration;

use bytes::Bytes;
use chronik_platform::host::{HashMap, HashSet};
use indexmap::IndexMap;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::{EpochEndOffset, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse, TopicName};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::super::text;
use super::IDS;

/// The epoch of a request that uses no session.
pub(super) const NO_SESSION: i32 = -1;
/// The epoch of a request that starts a session.
const NEW_SESSION: i32 = 0;
/// Kafka's default for `max.incremental.fetch.session.cache.slots`.
const MAX_SESSIONS: usize = 1000;
/// Maximum memory for the partitions of all sessions: enough for 90,000 partitions.
const MAX_BYTES: usize = 32 << 20;
/// How long a session must be unused before any new one may replace it, as in Apache Kafka. A
/// session that was in use for less time is not replaced by a larger one.
const EVICTION_AGE: Duration = Duration::from_mins(2);

/// Topic name, topic id and partition. A request has either names or ids.
type PartitionKey = (TopicName, Uuid, i32);

/// A session, and the epoch that its next request must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SessionEpoch {
    pub id: i32,
    pub epoch: i32,
}

/// All fetch sessions of a broker.
#[derive(Debug)]
pub(crate) struct FetchSessions {
    sessions: HashMap<i32, FetchSession>,
    last_id: i32,
}

impl FetchSessions {
    /// Creates an empty cache of fetch sessions (KIP-227). Session ids start after `last_id`. Pass a random value, so
    /// that ids from before a broker restart do not match new sessions.
    pub(crate) fn new(last_id: i32) -> Self {
        Self {
            sessions: HashMap::default(),
            last_id,
        }
    }

    /// Opens, continues or closes the request's incremental fetch session (KIP-227), and adds the session's partitions
    /// to `request`. Returns the session's id and epoch, or `None` for a fetch without a session.
    ///
    /// Fails if the session is unknown, the epoch is wrong, or the client switches between topic names and topic ids.
    pub(crate) fn begin(
        &mut self,
        version: i16,
        request: &mut FetchRequest,
        now: Instant,
    ) -> Result<Option<SessionEpoch>, ResponseError> {
        let id = request.session_id;
        let uses_ids = version >= IDS;
        let id = match request.session_epoch {
            NO_SESSION => {
                self.sessions.remove(&id);
                return Ok(None);
            }
            NEW_SESSION => {
                self.sessions.remove(&id);
                self.create(uses_ids, now)
            }
            epoch => {
                let session = self.find(SessionEpoch { id, epoch })?;
                if session.uses_ids != uses_ids {
                    return Err(ResponseError::FetchSessionTopicIdError);
                }
                id
            }
        };
        Ok(self.update(id, request, now))
    }

    /// Makes `response` an incremental Fetch response (KIP-227): sets its session id, and keeps only the partitions
    /// that changed since the session's previous response. Fails if the fetch session was evicted or used by another
    /// request in the meantime.
    pub(crate) fn finish(
        &mut self,
        session: SessionEpoch,
        response: &mut FetchResponse,
    ) -> Result<(), ResponseError> {
        self.find(session)?.retain_changed(response);
        response.session_id = session.id;
        Ok(())
    }

    /// Ends the long poll of a session if `waiting`, a request behind it, closes that session. Otherwise each `close()` of
    /// Java's consumer would take `fetch.max.wait.ms`, as it does with Apache Kafka.
    pub(crate) fn cancel_poll_if_closing(&self, waiting: &FetchRequest) {
        if waiting.session_epoch == NO_SESSION {
            self.close_token(waiting.session_id).cancel();
        }
    }

    /// A token that is cancelled when the client asks to close the session `id`.
    pub(crate) fn close_token(&self, id: i32) -> CancellationToken {
        self.sessions
            .get(&id)
            .map_or_default(|session| session.closing.clone())
    }

    fn find(&mut self, wanted: SessionEpoch) -> Result<&mut FetchSession, ResponseError> {
        match self.sessions.get_mut(&wanted.id) {
            None => Err(ResponseError::FetchSessionIdNotFound),
            Some(session) if session.epoch == wanted.epoch => Ok(session),
            Some(_) => Err(ResponseError::InvalidFetchSessionEpoch),
        }
    }

    fn create(&mut self, uses_ids: bool, now: Instant) -> i32 {
        self.last_id = successor(self.last_id);
        let session = FetchSession {
            uses_ids,
            epoch: NEW_SESSION,
            created: now,
            last_used: now,
            partitions: IndexMap::new(),
            bytes: 0,
            closing: CancellationToken::new(),
        };
        self.sessions.insert(self.last_id, session);
        self.last_id
    }

    /// Returns `None` if the session has ended: it has no partitions left, or there is no memory
    /// for them.
    fn update(
        &mut self,
        id: i32,
        request: &mut FetchRequest,
        now: Instant,
    ) -> Option<SessionEpoch> {
        let session = self.sessions.get_mut(&id)?;
        session.update(request);
        session.last_used = now;
        session.epoch = successor(session.epoch);
        let epoch = session.epoch;
        request.topics = session.topics();
        if request.topics.is_empty() {
            self.sessions.remove(&id);
        }
        self.make_room_for(id);
        let is_stored = self.sessions.contains_key(&id);
        is_stored.then_some(SessionEpoch { id, epoch })
    }

    /// Evicts sessions until the limits are met. If no other session may be evicted, session `id`
    /// is.
    fn make_room_for(&mut self, id: i32) {
        while self.sessions.len() > MAX_SESSIONS || self.bytes() > MAX_BYTES {
            let evicted = self.evictable_for(id).unwrap_or(id);
            self.sessions.remove(&evicted);
        }
    }

    fn bytes(&self) -> usize {
        self.sessions.values().map(|session| session.bytes).sum()
    }

    /// The least recently used session if it is old enough. Otherwise the smallest session that was
    /// in use for long enough, if it has fewer partitions than session `id`.
    fn evictable_for(&self, id: i32) -> Option<i32> {
        let new = self.sessions.get(&id)?;
        let oldest = self.sessions.iter().min_by_key(|(_, old)| old.last_used)?;
        if new.last_used - oldest.1.last_used > EVICTION_AGE {
            return Some(*oldest.0);
        }
        let smaller = self.sessions.iter().filter(|(_, old)| {
            let is_established = old.last_used - old.created > EVICTION_AGE;
            is_established && old.partitions.len() < new.partitions.len()
        });
        let smallest = smaller.min_by_key(|(id, old)| (old.partitions.len(), **id))?;
        Some(*smallest.0)
    }
}

/// The next session id or epoch. After the highest one follows 1.
fn successor(number: i32) -> i32 {
    number.rem_euclid(i32::MAX) + 1
}

#[derive(Debug)]
struct FetchSession {
    /// Whether the client identifies topics by id.
    uses_ids: bool,
    epoch: i32,
    created: Instant,
    last_used: Instant,
    /// In the order in which they are read. Partitions whose records were sent move to the end, so
    /// that each one gets its turn if a response has no space for all of them.
    partitions: IndexMap<PartitionKey, SessionPartition>,
    /// The memory that `partitions` take.
    bytes: usize,
    closing: CancellationToken,
}

#[derive(Debug, Default)]
struct SessionPartition {
    requested: FetchPartition,
    /// The high watermark, last stable offset and log start offset that the client knows.
    sent: Option<[i64; 3]>,
    has_sent_records: bool,
}

impl FetchSession {
    fn update(&mut self, request: &FetchRequest) {
        for topic in &request.topics {
            // A copy, because the name in the request keeps the memory of the whole frame.
            let name = TopicName(text(topic.topic.as_str()));
            for requested in &topic.partitions {
                let key = (name.clone(), topic.topic_id, requested.partition);
                let requested = requested.clone();
                self.partitions.entry(key).or_default().requested =
                    requested.with_unknown_tagged_fields(BTreeMap::new());
            }
        }
        let forgotten: HashSet<PartitionKey> = request
            .forgotten_topics_data
            .iter()
            .flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|index| (topic.topic.clone(), topic.topic_id, *index))
            })
            .collect();
        self.partitions.retain(|key, _| !forgotten.contains(key));
        let names = self.partitions.keys().map(|(name, ..)| name.len());
        let entries = self.partitions.capacity() * size_of::<(PartitionKey, SessionPartition)>();
        self.bytes = entries + names.sum::<usize>();
    }

    /// All partitions, as a request names them.
    fn topics(&self) -> Vec<FetchTopic> {
        let mut topics: Vec<FetchTopic> = Vec::new();
        for ((name, id, _), partition) in &self.partitions {
            let requested = partition.requested.clone();
            match topics.last_mut() {
                Some(last) if (&last.topic, last.topic_id) == (name, *id) => {
                    last.partitions.push(requested);
                }
                _ => topics.push(
                    FetchTopic::default()
                        .with_topic(name.clone())
                        .with_topic_id(*id)
                        .with_partitions(vec![requested]),
                ),
            }
        }
        topics
    }

    fn retain_changed(&mut self, response: &mut FetchResponse) {
        for topic in &mut response.responses {
            topic.partitions.retain(|data| {
                let key = (topic.topic.clone(), topic.topic_id, data.partition_index);
                let partition = self.partitions.get_mut(&key);
                partition.is_some_and(|partition| partition.record_response(data))
            });
        }
        let topics = &mut response.responses;
        topics.retain(|topic| !topic.partitions.is_empty());
        self.partitions
            .sort_by(|_, one, _, other| one.has_sent_records.cmp(&other.has_sent_records));
    }
}

impl SessionPartition {
    /// Returns whether the client has to see this response.
    fn record_response(&mut self, data: &PartitionData) -> bool {
        let offsets = [
            data.high_watermark,
            data.last_stable_offset,
            data.log_start_offset,
        ];
        // A partition with an error has no offsets, so it is also sent when the error is gone.
        let is_changed = self.sent.replace(offsets) != Some(offsets);
        self.has_sent_records = data.records.as_ref().map_or(0, Bytes::len) > 0;
        let diverges = data.diverging_epoch != EpochEndOffset::default();
        is_changed || self.has_sent_records || data.error_code != 0 || diverges
    }
}

#[cfg(test)]
mod tests;
