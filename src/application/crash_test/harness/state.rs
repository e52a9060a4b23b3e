//! The methods by which the rounds read the state of a harness, and change a few parts of it.

use std::collections::BTreeMap;
use std::time::Duration;

use chronik_model::rule::Side;
use chronik_supervisor::traffic::{Activity, Partition};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Harness;
use crate::crash_test::checker::Checker;
use crate::crash_test::dependency::DependencyRelay;
use crate::crash_test::environment::Environment;
use crate::crash_test::error::{CrashTestError, Outcome};
use crate::crash_test::feed::{BadInput, FedRecord, Feed, Input, InputSelection};
use crate::crash_test::instances::Instances;
use crate::crash_test::notes::RoundNotes;
use crate::crash_test::profile::{OutputTopic, ServiceProfile, Trigger};
use crate::crash_test::servers::ServerWatch;
use crate::crash_test::{CrashTestPlan, Round};
use crate::round::SurvivedOutage;

impl Harness<'_> {
    pub(crate) fn plan(&self) -> &CrashTestPlan {
        &self.plan
    }

    pub(crate) fn environment(&self) -> &dyn Environment {
        &*self.environment
    }

    /// One for each dependency of the plan.
    pub(crate) fn relays(&self) -> &[DependencyRelay] {
        &self.relays
    }

    pub(crate) fn feed_state(&self) -> &Feed {
        &self.feed
    }

    pub(crate) fn instances(&self) -> &Instances {
        &self.instances
    }

    pub(crate) fn checker(&self) -> &Checker {
        &self.checker
    }

    /// The Kafka requests of the service, as counted at the last tick.
    pub(crate) fn activity(&self) -> &Activity {
        &self.activity
    }

    /// The Kafka requests of the service, as counted when the newest instance started.
    pub(crate) fn before_start(&self) -> &Activity {
        &self.before_start
    }

    /// The time from which the recorded traffic counts.
    pub(crate) fn cluster_started(&self) -> Instant {
        self.cluster_started
    }

    pub(crate) fn first_connected(&self) -> Instant {
        self.first_connected
    }

    pub(crate) fn profile(&self) -> &ServiceProfile {
        &self.profile
    }

    /// A round adds what it has learned about the service.
    pub(crate) fn profile_mut(&mut self) -> &mut ServiceProfile {
        &mut self.profile
    }

    /// Adds to the profile each output topic that has had a batch since this time of the recording, and is not in it yet.
    pub(crate) fn note_new_output_topics(&mut self, since: Duration, trigger: Option<Trigger>) {
        let known = &mut self.profile.output_topics;
        for name in self.checker.outputs_since(since) {
            if known.iter().all(|topic| topic.name != name) {
                let name = name.to_owned();
                known.push(OutputTopic { name, trigger });
            }
        }
    }

    /// Names the error of a sweep to which a failure from now on is narrowed down. `None` stands for the whole sweep.
    pub(crate) fn note_hit_error(&mut self, error: Option<Round>) {
        self.round_notes.last_hit_error = error;
    }

    pub(crate) fn last_hit_error(&self) -> Option<Round> {
        self.round_notes.last_hit_error
    }

    pub(crate) fn note_outage(&mut self, outage: SurvivedOutage) {
        self.round_notes.outage = Some(outage);
    }

    /// Notes that the service has exited long after its last attempt to write. `at` is a time of the outage between the two.
    pub(crate) fn note_pause_before_exit(&mut self, at: Duration) {
        let earliest = self.round_notes.pause_before_exit.get_or_insert(at);
        *earliest = at.min(*earliest);
    }

    pub(in crate::crash_test) fn pause_before_exit(&self) -> Option<Duration> {
        self.round_notes.pause_before_exit
    }

    /// Ends each further outage of this round after `limit`.
    pub(in crate::crash_test) fn limit_outages(&mut self, limit: Duration) {
        self.round_notes.outage_limit = Some(limit);
    }

    pub(crate) fn outage_limit(&self) -> Option<Duration> {
        self.round_notes.outage_limit
    }

    pub(crate) fn note_second_instance_warning(&mut self, message: String) {
        self.round_notes.second_instance = Some(message);
    }

    pub(in crate::crash_test) fn server_watch(&self) -> &ServerWatch {
        &self.server_watch
    }

    /// Leaves out the servers that the test has started, and that the service does not need for its records. A server that
    /// it has used only before its first record may be for dead letters. `before` has the numbers of messages until then.
    pub(crate) fn drop_unused_servers(&mut self, before: &[u64]) {
        let allows_dead_letters = self.plan.allows_dead_letters();
        for (index, before) in before.iter().enumerate().rev() {
            let count = self.relays[index].message_count();
            let is_used = count > *before || (allows_dead_letters && count > 0);
            if !is_used && self.plan.dependencies[index].compose_service().is_some() {
                self.plan.dependencies.remove(index);
                self.relays.remove(index);
            }
        }
    }

    /// Call this when the first outputs have shown that the service reaches the cluster.
    pub(crate) fn end_setup(&mut self) {
        self.server_watch.end_setup();
    }

    pub(crate) fn watch_waiting_for(&self) -> watch::Receiver<String> {
        self.waiting_for.subscribe()
    }

    /// Tells the user what the round waits for, such as `a commit`.
    pub(crate) fn show_waiting_for(&self, event: &str) {
        self.waiting_for.send_replace(event.into());
    }

    /// Takes the next records of the feed, for a round that writes them itself.
    pub(crate) fn next_records(&mut self, input: Input) -> Outcome<Vec<FedRecord>> {
        Ok(self.feed.next_records(input)?)
    }

    /// Runs `action`, and feeds only the records of `selection` meanwhile.
    pub(crate) async fn with_only_input(
        &mut self,
        selection: &InputSelection,
        action: impl AsyncFn(&mut Self) -> Outcome,
    ) -> Outcome {
        self.feed.select(Some(selection));
        let outcome = action(self).await;
        self.feed.select(None);
        outcome
    }

    /// Makes the rules ignore the inputs from `starts` to the end of what has been read.
    pub(crate) fn ignore_inputs_since(&mut self, starts: &BTreeMap<Partition, i64>) {
        self.checker.ignore_inputs_since(starts);
    }

    /// Notes that the fed records from `starts` to the end of what has been read are bad, and so need no output.
    pub(crate) fn note_bad_inputs_since(
        &mut self,
        starts: &BTreeMap<Partition, i64>,
        kind: BadInput,
    ) {
        for (partition, end) in self.checker.input_ends() {
            if let Some(start) = starts.get(&partition)
                && self.plan.feed.topics.contains_key(&*partition.topic)
            {
                let bad_inputs = &mut self.checker.topics.bad_inputs;
                bad_inputs.entry(partition).or_default().extend(*start..end);
            }
        }
        self.checker.topics.has_unreadable_input |= kind != BadInput::Repeated;
    }

    /// Notes that a fault has hit a write to each store for which `was_hit` is true.
    pub(crate) fn note_tested_stores(&mut self, was_hit: impl Fn(&Side) -> bool) {
        self.checker.untested_stores.retain(|store| !was_hit(store));
    }

    /// Forgets how the instances of the round have ended, and returns its notes.
    pub(in crate::crash_test) fn end_round(&mut self) -> RoundNotes {
        self.requested_topics.last_of_round = None;
        self.instances.has_exited_before_children = false;
        self.instances.may_have_killed_children = false;
        std::mem::take(&mut self.round_notes)
    }

    /// Stops the service without recording that as a fault. Fails if a client stays connected.
    pub(crate) async fn shut_down(&mut self) -> Result<(), CrashTestError> {
        self.instances.terminate_all().await?;
        self.confirm_disconnected().await
    }
}
