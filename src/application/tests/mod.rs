//! Each finding has a run that shows it, and a similar one that does not. A record is one letter,
//! which is also its key.

mod acked;
mod denials;
mod explanations;
mod recovery;
mod rules;
mod shared_outputs;

use chronik_model::NodeId;
use chronik_protocol::records::Record;
use chronik_report::Conclusion;
use chronik_supervisor::traffic::*;
use chronik_supervisor::{Fault, FaultId, ProcessFault, ServiceFault};

use super::finding::FindingKind::*;
use super::outcome::{BatchState, Listing, PartitionLog};
use super::*;
use crate::fault::RunFault;
use crate::report::application_html;

const APP_KILL: Fault = Fault::Application(ServiceFault::Kill);
const KILL: Fault = Fault::Process(NodeId(1), ProcessFault::Kill);

/// One client in one group. Each event takes a second.
type Run = Recording;

fn partition(topic: &str) -> Partition {
    Partition {
        topic: topic.into(),
        index: 0,
    }
}

fn record(offset: i64, text: &str) -> Record {
    let text = Some(text.to_owned().into());
    Record {
        offset,
        timestamp: 0,
        key: text.clone(),
        value: text,
        headers: Vec::new(),
    }
}

fn run() -> Run {
    let client = Client {
        id: "<app>".into(),
        groups: ["billing".into()].into(),
        ..Client::default()
    };
    let logs = ["in", "web", "out", "dead"].map(|topic| {
        (
            partition(topic),
            PartitionLog::new(topic.parse().into_iter()),
        )
    });
    Run {
        traffic: Traffic {
            clients: vec![client],
            ..Traffic::default()
        },
        topics: Topics {
            logs: logs.into(),
            ..Topics::default()
        },
        ..Run::default()
    }
}

impl Run {
    fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    fn after(self, seconds: u64) -> Self {
        self.with(|run| run.traffic.now += Duration::from_secs(seconds))
    }

    fn expect(self, rule: &str) -> Self {
        self.with(|run| run.options.rules.push(rule.parse().unwrap()))
    }

    fn log(&mut self, topic: &str) -> &mut PartitionLog {
        self.topics.logs.get_mut(&partition(topic)).unwrap()
    }

    fn last_stored(self, topic: &str, state: BatchState) -> Self {
        self.with(|run| run.log(topic).batches.last_mut().unwrap().state = state)
    }

    /// Lets time pass while the consumer sends heartbeats.
    fn alive_for(self, seconds: u64) -> Self {
        self.after(seconds)
            .with(|run| run.traffic.clients[0].last_active = Some(run.traffic.now))
    }

    fn stored(mut self, topic: &str, letters: &str) -> Self {
        let log = self.log(topic);
        let records: Vec<_> = (log.end..)
            .zip(letters.chars())
            .map(|(offset, letter)| record(offset, &letter.to_string()))
            .collect();
        let mut batch = log.summarize_batch(
            topic,
            &records,
            &chronik_registry::client::Decoder::default(),
        );
        batch.digests = letters.bytes().map(u64::from).collect();
        log.batches.push(batch);
        log.end += letters.len() as i64;
        self
    }

    fn sent(mut self, letters: &str, result: BatchResult) -> Self {
        let now = self.traffic.now;
        self.traffic.batches.push(SentBatch {
            client: 0,
            connection: 0,
            partition: partition("out"),
            crc: crc32c::crc32c(letters.as_bytes()),
            timestamp_ms: 0,
            records: letters.len() as u32,
            acks: -1,
            idempotent: true,
            transactional: false,
            producer: Some(chronik_supervisor::traffic::ProducerEpoch { id: 1, epoch: 0 }),
            sequence: letters.bytes().next().map_or(0, i32::from),
            first_digest: letters.bytes().next().map(u64::from),
            sent: now,
            ended: now,
            result,
        });
        self.after(1)
    }

    fn last(self, change: impl FnOnce(&mut SentBatch)) -> Self {
        self.with(|run| change(run.traffic.batches.last_mut().unwrap()))
    }

    fn acked(self, letters: &str) -> Self {
        let offset = self.topics.logs[&partition("out")].end;
        self.stored("out", letters)
            .sent(letters, BatchResult::Acked { offset })
    }

    fn failed(self, letters: &str) -> Self {
        let digests = letters.bytes().map(u64::from).collect();
        self.sent(
            letters,
            BatchResult::Unacked {
                error: None,
                digests,
            },
        )
    }

    fn fetched(mut self, from: i64, to: i64) -> Self {
        let at = self.traffic.now;
        self.traffic.clients[0].last_active = Some(at);
        self.traffic.fetches.push(FetchedRange {
            client: 0,
            connection: 0,
            partition: partition("in"),
            offsets: from..to,
            records: to.abs_diff(from),
            at,
        });
        self.after(1)
    }

