//! Injects the faults of `run --faults` in turn, while the application runs.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::rule::Rule;
use super::topics::TopicReader;
use crate::model::defaults::{BETWEEN_FAULTS, LONG_OUTAGE};
use crate::model::{Capability, ClusterSpec};
use crate::supervisor::traffic::FaultPeriod;
use crate::supervisor::{
    ClientFault, ClusterHandle, ControlError, DiskFault, Fault, HealScope, LinkFault, NodeAction,
    ProcessFault, Selector, leader_for,
};

/// How long a killed leader stays down after the election.
const DOWN: Duration = Duration::from_secs(1);
/// How long the other faults last after the election.
const BROKEN: Duration = Duration::from_secs(3);
/// How long the application works before its first kill. The time doubles with each kill, so that a
/// command that begins anew each time comes to its end.
const FIRST_LIFE: Duration = Duration::from_secs(1);
const POLL_EVERY: Duration = Duration::from_millis(10);

/// The comments are the help texts of `run --faults`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum ApplicationFault {
    /// Kill the leader of a partition that the application uses
    LeaderKill,
    /// Pause such a leader
    LeaderPause,
    /// Fill the disk of such a leader
    DiskFull,
    /// Stop and start each node in turn
    RollingRestart,
    /// Separate such a leader from the other nodes
    NetworkPartition,
    /// Kill a majority of the nodes for 35 s
    LongOutage,
    /// Store a batch, and reset the connection instead of the response
    LostResponses,
    /// A random one of those above, except long-outage
    Chaos,
    /// Kill the command's process group, and start the command again
    AppKill,
}

impl ApplicationFault {
    /// Whether the fault recorded in `period` is of this kind. `Chaos` is a mix of cluster and network faults, so it
    /// matches any fault that does not target the application's process.
    pub fn matches(self, period: &FaultPeriod) -> bool {
        let is_long = period
            .ended
            .is_some_and(|ended| ended.saturating_sub(period.began) >= LONG_OUTAGE);
        let own = match period.fault {
            Fault::Application(_) => return self == Self::AppKill,
            Fault::Process(_, ProcessFault::Pause) => Self::LeaderPause,
            Fault::Process(_, ProcessFault::Stop) => Self::RollingRestart,
            Fault::Process(..) if is_long => Self::LongOutage,
            Fault::Process(..) => Self::LeaderKill,
            Fault::Link(_) => Self::NetworkPartition,
            Fault::Client(_) => Self::LostResponses,
            Fault::Disk(..) => Self::DiskFull,
        };
        self == own || self == Self::Chaos
    }
}

impl fmt::Display for ApplicationFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

pub struct FaultDriver<'a> {
    pub handle: &'a ClusterHandle,
    pub spec: &'a ClusterSpec,
    pub rules: &'a [Rule],
    /// Cancelled when the command has ended, or was asked to.
    pub ended: &'a CancellationToken,
    /// Asks the caller to kill the command and to start it again.
    pub kill_application: &'a Notify,
}

