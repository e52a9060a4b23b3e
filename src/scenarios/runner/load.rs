//! Starts and ends the load. A load ends only when its clients have been served: producers have their
//! acks, consumers have read all records, and groups have committed them.

use std::time::Duration;

use chronik_client::Connection;
use chronik_client::transactions::TransactionProtocol;
use chronik_supervisor::wait::TimedOut;
use chronik_supervisor::wait::{Unmet, poll_until, poll_until_sync, unmet};
use kafka_protocol::messages::EndTxnRequest;
use tokio::time::Instant;

use super::load_control::{LoadControl, LoadDecision};
use super::scenario_run::ScenarioRun;
use crate::error::ScenarioError;
use crate::history::{
    ExpectationResult, History, LoadClient, Micros, ProduceAttempt, TopicPartition,
};
use crate::metrics::{OffsetAtTime, is_source_down, reached_offsets, readable_offsets};
use crate::workload::{LoadProfile, LoadTopic, Workload};

const DRAINED: &str = "every record is acked or rejected";
/// Clients that work off a backlog get at most this many times the limit of a wait.
const LIMITS_FOR_BACKLOG: u32 = 6;
/// The records a second for each partition in the scenarios that fill segments.
const USUAL_RATE: u32 = 250;

impl ScenarioRun {
    /// Starts the test producers and consumers that `profile` specifies on `topic`. Fails if no broker returns a
    /// producer id in time.
    pub async fn start_load(
        &mut self,
        topic: &LoadTopic,
        profile: LoadProfile,
    ) -> Result<(), ScenarioError> {
        let mut workload = Workload::prepare(&self.context, topic, profile, self.plan.size).await?;
        workload.begin();
        self.workloads.push(workload);
        if matches!(profile, LoadProfile::FullLoad | LoadProfile::ReducedLoad) {
            self.loaded.push(topic.clone());
        }
        Ok(())
    }

    /// The time in which `records` become due for each partition of `topic`, which must be under load.
    pub(super) fn time_to_send(&self, topic: &LoadTopic, records: u64) -> Duration {
        let total = records * u64::from(topic.partitions);
        Duration::from_secs_f64(total as f64 / self.expected_rate(topic))
    }

    fn expected_rate(&self, topic: &LoadTopic) -> f64 {
        let rate = self
            .workloads
            .iter()
            .filter(|load| load.topic == topic.number)
            .map(|load| load.expected_rate)
            .sum();
        assert!(rate > 0.0, "the topic is under load");
        rate
    }

    /// Starts clients that poll the latest offset of each partition of `topic` with ListOffsets.
    pub(crate) fn start_offset_polling(&mut self, topic: &LoadTopic) {
        self.workloads
            .iter_mut()
            .find(|load| load.topic == topic.number)
            .expect("the topic is under load")
            .add_list_offsets(&self.context, topic);
    }

