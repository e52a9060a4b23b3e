//! A member of a consumer group: reads its share of a topic's partitions and commits the offsets.
//!
//! ```text
//! find the coordinator ─▶ join ─▶ sync ─▶ fetch offsets ─▶ read, commit, heartbeat ─┐
//!          ▲               └───────────────── the group rebalances ◀────────────────┤
//!          └─────────────────────── the coordinator is lost ◀───────────────────────┘
//! ```
//!
//! A member that finds the same coordinator again goes on in its generation, as real clients do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chronik_client::consumer::{FETCH_BYTES, FetchOptions};
use chronik_client::group::{
    self, MemberKind, MemberTimeouts, Membership, MembershipError, offsets,
};
use chronik_client::{ClientError, ErrorCode};
use chronik_model::NodeId;
use kafka_protocol::messages::OffsetCommitResponse;
use tokio::sync::watch;
use tokio::time::Instant;

use super::consumer::{Cursor, ReaderIdentity};
use super::route::ATTEMPT_TIMEOUT;
use super::{LoadTopic, RunContext};
use crate::history::{
    AssignmentId, ClientId, Commit, CommitOutcome, CommittedOffset, Event, MemberLost, Micros,
    TopicPartition,
};

/// Interval of heartbeats and commits.
const HEARTBEAT_EVERY: Duration = Duration::from_millis(100);
/// `session` is Kafka's default for `group.min.session.timeout.ms`, so brokers accept no shorter
/// one. `rebalance` is short, so that the group soon removes a member that does not rejoin.
pub const TIMEOUTS: MemberTimeouts = MemberTimeouts {
    session: Duration::from_secs(6),
    rebalance: Duration::from_secs(3),
    join: Duration::from_secs(5),
    answer: ATTEMPT_TIMEOUT,
};
/// `wait` is short, because a member reads its partitions one after the other.
const FETCH: FetchOptions = FetchOptions {
    bytes: 4 << 10,
    wait: Duration::from_millis(10),
    most: FETCH_BYTES,
};

/// The results of a heartbeat whose member id is valid: success and REBALANCE_IN_PROGRESS.
const KNOWN_MEMBER: [i16; 2] = [0, 27];
/// A static member restarts in some rebalances, and after it has read for this long. A round of `chaos` lasts longer.
const RESTART_AFTER: Duration = Duration::from_secs(1);

/// Before the first fault, a member of a server-assigned group keeps revoked partitions for this long, like a service
/// that finishes its batch. Its commit then proves that it still owned them, so an early assignment is noticed.
const SLOW_RELEASE: Duration = Duration::from_millis(500);

/// The [`MemberKind`] of all members of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupKind {
    Eager,
    Static,
    Cooperative,
    /// The protocol of KIP-848.
    ServerAssigned,
}

impl GroupKind {
    /// The kind of the member that is started after `earlier` others. Some members of a server-assigned group are
    /// classic ones, as during a rolling deployment.
    #[must_use]
    pub fn of_member(self, earlier: usize) -> Self {
        match self {
            Self::ServerAssigned if earlier.is_multiple_of(3) => Self::Eager,
            kind => kind,
        }
    }
}

#[derive(Debug)]
pub(super) struct Member {
    client: ClientId,
    group: Arc<str>,
    context: RunContext,
    topic: LoadTopic,
    stop: watch::Receiver<bool>,
    membership: Membership,
    /// The last generation and the positions reached in it. If the coordinator was lost and the
    /// generation is still the same afterwards, the member continues from these positions.
    last: (i32, BTreeMap<u32, i64>),
    /// The coordinator that stopped answering in the last generation.
    interrupted_at: Option<NodeId>,
    /// The member id of a static member before its restart.
    former_id: Option<String>,
    attempts: usize,
    has_left: bool,
    /// The last generation in which a heartbeat has succeeded.
    pub settled_in: watch::Sender<Option<i32>>,
}

