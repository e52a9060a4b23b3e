//! Reads a topic as a member of a consumer group.
//!
//! ```text
//! Seeking ──▶ Joining ──▶ Reading, with regular heartbeats and commits
//!    ▲           ▲            │
//!    │           └────────────┤ the group rebalances
//!    └────────────────────────┘ the coordinator is lost
//! ```
//! The consumer commits the start offsets, and after that only offsets that the caller has marked
//! as processed with [`GroupConsumer::mark_processed`]. It reports each membership error before it recovers.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep};

use super::member::{Member, MemberTimeouts, Membership, MembershipError};
use crate::BrokerAddress;
use crate::consumer::{
    ConsumeError, Consumer, ConsumerEvent, ConsumerSettings, End, Isolation, Partitions, Start,
};
use crate::error::CallError;

/// `session` is Kafka's default for `group.min.session.timeout.ms`, so brokers accept no shorter
/// one. With it, the group notices a killed member as early as possible.
const TIMEOUTS: MemberTimeouts = MemberTimeouts {
    session: Duration::from_secs(6),
    rebalance: Duration::from_secs(6),
    // Longer than `rebalance`, because a JoinGroup response waits for all members, and those that
    // use another client may have a longer rebalance timeout.
    join: Duration::from_mins(1),
    answer: Duration::from_secs(5),
};
/// Interval of heartbeats and commits. A rebalance is noticed within this time.
const BEAT_EVERY: Duration = Duration::from_millis(500);
/// Pause between two attempts to find the coordinator.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
pub struct GroupSettings {
    pub bootstrap: Vec<BrokerAddress>,
    pub group: String,
    pub topic: String,
    /// Where to begin in partitions without a committed offset.
    pub start: Start,
    pub isolation: Isolation,
    /// The consumer fails after this long outside the group, or without a successful fetch of a
    /// partition.
    pub give_up_after: Duration,
}

/// An event of a [`GroupConsumer`].
#[derive(Debug)]
pub enum GroupEvent {
    /// This member reads these partitions from now on.
    Assigned {
        generation: i32,
        partitions: Vec<u32>,
    },
    Consumed(ConsumerEvent),
    /// The group rebalances or the coordinator is lost. The consumer recovers by itself.
    MembershipLost(MembershipError),
}

#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    #[error(transparent)]
    Consume(#[from] ConsumeError),
    #[error("group {group:?} rejected this consumer: {source}")]
    Refused { group: String, source: CallError },
    /// No coordinator was found, or joining failed, for [`GroupSettings::give_up_after`].
    #[error("cannot join group {group:?}: {source}")]
    Stuck {
        group: String,
        /// The last failure.
        source: CallError,
    },
}

enum MembershipState {
    /// Looking for the coordinator.
    Seeking(Membership),
    /// Connected to the coordinator, but not a member of a generation.
    Joining(Box<Member>),
    ActiveGeneration(Box<ActiveGeneration>),
}

struct ActiveGeneration {
    member: Member,
    /// `None` if this member has no partitions.
    consumer: Option<Consumer>,
    /// For each partition with processed but uncommitted records, the offset after the last one.
    done: BTreeMap<u32, i64>,
    beat: Interval,
}

/// Reads one topic as a member of a group.
///
/// If a `GroupConsumer` is dropped, the group removes the member only after the session timeout.
/// [`GroupConsumer::leave`] leaves the group at once.
pub struct GroupConsumer {
    settings: GroupSettings,
    state: MembershipState,
    turn: usize,
    /// Processed offsets that were not committed before the last generation ended.
    uncommitted: BTreeMap<u32, i64>,
    /// When this member last belonged to a generation.
    last_success: Instant,
}

impl GroupConsumer {
    pub fn new(settings: GroupSettings) -> Self {
        Self {
            settings,
            state: MembershipState::Seeking(Membership::default()),
            turn: 0,
            uncommitted: BTreeMap::new(),
            last_success: Instant::now(),
        }
    }