    fn committed(mut self, offset: i64) -> Self {
        self.topics
            .committed
            .insert("billing".into(), [(partition("in"), offset)].into());
        self.traffic.commits.push(CommittedOffset {
            client: 0,
            group: "billing".into(),
            partition: partition("in"),
            offset,
            transactional: false,
            at: self.traffic.now,
        });
        self.after(1)
    }

    /// Closes the connection of the last fetch.
    fn disconnected(mut self) -> Self {
        let connection = self.traffic.fetches.last().unwrap().connection;
        self.traffic.closed.insert(connection, self.traffic.now);
        self
    }

    fn fault(mut self, fault: Fault) -> Self {
        let began = self.traffic.now;
        self.traffic.faults.push(FaultPeriod {
            id: FaultId(1),
            fault,
            began,
            ended: Some(began),
            election: None,
        });
        self
    }

    /// Requests a fault, whose injections are those of [`Self::fault`].
    fn requests(mut self, fault: RunFault) -> Self {
        let injections = vec![FaultId(1)];
        self.options
            .faults
            .push(RequestedFault { fault, injections });
        self
    }

    fn report(self) -> ApplicationReport {
        ApplicationReport::new(self)
    }

    #[track_caller]
    fn finds(self, expected: &[FindingKind]) -> ApplicationReport {
        let report = self.report();
        let kinds: Vec<_> = report
            .findings
            .iter()
            .map(|finding| finding.kind)
            .filter(|kind| *kind != NotChecked)
            .collect();
        assert_eq!(kinds, expected, "{:#?}", report.findings);
        report
    }
}

#[test]
fn the_checker_reports_a_record_as_unacked_if_every_attempt_to_produce_it_failed() {
    let report = run().failed("ab").failed("ab").acked("a").finds(&[Unacked]);
    assert_eq!(
        (report.clients[0].produced, report.clients[0].acked),
        (2, 1)
    );
    run().failed("ab").acked("a").acked("bc").finds(&[]);
    run().failed("a").stored("out", "a").finds(&[]);
    run()
        .failed("a")
        .last(|batch| batch.transactional = true)
        .finds(&[]);
}

#[test]
fn the_checker_reports_no_loss_for_a_send_that_failed_just_before_a_producer_kill() {
    let goes_on = run()
        .failed("a")
        .acked("b")
        .last(|batch| (batch.timestamp_ms, batch.sent) = (1, Duration::from_millis(1)));
    goes_on
        .with(|run| run.traffic.now /= 2)
        .fault(APP_KILL)
        .finds(&[Unacked]);
    run().failed("a").fault(APP_KILL).finds(&[]);
    run().failed("a").after(5).fault(APP_KILL).finds(&[Unacked]);
}

#[test]
fn a_failed_send_of_an_interrupted_command_is_an_error_only_if_it_exits_with_success() {
    let interrupted = |code| {
        run()
            .failed("a")
            .with(|run| run.options.interrupted_with = Some(code))
    };
    interrupted(143).finds(&[FindingKind::Undecided; 2]);
    interrupted(0).finds(&[Unacked, FindingKind::NotTested]);
}

#[test]
fn the_checker_is_unknown_about_a_failed_send_if_the_topic_was_deleted() {
    let deleted = |run: &mut Run| run.topics.logs.clear();
    run().failed("a").with(deleted).finds(&[Undecided]);
    run()
        .failed("a")
        .acked("a")
        // The recorder drops the digest when a client deletes the topic.
        .last(|batch| batch.first_digest = None)
        .with(deleted)
        .finds(&[]);
}

#[test]
fn the_checker_reports_a_batch_that_a_producer_retry_stored_twice() {
    let stored = || run().failed("ab").stored("out", "ab");
    stored().acked("abc").finds(&[Duplicate]);
    stored()
        .sent("ab", BatchResult::Acked { offset: 0 })
        .finds(&[]);
    run().acked("a").acked("a").finds(&[]);
    run()
        .acked("a")
        .acked("a")
        .last(|batch| batch.connection = 1)
        .finds(&[Duplicate]);
}

#[test]
fn the_application_checker_reports_a_producer_that_uses_acks_1() {
    run()
        .acked("a")
        .last(|batch| batch.acks = 1)
        .finds(&[WeakAcks]);
    run()
        .sent("a", BatchResult::Acked { offset: 0 })
        .last(|batch| batch.acks = 1)
        .finds(&[Lost, WeakAcks]);
}