/// Records a member that did not leave, also if its task is aborted.
impl Drop for Member {
    fn drop(&mut self) {
        if !self.has_left {
            let recorder = &self.context.recorder;
            recorder.record(Event::MemberLost(MemberLost {
                at: recorder.now(),
                topic: self.topic.number,
                session_timeout: Micros::of(TIMEOUTS.session),
            }));
        }
    }
}

/// What a member does when it cannot continue reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextAction {
    Join,
    Restart,
    Find,
    Leave,
}

impl From<MembershipError> for NextAction {
    fn from(error: MembershipError) -> Self {
        match error {
            MembershipError::Rejoin(_) => Self::Join,
            MembershipError::Seek(_) | MembershipError::Refused(_) => Self::Find,
        }
    }
}

impl Member {
    /// Creates a test consumer for the consumer group that reads `topic`. It does not join yet. `kind` selects eager
    /// rebalancing, static membership (KIP-345) or cooperative rebalancing (KIP-429). It leaves the group when `stop`
    /// becomes true.
    pub(super) fn new(
        context: &RunContext,
        topic: &LoadTopic,
        kind: GroupKind,
        stop: watch::Receiver<bool>,
    ) -> Self {
        let client = context.recorder.next_client();
        let kind = match kind {
            GroupKind::Eager => MemberKind::Eager,
            GroupKind::ServerAssigned => MemberKind::ServerAssigned {
                owned: BTreeMap::new(),
            },
            GroupKind::Static => MemberKind::Static {
                instance_id: client.to_string(),
            },
            GroupKind::Cooperative => MemberKind::Cooperative { owned: Vec::new() },
        };
        Self {
            client,
            group: Arc::from(super::group_of(topic)),
            context: context.clone(),
            topic: topic.clone(),
            stop,
            membership: Membership::new(kind),
            last: (-1, BTreeMap::new()),
            interrupted_at: None,
            former_id: None,
            attempts: 0,
            has_left: false,
            settled_in: watch::Sender::new(None),
        }
    }

    /// Joins the consumer group, reads until the workload ends, and then leaves. If leaving fails, the session timeout
    /// removes the member.
    pub(super) async fn run(mut self) {
        while !*self.stop.borrow() {
            let Some(mut member) = self.find().await else {
                continue;
            };
            let next = self.take_part(&mut member).await;
            self.membership = member.next_membership();
            if next == NextAction::Leave && member.leave().await.is_ok() {
                self.has_left = true;
                return;
            }
        }
    }

    /// Asks the next broker for the group's coordinator, and connects to the coordinator.
    async fn find(&mut self) -> Option<group::Member> {
        tokio::time::sleep(self.context.recorder.retry_pause()).await;
        self.attempts += 1;
        let brokers = &self.context.brokers;
        let (node, addr) = brokers.iter().nth(self.attempts % brokers.len().max(1))?;
        if self.context.silent.contains(*node) {
            return None;
        }
        let membership = self.membership.clone();
        let found = group::Member::connect(addr, &self.group, membership, self.timeouts()).await;
        found.ok()
    }

    /// A commit that is given up too early still occupies the coordinator, and the next one waits behind it. So the
    /// timeouts also grow when the load is reduced.
    fn timeouts(&self) -> MemberTimeouts {
        let recorder = &self.context.recorder;
        MemberTimeouts {
            answer: recorder.extend_timeout(TIMEOUTS.answer) + 3 * recorder.load_pause(),
            join: recorder.extend_timeout(TIMEOUTS.join),
            ..TIMEOUTS
        }
    }

    /// Rejoins the group after each rebalance, until the coordinator is lost or the workload ends.
    async fn take_part(&mut self, member: &mut group::Member) -> NextAction {
        let mut stop = self.stop.clone();
        loop {
            // A restarted member needs its new id to leave the group.
            let may_leave = self.former_id.is_none();
            let joined = tokio::select! {
                biased;
                _stopped = stop.wait_for(|stop| *stop), if may_leave => return NextAction::Leave,
                joined = self.join(member) => joined,
            };
            let next = match joined {
                Ok(partitions) => self.read(member, partitions).await,
                Err(error) => error.into(),
            };
            match next {
                NextAction::Join => tokio::time::sleep(self.context.recorder.retry_pause()).await,
                NextAction::Restart => {
                    self.former_id = Some(member.membership().id.clone());
                    member.restart();
                }
                NextAction::Find | NextAction::Leave => return next,
            }
        }
    }