    /// Waits for the next event. Cancel safe: the returned future can be dropped while it waits. Fails if the
    /// topic cannot be read, the group rejects this member, or no join succeeds for
    /// [`GroupSettings::give_up_after`].
    pub async fn next(&mut self) -> Result<GroupEvent, GroupError> {
        let lost = match &mut self.state {
            MembershipState::Seeking(_) => self.seek().await?,
            MembershipState::Joining(member) => {
                match enter(&self.settings, member, &self.uncommitted).await {
                    Ok((partitions, consumer)) => return Ok(self.begin(partitions, consumer)),
                    Err(GenerationError::Fatal(error)) => return Err(error.into()),
                    Err(GenerationError::Membership(lost)) => Some(lost),
                }
            }
            MembershipState::ActiveGeneration(reading) => {
                match reading.next(&self.settings.topic).await {
                    Ok(consumed) => return Ok(GroupEvent::Consumed(consumed)),
                    Err(GenerationError::Fatal(error)) => return Err(error.into()),
                    Err(GenerationError::Membership(lost)) => Some(lost),
                }
            }
        };
        match lost {
            Some(lost) => self.fall_back(lost).map(GroupEvent::MembershipLost),
            // The coordinator is known: continue with joining.
            None => Box::pin(self.next()).await,
        }
    }

    /// Marks a partition's records before `next_offset` as processed, so that the next offset commit covers them. Does
    /// nothing while this consumer is joining its group.
    pub fn mark_processed(&mut self, partition: u32, next_offset: i64) {
        if let MembershipState::ActiveGeneration(reading) = &mut self.state {
            reading.done.insert(partition, next_offset);
        }
    }

    /// Commits the processed offsets and leaves the group. Fails if the coordinator is unreachable or returns
    /// an error code.
    pub async fn leave(self) -> Result<(), CallError> {
        match self.state {
            MembershipState::Seeking(_) => Ok(()),
            MembershipState::Joining(member) => member.leave().await,
            MembershipState::ActiveGeneration(mut reading) => {
                let committed = reading.commit(&self.settings.topic).await;
                let left = reading.member.leave().await;
                committed.map_err(MembershipError::into_source)?;
                left
            }
        }
    }

    /// Asks the brokers in turn for the group's coordinator.
    async fn seek(&mut self) -> Result<Option<MembershipError>, GroupError> {
        let MembershipState::Seeking(membership) = &self.state else {
            return Ok(None);
        };
        let membership = membership.clone();
        let asked = self.settings.bootstrap[self.turn % self.settings.bootstrap.len()].clone();
        if self.turn > 0 {
            sleep(RETRY_PAUSE).await;
        }
        self.turn += 1;
        match Member::connect(&asked, &self.settings.group, membership, TIMEOUTS).await {
            Ok(member) => {
                self.state = MembershipState::Joining(Box::new(member));
                Ok(None)
            }
            Err(error) => Ok(Some(MembershipError::Seek(error))),
        }
    }

    fn begin(&mut self, partitions: Vec<u32>, consumer: Option<Consumer>) -> GroupEvent {
        self.last_success = Instant::now();
        self.uncommitted.clear();
        let mut beat = interval(BEAT_EVERY);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let joining = std::mem::replace(
            &mut self.state,
            MembershipState::Seeking(Membership::default()),
        );
        let MembershipState::Joining(member) = joining else {
            unreachable!("a generation begins with joining");
        };
        let generation = member.membership().generation;
        self.state = MembershipState::ActiveGeneration(Box::new(ActiveGeneration {
            member: *member,
            // The start offsets are committed too. If another member gets the partitions before any
            // record is processed, it begins at the same offsets.
            done: consumer.iter().flat_map(Consumer::positions).collect(),
            consumer,
            beat,
        }));
        GroupEvent::Assigned {
            generation,
            partitions,
        }
    }

    /// Goes back to the state that the error requires. Fails if the group rejects the member, or if
    /// the member has been without a generation for longer than `give_up_after`.
    fn fall_back(&mut self, lost: MembershipError) -> Result<MembershipError, GroupError> {
        let group = || self.settings.group.clone();
        let member = match std::mem::replace(
            &mut self.state,
            MembershipState::Seeking(Membership::default()),
        ) {
            MembershipState::ActiveGeneration(reading) => {
                self.last_success = Instant::now();
                self.uncommitted = reading.done;
                Ok(reading.member)
            }
            MembershipState::Joining(member) => Ok(*member),
            MembershipState::Seeking(membership) => Err(membership),
        };
        match &lost {
            MembershipError::Refused(source) => {
                let group = group();
                let source = source.clone();
                return Err(GroupError::Refused { group, source });
            }
            MembershipError::Seek(source) | MembershipError::Rejoin(source)
                if self.last_success.elapsed() > self.settings.give_up_after =>
            {
                let group = group();
                let source = source.clone();
                return Err(GroupError::Stuck { group, source });
            }
            _ => {}
        }
        self.state = match (&lost, member) {
            (MembershipError::Rejoin(_), Ok(member)) => MembershipState::Joining(Box::new(member)),
            // The member keeps its id at the next coordinator.
            (_, Ok(member)) => MembershipState::Seeking(member.membership().clone()),
            (_, Err(membership)) => MembershipState::Seeking(membership),
        };
        Ok(lost)
    }
}