#[test]
fn the_strict_and_allow_options_change_which_findings_fail_a_run() {
    let plain = || run().acked("a").last(|batch| batch.idempotent = false);
    assert_eq!(
        plain().finds(&[NoIdempotence]).conclusion(),
        Conclusion::Pass
    );
    assert_eq!(
        plain()
            .with(|run| run.options.strict = true)
            .report()
            .conclusion(),
        Conclusion::Fail
    );
    let allowed = run()
        .failed("a")
        .with(|run| run.options.allowed.push(Unacked));
    assert_eq!(allowed.report().conclusion(), Conclusion::Pass);
}

#[test]
fn the_verdict_is_unknown_if_no_traffic_or_no_requested_fault_was_observed() {
    assert_eq!(run().finds(&[NoTraffic]).conclusion(), Conclusion::Unknown);
    run().acked("a").expect("in -> out").finds(&[Undecided]);
    let unharmed = run().acked("a").requests(RunFault::LeaderKill);
    assert_eq!(unharmed.finds(&[NoFault]).conclusion(), Conclusion::Unknown);
}

#[test]
fn a_fault_that_the_application_injects_itself_is_no_evidence_for_a_requested_one() {
    let kill = Fault::Process(
        chronik_model::NodeId(1),
        chronik_supervisor::ProcessFault::Kill,
    );
    let hit = run().requests(RunFault::LeaderKill).fault(kill).acked("a");
    hit.clone().finds(&[]);
    hit.with(|run| run.traffic.faults[0].id = FaultId(2))
        .finds(&[NoFault]);
}

#[test]
fn the_checker_reports_offsets_that_a_consumer_group_fetched_twice_or_skipped() {
    run().fetched(3, 5).fetched(5, 9).committed(9).finds(&[]);
    let report = run().fetched(0, 5).fetched(3, 9).finds(&[ConsumedAgain]);
    assert_eq!(
        (report.clients[0].consumed, report.clients[0].consumed_again),
        (9, 2)
    );
    run().fetched(0, 5).fetched(7, 9).committed(5).finds(&[]);
    run()
        .fetched(0, 5)
        .fetched(7, 9)
        .committed(9)
        .finds(&[SkippedOffsets]);
    run().fetched(0, 5).committed(6).finds(&[SkippedOffsets]);
    let after_reset = |group: &str| {
        let reset = ManualChange::ResetGroup(group.into());
        run()
            .with(|run| run.traffic.manual_changes = [reset].into())
            .fetched(0, 5)
            .committed(6)
    };
    after_reset("billing").finds(&[FindingKind::NotTested]);
    after_reset("other").finds(&[SkippedOffsets]);
}

#[test]
fn the_report_does_not_count_a_producers_idle_time_as_an_outage() {
    let outage = |created_ms| {
        let run = run().acked("a").fault(KILL).after(9).acked("b");
        run.last(|batch| batch.timestamp_ms = created_ms)
            .report()
            .clients[0]
            .outage_ms
    };
    assert_eq!((outage(1_000), outage(10_000)), (Some(9_000.0), None));
}

#[test]
fn merging_two_metadata_responses_keeps_the_partition_leader_with_the_higher_epoch() {
    use chronik_client::admin::{ClusterView, PartitionView, TopicView};
    use chronik_model::NodeId;
    let view = |leader, epoch| {
        let partitions = vec![PartitionView {
            index: 0,
            leader: Some(NodeId(leader)),
            epoch,
            replicas: Vec::new(),
            isr: Vec::new(),
            error: None,
        }];
        ClusterView {
            cluster_id: None,
            controller: None,
            brokers: Vec::new(),
            topics: vec![TopicView {
                name: "a".into(),
                id: None,
                internal: false,
                error: None,
                partitions,
            }],
        }
    };
    assert_eq!(view(1, 4).merge(view(2, 5)), view(2, 5));
    assert_eq!(view(2, 5).merge(view(1, 4)), view(2, 5));
}

#[test]
fn the_checker_does_not_report_a_record_as_lost_while_its_output_may_still_appear() {
    let behind = || run().expect("in -> out").stored("in", "ab").acked("a");
    behind().finds(&[Pending]);
    behind()
        .with(|run| run.topics.input_ends = [(partition("in"), 1)].into())
        .finds(&[]);
    behind()
        .with(|run| {
            run.topics
                .logs
                .get_mut(&partition("out"))
                .unwrap()
                .is_complete = false;
        })
        .finds(&[Undecided]);
    let retrying =
        |run: &mut Run| (run.traffic.faults[0].ended, run.traffic.open_connections) = (None, 1);
    run()
        .fault(KILL)
        .failed("a")
        .with(retrying)
        .finds(&[Undecided]);
}
