//! The words for the problems of a client, and of the run as a whole.

use chronik_client::ErrorCode;
use chronik_model::Refusal;
use chronik_supervisor::traffic::{BatchResult, FetchedRange, Resumption, Traffic};

use super::format::{describe_time, format_count, format_seconds};
use crate::checks::problem::{BatchPart, ClientProblem, Gap, RunProblem, Stall, StoredTwice};
use crate::finding::{Finding, FindingKind, Severity};

pub(super) struct ClientFindings<'a> {
    pub traffic: &'a Traffic,
    pub client_id: &'a str,
}

impl ClientFindings<'_> {
    /// Converts a problem of one of the application's Kafka clients, such as lost or duplicated records, into an entry
    /// for the report.
    pub(super) fn describe(&self, problem: ClientProblem<'_>) -> Finding {
        match problem {
            ClientProblem::Unacked(parts) => self
                .batches(
                    FindingKind::Unacked,
                    "sent, not stored, and not sent again",
                    &parts,
                )
                .detail("if the application reports failures to its caller, use --allow unacked"),
            ClientProblem::MayBeRetried(parts) => self.batches(
                FindingKind::Undecided,
                "may still be retried after the faults are healed",
                &parts,
            ),
            ClientProblem::InterruptedBeforeRetry(parts) => self.batches(
                FindingKind::Undecided,
                "not stored; the interruption may have prevented a retry",
                &parts,
            ),
            ClientProblem::UnackedOrRemoved(parts) => self.batches(
                FindingKind::Undecided,
                "not acknowledged and not found: either lost, or removed by deletion, retention or compaction",
                &parts,
            ),
            ClientProblem::LostAfterAck(parts) => self.lost(&parts),
            ClientProblem::ReusedSequence(parts) => self.reused_sequence(&parts),
            ClientProblem::TopicDeleted(parts) => {
                self.deleted(FindingKind::DeletedTopic, "lost", &parts)
            }
            ClientProblem::DeletedAfterFault(parts) => {
                self.deleted(FindingKind::Undecided, "lost after a fault", &parts)
            }
            ClientProblem::TransactionsDeleted(parts) => {
                self.deleted(FindingKind::Undecided, "in a torn transaction", &parts)
            }
            ClientProblem::TopicGone(parts) => self.batches(
                FindingKind::Undecided,
                "acknowledged in a topic that is gone, and that no client was seen to delete",
                &parts,
            ),
            ClientProblem::CommittedWithoutRequest(parts) => {
                self.torn("of an aborted or unfinished transaction committed", &parts)
            }
            ClientProblem::AbortedAfterCommit(parts) => {
                self.torn("of a committed transaction aborted", &parts)
            }
            ClientProblem::Duplicates(all) => self.duplicates(&all),
            ClientProblem::WeakAcks(acks) => self.finding(
                FindingKind::WeakAcks,
                format!("acks={acks} can lose records in a failover of Apache Kafka: set acks=all"),
            ),
            ClientProblem::NoIdempotence => self.finding(
                FindingKind::NoIdempotence,
                "a retry can repeat or reorder records: set enable.idempotence=true",
            ),
            ClientProblem::ConsumedAgain { records, fetches } => {
                self.consumed_again(records, &fetches)
            }
            ClientProblem::SkippedOffsets(gaps) => self.skipped(&gaps),
            ClientProblem::SkippedAfterManualChange(gaps) => self.skipped_after_change(&gaps),
            ClientProblem::IgnoredOffsetFetchError(jumps) => self.jumps(&jumps),
            ClientProblem::JumpedAtResumption(jumps) => self.possible_seek(&jumps),
            ClientProblem::Stuck(stalls) => self.stuck(&stalls),
            ClientProblem::NotChecked { topic } => self.finding(
                FindingKind::NotChecked,
                format!("its processing of {topic} was not checked: no rule has that input"),
            ),
        }
    }

    fn finding(&self, kind: FindingKind, message: impl Into<String>) -> Finding {
        Finding::new(kind, self.client_id, message)
    }

    fn batches(&self, kind: FindingKind, what: &str, parts: &[BatchPart<'_>]) -> Finding {
        let records = format_count(parts.iter().map(|part| part.records).sum(), "record");
        let finding = self.finding(kind, format!("{records} {what}"));
        if finding.severity == Severity::Error {
            // Its explanation has the example.
            return finding;
        }
        finding.examples(parts.iter().map(|part| self.attempt(*part)))
    }

    fn attempt(&self, BatchPart { batch, records }: BatchPart<'_>) -> String {
        let result = match batch.result {
            BatchResult::Acked { offset } => format!("acknowledged with offset {offset}"),
            BatchResult::Unacked { error, .. } => {
                error.map_or("no response".into(), |code| ErrorCode(code).name())
            }
        };
        let records = format_count(records, "record");
        let when = describe_time(self.traffic, batch.ended);
        format!("{} ({records}): {result} {when}", batch.partition)
    }

    fn lost(&self, parts: &[BatchPart<'_>]) -> Finding {
        if parts.iter().all(|part| part.batch.acks == 1) {
            return self.batches(
                FindingKind::Lost,
                "acknowledged by the leader and then lost: set acks=all",
                parts,
            );
        }
        self.batches(
            FindingKind::Lost,
            "acknowledged with acks=all, and then lost by the cluster",
            parts,
        )
    }

    fn reused_sequence(&self, parts: &[BatchPart<'_>]) -> Finding {
        let what = "acknowledged, but dropped as a repeated sequence number";
        self.batches(FindingKind::Lost, what, parts)
    }

    fn deleted(&self, kind: FindingKind, risk: &str, parts: &[BatchPart<'_>]) -> Finding {
        let what = format!(
            "may be {risk}: a client asked to delete or empty the topic before that was checked"
        );
        self.batches(kind, &what, parts)
            .detail("keep the topic until the verdict, for example with a new name for each test")
    }

    fn torn(&self, what: &str, parts: &[BatchPart<'_>]) -> Finding {
        self.batches(
            FindingKind::TornTransaction,
            &format!("{what} by the cluster"),
            parts,
        )
    }

    fn duplicates(&self, all: &[StoredTwice<'_>]) -> Finding {
        let records = format_count(all.iter().map(|twice| twice.part.records).sum(), "record");
        let what = if all.iter().all(|twice| twice.part.batch.idempotent) {
            "written twice: the service has sent them again, and idempotence covers only the retries of the Kafka client"
        } else {
            "written twice by retries: set enable.idempotence=true"
        };
        let examples = all.iter().map(|twice| {
            let [first, again] = twice.offsets;
            format!(
                "{}; stored from offset {first}, and again from offset {again}",
                self.attempt(twice.part)
            )
        });
        self.finding(FindingKind::Duplicate, format!("{records} {what}"))
            .examples(examples)
    }

    fn consumed_again(&self, records: u64, fetches: &[&FetchedRange]) -> Finding {
        let examples = fetches.iter().map(|fetch| {
            let offset = fetch.offsets.start;
            let when = describe_time(self.traffic, fetch.at);
            format!("{} from offset {offset} {when}", fetch.partition)
        });
        let message = format!("{} consumed again", format_count(records, "record"));
        self.finding(FindingKind::ConsumedAgain, message)
            .examples(examples)
            .detail("your processing must tolerate repeated records; the count includes records that the client had only prefetched")
    }

    fn skipped(&self, gaps: &[Gap<'_>]) -> Finding {
        let examples = gaps.iter().map(|Gap { commit, offsets }| {
            let first = offsets.start;
            let last = offsets.end - 1;
            let when = describe_time(self.traffic, commit.at);
            format!(
                "{} offsets {first} to {last}, committed {when}",
                commit.partition
            )
        });
        let group = &gaps[0].commit.group;
        let message = format!("group {group} committed past offsets that no member fetched");
        self.finding(FindingKind::SkippedOffsets, message)
            .examples(examples)
            .detail("check auto.offset.reset, and your calls of seek and commit")
    }

    fn skipped_after_change(&self, gaps: &[Gap<'_>]) -> Finding {
        let group = &gaps[0].commit.group;
        let message = format!(
            "could not test whether group {group} skips records by itself, because a user has changed the group or its topic"
        );
        self.finding(FindingKind::NotTested, message)
    }

    fn possible_seek(&self, jumps: &[&Resumption]) -> Finding {
        Finding {
            severity: Severity::Warning,
            ..self.jumps(jumps)
        }
        .detail("this is right only if the application seeks there on purpose")
    }

    fn jumps(&self, jumps: &[&Resumption]) -> Finding {
        let examples = jumps.iter().map(|jump| {
            let when = describe_time(self.traffic, jump.at);
            format!(
                "{} from offset {} instead of {} {when}",
                jump.partition, jump.position, jump.committed
            )
        });
        let message = format!(
            "group {} did not resume at its committed offset",
            jumps[0].group
        );
        self.finding(FindingKind::WrongStartOffset, message)
            .examples(examples)
    }

    fn stuck(&self, stalls: &[Stall<'_>]) -> Finding {
        let examples = stalls.iter().map(|stall| {
            let partition = stall.partition;
            let offset = stall.offset;
            let time = format_seconds(stall.time);
            format!("{partition} stayed at offset {offset} for {time}, although the cluster could serve it")
        });
        let message = "the consumer is alive and has lag, but commits no progress";
        self.finding(FindingKind::StuckGroup, message)
            .examples(examples)
    }
}

/// Converts a problem of the test run as a whole, such as the absence of any client traffic, into an entry for the
/// report.
pub(super) fn describe_run_problem(problem: RunProblem<'_>) -> Finding {
    let finding = |kind, message: &str| Finding::new(kind, super::THIS_RUN, message);
    match problem {
        RunProblem::UnreadConnections(count) => {
            let connections = format_count(count, "connection");
            finding(
                FindingKind::Undecided,
                &format!("{connections} could not be read: TLS, or an unknown request version"),
            )
            .detail("if the client uses TLS, set security.protocol=PLAINTEXT")
            .detail("if the client sends requests from before Kafka 2.1, upgrade its library")
        }
        RunProblem::Refused(refusal) => describe_refusal(refusal),
        RunProblem::RefusedRequest(name) => finding(
            FindingKind::RefusedRequest,
            &format!("the broker refused {name}, and closed the connection"),
        ),
        RunProblem::RecordingFull(at) => finding(
            FindingKind::Undecided,
            &format!(
                "the recording of requests was full at {}, so later ones were not checked",
                format_seconds(at)
            ),
        )
        .detail("use a new cluster or a shorter run"),
        RunProblem::NoTraffic => finding(
            FindingKind::NoTraffic,
            "no client produced or consumed a record",
        )
        .detail(
            "does the application connect to $KAFKA_BOOTSTRAP_SERVERS, and may it use its topics?",
        ),
        RunProblem::NoHit(fault) => finding(
            FindingKind::NoFault,
            &format!("the fault {fault} did not hit the application while it produced or consumed"),
        )
        .detail("so this run does not show whether the application survives that fault"),
        RunProblem::DoubtfulHit(fault) => finding(
            FindingKind::NoFault,
            &format!("the fault {fault} may have hit only a request that an ACL denies"),
        )
        .detail("with --allow denied, an injected error counts only if a later request of the same kind succeeds"),
        RunProblem::CommandFailed { code } => finding(
            FindingKind::CommandFailed,
            &format!("the command exited with code {code}"),
        ),
        RunProblem::UnconfirmedDeletion(topic) => finding(
            FindingKind::Undecided,
            &format!("a request to delete {topic} got no result, and a topic of that name still exists"),
        )
        .detail("its records from before that request could not be checked; repeat the test, and keep the topic until the verdict"),
        RunProblem::ResetByCommand => finding(
            FindingKind::Undecided,
            "the command has called `chronik-dev reset`, which discards the records before they are checked",
        )
        .detail("give each test its own topics instead, or call `chronik-dev verdict` before each reset, in a cluster of `up --client-links`"),
        RunProblem::CommandInterrupted { code: 0 } => finding(
            FindingKind::NotTested,
            "the command was interrupted and exited with 0; only its traffic until then was checked",
        ),
        RunProblem::CommandInterrupted { code } => finding(
            FindingKind::Undecided,
            &format!("the command was interrupted before it finished (exit code {code})"),
        )
        .detail(
            "let it run to its end; for a service that never exits, use `chronik-dev crash-test`",
        ),
    }
}

fn describe_refusal(refusal: &Refusal) -> Finding {
    let kind = match refusal {
        Refusal::Denied(_) => FindingKind::Denied,
        Refusal::Unsupported(_) => FindingKind::RefusedRequest,
    };
    let mut finding = Finding::new(kind, super::THIS_RUN, refusal.to_string());
    finding.details = refusal.remedies();
    match refusal {
        Refusal::Denied(denial) if denial.is_administrative => Finding {
            severity: Severity::Warning,
            ..finding
        },
        Refusal::Denied(_) => {
            finding.detail("--allow denied accepts a denial that the test expects")
        }
        Refusal::Unsupported(_) => finding,
    }
}