/// Why a generation cannot start or continue.
enum GenerationError {
    Membership(MembershipError),
    Fatal(ConsumeError),
}

impl From<MembershipError> for GenerationError {
    fn from(lost: MembershipError) -> Self {
        Self::Membership(lost)
    }
}

/// Joins the group and opens a consumer for the assigned partitions at the committed offsets.
///
/// `uncommitted` contains offsets that this member has processed but not committed.
async fn enter(
    settings: &GroupSettings,
    member: &mut Member,
    uncommitted: &BTreeMap<u32, i64>,
) -> Result<(Vec<u32>, Option<Consumer>), GenerationError> {
    let partitions = member.join(&settings.topic).await?;
    if partitions.is_empty() {
        return Ok((partitions, None));
    }
    let mut offsets = member
        .committed_offsets(&settings.topic, &partitions)
        .await?;
    for (partition, offset) in &mut offsets {
        *offset = (*offset).max(uncommitted.get(partition).copied());
    }
    let settings = ConsumerSettings {
        bootstrap: settings.bootstrap.clone(),
        topic: settings.topic.clone(),
        partitions: Partitions::From(offsets),
        start: settings.start,
        end: End::Never,
        isolation: settings.isolation,
        // The offsets are looked up only once, because the member sends no heartbeats meanwhile.
        // After a failed lookup, it rejoins the group.
        place_within: Duration::ZERO,
        give_up_after: settings.give_up_after,
    };
    let consumer = Consumer::open(settings).await.map_err(hindrance)?;
    Ok((partitions, Some(consumer)))
}

/// Converts an error of [`Consumer::open`]. A failed offset lookup is not fatal, because the
/// partition's leader may be moving.
fn hindrance(error: ConsumeError) -> GenerationError {
    match error {
        ConsumeError::Offsets { source, .. } | ConsumeError::OffsetsUnknown { source, .. } => {
            GenerationError::Membership(MembershipError::Seek(source))
        }
        other => GenerationError::Fatal(other),
    }
}

impl ActiveGeneration {
    /// Returns the next event. Sends heartbeats and commits while it waits.
    async fn next(&mut self, topic: &str) -> Result<ConsumerEvent, GenerationError> {
        loop {
            tokio::select! {
                biased;
                _ = self.beat.tick() => {
                    let beaten = self.member.heartbeat(topic).await;
                    if !matches!(beaten, Err(MembershipError::Seek(_))) {
                        // Commits also if a rebalance has begun: the generation is valid until the
                        // member rejoins.
                        self.commit(topic).await?;
                    }
                    beaten?;
                }
                consumed = read(&mut self.consumer) => match consumed.map_err(GenerationError::Fatal)? {
                    Some(consumed) => return Ok(consumed),
                    // Cannot happen with [`End::Never`]. If it did, the member would only send
                    // heartbeats.
                    None => self.consumer = None,
                },
            }
        }
    }

    async fn commit(&mut self, topic: &str) -> Result<(), MembershipError> {
        if self.done.is_empty() {
            return Ok(());
        }
        let answer = self.member.commit(topic, &self.done).await;
        self.member.check_commit(&answer)?;
        self.done.clear();
        Ok(())
    }
}

async fn read(consumer: &mut Option<Consumer>) -> Result<Option<ConsumerEvent>, ConsumeError> {
    match consumer {
        Some(consumer) => consumer.next().await,
        None => std::future::pending().await,
    }
}

impl MembershipError {
    fn into_source(self) -> CallError {
        match self {
            Self::Rejoin(source) | Self::Seek(source) | Self::Refused(source) => source,
        }
    }
}