    /// Waits until the pollers started by [`Self::start_offset_polling`] have received a new ListOffsets response for each
    /// partition of `topic`. Fails on a timeout.
    pub(crate) async fn wait_for_offsets(&self, topic: &LoadTopic) -> Result<(), ScenarioError> {
        let since = self.now();
        poll_until_sync(
            "each leader answers ListOffsets",
            self.progress_timeout(),
            || {
                let missing = self.context.recorder.with_history(|history| {
                    let recent = history
                        .listed_ends
                        .iter()
                        .rev()
                        .take_while(|end| end.at >= since);
                    topic
                        .all_partitions()
                        .find(|partition| recent.clone().all(|end| end.partition != *partition))
                });
                missing.map_or(Ok(()), |partition| {
                    Err(unmet!("no answer for {}-{}", topic.name, partition.1))
                })
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Triggers a rebalance by adding a member to each running consumer group.
    pub fn rebalance(&mut self) {
        for load in &mut self.workloads {
            load.rebalance(&self.context, &self.topics[load.topic as usize]);
        }
    }

    /// Adds a member to the group of `topic` when that is stable, and waits until the others have handed partitions over
    /// to it. A timeout is recorded as a failed check.
    pub(crate) async fn add_member_and_settle(
        &mut self,
        topic: &LoadTopic,
    ) -> Result<(), ScenarioError> {
        let index = self
            .workloads
            .iter()
            .position(|load| load.topic == topic.number)
            .expect("the topic is under load");
        self.expect_stable_group(&self.workloads[index]).await?;
        self.workloads[index].rebalance(&self.context, topic);
        self.expect_stable_group(&self.workloads[index]).await
    }

    async fn expect_stable_group(&self, load: &Workload) -> Result<(), ScenarioError> {
        let settled = poll_until_sync(
            "a new member gets its partitions",
            self.progress_timeout(),
            || {
                load.is_group_settled()
                    .then_some(())
                    .ok_or_else(|| unmet!("the group still rebalances"))
            },
        )
        .await;
        self.expect_in_time(settled.map_err(ScenarioError::from))
    }

    /// Tests that the cluster accepts new clients: adds a member to each running consumer group, and starts new
    /// consumer groups and producers.
    ///
    /// If a new client times out, records a failed check in the history. Returns an error if the producers cannot start
    /// for another reason.
    pub(crate) async fn add_new_clients(&mut self) -> Result<(), ScenarioError> {
        self.rebalance();
        self.check_new_clients().await?;
        self.add_new_producers().await
    }

    /// Adds producers with new ids to the load on the first topic.
    async fn add_new_producers(&mut self) -> Result<(), ScenarioError> {
        let topic = self.topics[0].clone();
        let started = self.start_load(&topic, LoadProfile::NewProducers).await;
        if started.is_ok() {
            // It has to end before a processor of its records.
            self.workloads.rotate_right(1);
        }
        self.expect_in_time(started)
    }

    /// Waits until the load needs no further reduction. Fails on a timeout.
    pub(super) async fn wait_until_load_is_carried(&self) -> Result<(), ScenarioError> {
        let control = LoadControl::new(&self.plan);
        poll_until_sync(
            "the cluster carries the load",
            self.progress_timeout(),
            || match control.decide_now(&self.context.recorder) {
                LoadDecision::Keep => Ok(()),
                LoadDecision::Observe | LoadDecision::Reduce(_) => Err(unmet!("acks are slow")),
            },
        )
        .await
        .map_err(ScenarioError::from)
    }

    /// Waits for a condition that needs an amount of records. `limit` holds for the usual load, and grows as far as the
    /// load is lower. Fails on a timeout, unless the load was reduced during the wait.
    pub(super) async fn wait_for_volume(
        &self,
        condition: &str,
        limit: Duration,
        mut check: impl AsyncFnMut() -> Result<(), Unmet>,
    ) -> Result<(), ScenarioError> {
        let divisor = || match self.plan.rate {
            Some(rate) => USUAL_RATE.div_ceil(rate),
            None => self.context.recorder.load().divisor.into(),
        };
        loop {
            let at_start = divisor();
            let result = poll_until(condition, limit * at_start, &mut check).await;
            if result.is_ok() || divisor() == at_start {
                return result.map_err(ScenarioError::from);
            }
        }
    }

    /// The transaction protocols that all brokers offer, the oldest first. Fails if one does not respond in time, or with
    /// [`ScenarioError::Unsupported`] if one has no transactions.
    pub(crate) async fn transaction_protocols(
        &self,
    ) -> Result<&'static [TransactionProtocol], ScenarioError> {
        let connect = async || {
            let all = self
                .context
                .brokers
                .values()
                .map(|addr| Connection::open(addr, self.timeout()));
            Ok(futures::future::try_join_all(all).await?)
        };
        let brokers = poll_until(
            "every broker lists its versions",
            self.progress_timeout(),
            connect,
        )
        .await?;
        if !brokers.iter().all(Connection::offers::<EndTxnRequest>) {
            return Err(ScenarioError::Unsupported(
                "the brokers do not offer transactions".into(),
            ));
        }
        if brokers.iter().any(|broker| broker.transaction_version < 2) {
            return Ok(&[TransactionProtocol::Classic]);
        }
        Ok(&[TransactionProtocol::Classic, TransactionProtocol::NewEpochs])
    }

    /// Starts clients that process the records of `input` in transactions and write to `output`. Their sessions use the
    /// `protocols` in turn. `input` must be under load.
    pub(crate) fn start_processors(
        &mut self,
        input: &LoadTopic,
        output: &LoadTopic,
        protocols: &'static [TransactionProtocol],
    ) {
        let mut workload = Workload::start_transactional(
            &self.context,
            [input, output],
            self.plan.size,
            protocols,
        );
        // Processors have no schedule: they write a record for each one that they read.
        workload.expected_rate = self.expected_rate(input);
        self.workloads.push(workload);
        self.loaded.push(output.clone());
    }

    /// Stops the test producers of `topic`, waits until its consumers have read the last acked record, and stops them,
    /// too. A timeout is recorded as a failed check in the history, and the result is still `Ok`.
    pub(crate) async fn end_load(&mut self, topic: &LoadTopic) -> Result<(), ScenarioError> {
        self.end_loads(|number| number == topic.number).await
    }

    /// Stops the producers of all topics, waits until the consumers have read the last acked record, and then stops the
    /// remaining test clients. A timeout is not returned as an error, but recorded as a failed check in the history.
    pub(crate) async fn end_all_load(&mut self) -> Result<(), ScenarioError> {
        self.step("finishing the load");
        self.end_loads(|_| true).await
    }

    /// A missed deadline is recorded, and the scenario goes on: the logs may show the reason.
    async fn end_loads(&mut self, is_ending: impl Fn(u32) -> bool) -> Result<(), ScenarioError> {
        self.loaded.retain(|topic| !is_ending(topic.number));
        match self.drain(&is_ending).await {
            Ok(()) => {
                self.expect(DRAINED, Ok(()));
                let goals = self.consumer_goals(&is_ending, GoalKind::LastRecord);
                self.consumers_reach("the last record", &goals).await?;
            }
            // No wait follows: the groups of aborted processors would seem to starve in it.
            late => self.expect_in_time(late)?,
        }
        let ending = self.workloads.extract_if(.., |load| is_ending(load.topic));
        futures::future::join_all(ending.map(Workload::end)).await;
        Ok(())
    }

    /// Stops the producers, and waits until every pending record is acked or rejected.
    async fn drain(&mut self, is_ending: impl Fn(u32) -> bool) -> Result<(), ScenarioError> {
        let limit = self.progress_timeout();
        let recorder = &self.context.recorder;
        // One after the other, because a processor ends only after the producers of its input.
        for workload in self
            .workloads
            .iter_mut()
            .filter(|load| is_ending(load.topic))
        {
            workload.stop_load();
            let topic = &self.topics[workload.topic as usize];
            let pending = || {
                let acked: i64 = topic
                    .all_partitions()
                    .map(|one| recorder.acked_end(one))
                    .sum();
                let why = || String::from("some records were still pending");
                (!workload.producers_have_ended()).then(|| (acked, why()))
            };
            while_advancing(DRAINED, limit, self.plan.rate, pending).await?;
        }
        Ok(())
    }

    /// Waits until each consumer and consumer group has read a record that was acked at or after `since`, a time
    /// measured from the start of the scenario. Call this before ending a fault, to detect consumers that stall during
    /// the fault.
    ///
    /// A timeout is recorded as a failed check instead of being returned, so that the scenario continues.
    pub(crate) async fn wait_for_consumers(&self, since: Micros) -> Result<(), ScenarioError> {
        let mut goals = self.consumer_goals(|_| true, GoalKind::NewRecord { since });
        let is_excepted = |goal: &Goal| {
            self.blocked
                .iter()
                .any(|exception| exception.covers(goal.client, goal.partition))
        };
        self.context.recorder.with_history(|history| {
            let has_failed = history
                .expectations
                .iter()
                .map(|one| &one.found)
                .any(|found| matches!(found, ExpectationResult::Broken { .. }));
            goals.retain(|goal| {
                !has_failed && !is_excepted(goal) && !is_source_down(history, goal.client)
            });
        });
        self.consumers_reach("a new record", &goals).await
    }

    /// A goal for each consumer and group of some topics.
    fn consumer_goals(&self, is_selected: impl Fn(u32) -> bool, kind: GoalKind) -> Vec<Goal> {
        let goals = self
            .workloads
            .iter()
            .filter(|load| is_selected(load.topic))
            .flat_map(Workload::consumers)
            .map(|&(client, partition)| {
                let recorder = &self.context.recorder;
                let acked =
                    recorder.with_history(|history| readable_offsets(history, client, partition));
                let ack = match kind {
                    GoalKind::NewRecord { since } => acked.iter().find(|ack| ack.at >= since),
                    GoalKind::LastRecord => acked.last(),
                };
                let end = ack.map_or(0, |ack| ack.end);
                Goal {
                    client,
                    partition,
                    end: end.min(self.required_end_offset(partition)),
                    acked_at: ack.map_or_default(|ack| ack.at),
                    kind,
                }
            });
        goals.collect()
    }

    async fn consumers_reach(&self, what: &str, goals: &[Goal]) -> Result<(), ScenarioError> {
        let what = format!("consumers and groups get to {what}");
        let missed = || {
            self.context.recorder.with_history(|history| {
                goals.iter().enumerate().find_map(|(place, goal)| {
                    let position = goal.position(history);
                    let at = position.map_or(0, |position| position.end);
                    (!goal.is_reached(history, position))
                        .then(|| ((place, at), goal.describe(history, at)))
                })
            })
        };
        let reached = while_advancing(&what, self.progress_timeout(), self.plan.rate, missed);
        self.expect_in_time(reached.await)
    }
}

/// Waits until `missing` returns `None`. Until then it returns a position, and a description of it. The
/// limit starts again when the position changes, because a client with a backlog is being served.
///
/// A backlog that outlasts [`LIMITS_FOR_BACKLOG`] limits is a timeout, too. With a `fixed_rate` it is
/// [`ScenarioError::Unsupported`], because a high enough rate outruns the clients of any cluster.
async fn while_advancing<P: PartialEq>(
    what: &str,
    limit: Duration,
    fixed_rate: Option<u32>,
    mut missing: impl FnMut() -> Option<(P, String)>,
) -> Result<(), ScenarioError> {
    let began = Instant::now();
    let within = limit * LIMITS_FOR_BACKLOG;
    while let Some((position, last)) = missing() {
        if began.elapsed() > within {
            return Err(match fixed_rate {
                Some(rate) => ScenarioError::Unsupported(format!(
                    "the clients were served, but could not keep up with --rate {rate}: {last}"
                )),
                None => ScenarioError::TimedOut(TimedOut {
                    what: what.to_owned(),
                    within,
                    last,
                }),
            });
        }
        poll_until(what, limit, async || match missing() {
            Some((now, last)) if now == position => Err(Unmet::Observed(last)),
            _ => Ok(()),
        })
        .await?;
    }
    Ok(())
}

/// The offset up to which a consumer has to read, or a group has to commit.
struct Goal {
    client: LoadClient,
    partition: TopicPartition,
    end: i64,
    /// When the record before `end` became readable.
    acked_at: Micros,
    kind: GoalKind,
}

#[derive(Clone, Copy)]
enum GoalKind {
    /// A record that was acked at or after this time.
    NewRecord {
        since: Micros,
    },
    LastRecord,
}

impl Goal {
    /// After a broker has lost acked records, it reuses their offsets. So reading a record that was sent later also meets
    /// the goal of a new record, even if its offset is below `end`.
    fn is_reached(&self, history: &History, position: Option<OffsetAtTime>) -> bool {
        let Some(position) = position else {
            return self.end <= 0;
        };
        let mut later_offsets = history
            .attempts
            .iter()
            .rev()
            .take_while(|attempt| attempt.answered >= self.acked_at)
            .filter(|attempt| attempt.partition == self.partition)
            .filter(|attempt| self.acked_at < attempt.intended && attempt.sent < position.at)
            .filter_map(ProduceAttempt::acked_offset);
        let wants_new_record = matches!(self.kind, GoalKind::NewRecord { .. });
        position.end >= self.end
            || (wants_new_record && later_offsets.any(|offset| offset < position.end))
    }

    fn position(&self, history: &History) -> Option<OffsetAtTime> {
        reached_offsets(history, self.client, self.partition).next_back()
    }

    fn describe(&self, history: &History, at: i64) -> String {
        let name = history.name_of(self.partition);
        format!("{}, {name}: at offset {at} of {}", self.client, self.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error that ends the wait for a client that never arrives, and moves by `step`.
    async fn wait_for_client(step: u64, fixed_rate: Option<u32>) -> ScenarioError {
        let mut position = 0;
        let missing = || {
            position += step;
            Some((position, String::new()))
        };
        let waited = while_advancing("", Duration::from_millis(5), fixed_rate, missing);
        waited.await.unwrap_err()
    }

    async fn given_up_after(step: u64) -> Duration {
        match wait_for_client(step, None).await {
            ScenarioError::TimedOut(TimedOut { within, .. }) => within,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn the_runner_waits_longer_for_a_progressing_client_than_for_a_stalled_one() {
        assert_eq!(given_up_after(0).await, Duration::from_millis(5));
        assert_eq!(given_up_after(1).await, Duration::from_millis(30));
    }

    #[tokio::test]
    async fn with_a_fixed_rate_a_stall_is_a_timeout_and_a_backlog_is_not() {
        let stall = wait_for_client(0, Some(20_000)).await;
        assert!(matches!(stall, ScenarioError::TimedOut(_)), "{stall}");
        let backlog = wait_for_client(1, Some(20_000)).await;
        assert!(
            matches!(backlog, ScenarioError::Unsupported(_)),
            "{backlog}"
        );
    }
}