    /// Returns the assigned partitions.
    async fn join(&mut self, member: &mut group::Member) -> Result<Vec<u32>, MembershipError> {
        // A member that was expelled before it lost the coordinator has no generation, and so no partitions.
        let has_generation = self.last.0 == member.membership().generation;
        if self.interrupted_at.take() == Some(member.coordinator()) && has_generation {
            return Ok(self.last.1.keys().copied().collect());
        }
        let partitions = member.join(&self.topic.name).await?;
        if let Some(id) = self.former_id.take()
            && KNOWN_MEMBER.contains(&member.heartbeat_as(&id).await?)
        {
            let why = format!("{} accepted a heartbeat of {id}", member.coordinator());
            self.context
                .recorder
                .record_failed_check("the restart of a static member fences its former id", why);
        }
        Ok(partitions)
    }

    /// Reads the assigned partitions until the generation ends.
    async fn read(&mut self, member: &mut group::Member, partitions: Vec<u32>) -> NextAction {
        let reader = ReaderIdentity {
            client: self.client,
            assignment: AssignmentId::Group {
                group: Arc::clone(&self.group),
                generation: member.membership().generation,
            },
        };
        let mut cursors = match self.cursors(member, &partitions).await {
            Ok(cursors) => cursors,
            Err(next) => return next,
        };
        let generation = member.membership().generation;
        let next = self.read_on(member, &reader, &mut cursors).await;
        self.last = (generation, positions(&cursors));
        self.interrupted_at = (next == NextAction::Find).then(|| member.coordinator());
        next
    }

    async fn read_on(
        &self,
        member: &mut group::Member,
        reader: &ReaderIdentity,
        cursors: &mut [Cursor],
    ) -> NextAction {
        // The start positions are committed, too: the commit before a rejoin may have failed.
        let mut committed = BTreeMap::new();
        let mut next_heartbeat = Instant::now();
        let restart_at = member
            .membership()
            .instance_id()
            .map(|_| Instant::now() + RESTART_AFTER);
        while !*self.stop.borrow() {
            member.timeouts = self.timeouts();
            for cursor in &mut *cursors {
                cursor.fetch_once(reader, FETCH).await;
            }
            if cursors.is_empty() {
                tokio::time::sleep(FETCH.wait).await;
            }
            if Instant::now() >= next_heartbeat {
                next_heartbeat = Instant::now() + HEARTBEAT_EVERY;
                match (
                    self.keep_up(member, cursors, &mut committed).await,
                    restart_at,
                ) {
                    (Err(NextAction::Join), Some(_)) if member.membership().generation % 2 == 0 => {
                        return NextAction::Restart;
                    }
                    (Ok(()), Some(at)) if at <= Instant::now() => return NextAction::Restart,
                    (Err(next), _) => return next,
                    (Ok(()), _) => {}
                }
            }
            self.context.recorder.pause_for_load().await;
        }
        NextAction::Leave
    }

    /// Fetches the committed offsets, records them, and returns a cursor for each partition.
    async fn cursors(
        &self,
        member: &mut group::Member,
        partitions: &[u32],
    ) -> Result<Vec<Cursor>, NextAction> {
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        let sent = self.context.recorder.now();
        let committed = member
            .committed_offsets(&self.topic.name, partitions)
            .await?;
        let answered = self.context.recorder.now();
        let mut cursors = Vec::new();
        for (partition, offset) in committed {
            let partition = TopicPartition(self.topic.number, partition);
            self.context
                .recorder
                .record(Event::Committed(CommittedOffset {
                    client: self.client,
                    group: Arc::clone(&self.group),
                    partition,
                    sent,
                    answered,
                    broker: member.coordinator(),
                    offset,
                }));
            let position = self.position(member, partition.1, offset);
            cursors.push(Cursor::new(&self.context, &self.topic, partition, position));
        }
        Ok(cursors)
    }