impl FaultDriver<'_> {
    /// Injects `faults` repeatedly until the user's command has ended, then heals all faults. `seed` determines the
    /// random choices. Fails if a fault cannot be injected or healed.
    pub async fn run(&self, faults: &[ApplicationFault], seed: u64) -> Result<(), ControlError> {
        let injected = self.repeat(faults, seed).await;
        if injected.is_ok() {
            // The command may inject faults itself.
            self.ended.cancelled().await;
        }
        injected.and(self.handle.heal(HealScope::All).await.map(drop))
    }

    async fn repeat(&self, faults: &[ApplicationFault], seed: u64) -> Result<(), ControlError> {
        use ApplicationFault::{
            AppKill, Chaos, DiskFull, LeaderKill, LeaderPause, LostResponses, NetworkPartition,
            RollingRestart,
        };
        let mut mixed = vec![LeaderKill, LeaderPause, RollingRestart, LostResponses];
        mixed.extend(
            self.spec
                .engine
                .has(Capability::Storage)
                .then_some(DiskFull),
        );
        mixed.extend((!self.spec.direct).then_some(NetworkPartition));
        let (mut random, mut life, mut records) = (StdRng::seed_from_u64(seed), FIRST_LIFE, 0);
        // A lost response takes no time, so it comes first and without a pause. Even a short run has it then.
        let mut faults = faults.to_vec();
        faults.sort_by_key(|fault| *fault != LostResponses);
        for fault in faults.iter().cycle() {
            let Some(leader) = self.leader_in_use(records).await? else {
                break;
            };
            match fault {
                AppKill => {
                    if self.hold(life).await {
                        self.kill_application.notify_one();
                    }
                    life *= 2;
                }
                Chaos => {
                    self.inject(*mixed.choose(&mut random).unwrap_or(&LeaderKill), leader)
                        .await?;
                }
                other => self.inject(*other, leader).await?,
            }
            self.handle.heal(HealScope::All).await?;
            if *fault != LostResponses || faults.last() == Some(fault) {
                self.hold(BETWEEN_FAULTS).await;
            }
            records = self.handle.activity().await?.records;
        }
        Ok(())
    }

    /// Waits until clients have used more than `records` records, and returns the leader of the latest
    /// one. `None` if the command ends first.
    async fn leader_in_use(&self, records: u64) -> Result<Option<Selector>, ControlError> {
        while self.hold(POLL_EVERY).await {
            let activity = self.handle.activity().await?;
            if let Some(used) = activity.partition.filter(|_| activity.records > records) {
                let leader = Selector::PartitionLeader {
                    topic: used.topic.to_string(),
                    partition: used.index as u32,
                };
                return Ok(Some(leader));
            }
        }
        Ok(None)
    }

    async fn inject(&self, fault: ApplicationFault, leader: Selector) -> Result<(), ControlError> {
        // The application may have deleted the topic.
        let Some(node) = leader_for(&leader, &self.handle.status().await?).await else {
            return Ok(());
        };
        match fault {
            ApplicationFault::LeaderKill => {
                self.handle
                    .apply_action(NodeAction::Kill, leader, None)
                    .await?;
                self.hold(DOWN).await;
            }
            ApplicationFault::LeaderPause => {
                self.handle
                    .apply_action(NodeAction::Pause, leader, None)
                    .await?;
                self.hold(BROKEN).await;
            }
            ApplicationFault::DiskFull => {
                self.handle
                    .inject(Fault::Disk(node, DiskFault::Full), None)
                    .await?;
                self.hold(BROKEN).await;
            }
            ApplicationFault::RollingRestart => {
                for node in self
                    .spec
                    .node_ids()
                    .take_while(|_| !self.ended.is_cancelled())
                {
                    self.handle
                        .apply_action(NodeAction::Restart, Selector::Nodes(vec![node]), None)
                        .await?;
                    self.hold(DOWN).await;
                }
            }
            ApplicationFault::NetworkPartition => {
                let others = self.spec.node_ids().filter(|other| *other != node);
                let sides = vec![BTreeSet::from([node]), others.collect()];
                self.handle
                    .inject(Fault::Link(LinkFault::Partition(sides)), None)
                    .await?;
                self.hold(self.election_time() + BROKEN).await;
            }
            ApplicationFault::LongOutage => {
                self.handle
                    .apply_action(NodeAction::Kill, Selector::Majority, None)
                    .await?;
                self.hold(LONG_OUTAGE).await;
            }
            ApplicationFault::LostResponses => {
                let fault = Fault::Client(ClientFault::lose_produce_responses(
                    self.output_topic().await,
                    1,
                ));
                let id = self.handle.inject(fault, Some(BROKEN)).await?.id;
                while self.hold(10 * POLL_EVERY).await {
                    let faults = self.handle.quick_status().await?.faults;
                    if faults.iter().all(|active| active.id != id) {
                        break;
                    }
                }
            }
            ApplicationFault::Chaos | ApplicationFault::AppKill => {
                unreachable!("`repeat` handles these")
            }
        }
        Ok(())
    }

    /// The topic of a rule's output, so that a client that feeds the input absorbs no fault.
    async fn output_topic(&self) -> Option<String> {
        let side = self.rules.first()?.outputs.first()?;
        let view = TopicReader::new(self.spec).fetch_metadata().await.ok()?;
        side.topic(|name| view.topic(name).is_some())
            .map(str::to_owned)
    }

    /// Half of another engine's limit is enough for its usual failover.
    fn election_time(&self) -> Duration {
        let file = self.spec.engine.file();
        file.map_or(self.spec.settings.election_delay(), |file| {
            file.limits.outage / 2
        })
    }

    /// Lets time pass. Returns false as soon as the command has ended.
    async fn hold(&self, time: Duration) -> bool {
        timeout(time, self.ended.cancelled()).await.is_err()
    }
}