    /// The offset to continue from: the last position if the generation is still the same after the
    /// coordinator was lost, or else the committed offset.
    fn position(&self, member: &group::Member, partition: u32, committed: Option<i64>) -> i64 {
        let (generation, positions) = &self.last;
        let last = positions
            .get(&partition)
            .copied()
            .filter(|_| *generation == member.membership().generation);
        last.or(committed).unwrap_or(0)
    }

    fn is_slow_to_release(&self) -> bool {
        let recorder = &self.context.recorder;
        self.context.group_kind == GroupKind::ServerAssigned
            && recorder.with_history(|history| history.faults.is_empty())
    }

    /// Sends a heartbeat and commits what was read since the last commit.
    async fn keep_up(
        &self,
        member: &mut group::Member,
        cursors: &[Cursor],
        committed: &mut BTreeMap<u32, i64>,
    ) -> Result<(), NextAction> {
        let heartbeat = member.heartbeat(&self.topic.name).await;
        match heartbeat {
            Ok(()) => {
                self.settled_in
                    .send_replace(Some(member.membership().generation));
            }
            Err(MembershipError::Seek(_)) => return Err(NextAction::Find),
            Err(_)
                if self.is_slow_to_release()
                    && cursors.iter().any(|cursor| cursor.position > 0) =>
            {
                tokio::time::sleep(SLOW_RELEASE).await;
                // So all partitions are committed below, also those without new records.
                committed.clear();
            }
            Err(_) => {}
        }
        // Also commit when a rebalance has begun: the generation is still valid then.
        let moved: BTreeMap<u32, i64> = positions(cursors)
            .into_iter()
            .filter(|(partition, position)| committed.get(partition).unwrap_or(&0) != position)
            .collect();
        if !moved.is_empty() {
            self.commit(member, &moved).await?;
            committed.extend(moved);
        }
        Ok(heartbeat?)
    }

    async fn commit(
        &self,
        member: &mut group::Member,
        offsets: &BTreeMap<u32, i64>,
    ) -> Result<(), MembershipError> {
        let sent = self.context.recorder.now();
        let answer = member.commit(&self.topic.name, offsets).await;
        let answered = self.context.recorder.now();
        for (partition, offset) in offsets {
            self.context.recorder.record(Event::Commit(Commit {
                client: self.client,
                group: Arc::clone(&self.group),
                generation: member.membership().generation,
                partition: TopicPartition(self.topic.number, *partition),
                offset: *offset,
                sent,
                answered,
                broker: member.coordinator(),
                outcome: commit_outcome(&answer, &self.topic.name, *partition),
            }));
        }
        member.check_commit(&answer)
    }
}

fn positions(cursors: &[Cursor]) -> BTreeMap<u32, i64> {
    cursors
        .iter()
        .map(|cursor| (cursor.partition.1, cursor.position))
        .collect()
}

/// Errors that mean that nothing was committed: ILLEGAL_GENERATION, INVALID_GROUP_ID,
/// UNKNOWN_MEMBER_ID, REBALANCE_IN_PROGRESS, INVALID_COMMIT_OFFSET_SIZE,
/// GROUP_AUTHORIZATION_FAILED and STALE_MEMBER_EPOCH.
const NOT_COMMITTED: [i16; 7] = [22, 24, 25, 27, 28, 30, 113];

fn commit_outcome(
    answer: &Result<OffsetCommitResponse, ClientError>,
    topic: &str,
    partition: u32,
) -> CommitOutcome {
    let codes = match answer {
        Ok(answer) => offsets::commit_codes(answer, topic),
        Err(error) => {
            let why = error.to_string();
            return CommitOutcome::Unknown { why };
        }
    };
    match codes.get(&partition) {
        Some(0) => CommitOutcome::Ok,
        Some(code) if NOT_COMMITTED.contains(code) => CommitOutcome::Failed { code: *code },
        Some(code) => CommitOutcome::Unknown {
            why: ErrorCode(*code).to_string(),
        },
        None => CommitOutcome::Unknown {
            why: String::from("the response lacks the partition"),
        },
    }
}
