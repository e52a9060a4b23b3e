//! Checks every record that a client reads: it must have been sent to the same partition before the
//! read, must not have been rejected, and must have a correct checksum.
//!
//! A produce request is recorded when it ends, but clients can read its records earlier. In a
//! truncated history the request may therefore be missing, and the result is "unknown".

use chronik_platform::host::HashSet;

use crate::checker::facts::{ContentId, ContentKind, HistoryIndex, UnsentContent};
use crate::checker::findings::{ViolationLocation, ViolationLog};
use crate::history::{Micros, ReadAnswer, Records, TopicPartition};

/// Reports phantom records. A record is a phantom if it was read from a partition, but no recorded Produce request
/// could have written it there.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let mut reported = HashSet::default();
    for read in &facts.history.reads {
        if let ReadAnswer::Records { records, .. } = &read.answer {
            let batch = ReadRecords {
                partition: read.partition,
                answered: read.answered,
                records,
            };
            batch.look(facts, &mut reported, findings);
        }
    }
    for replica in &facts.history.replicas {
        let batch = ReadRecords {
            partition: replica.partition,
            answered: replica.ended,
            records: &replica.records,
        };
        batch.look(facts, &mut reported, findings);
    }
    for read in &facts.history.stable_reads {
        let batch = ReadRecords {
            partition: read.partition,
            answered: read.answered,
            records: &read.records,
        };
        batch.look(facts, &mut reported, findings);
    }
}

/// The records of one fetch, or of one replica.
struct ReadRecords<'a> {
    partition: TopicPartition,
    answered: Micros,
    records: &'a Records,
}

impl ReadRecords<'_> {
    fn look(
        &self,
        facts: &HistoryIndex<'_>,
        reported: &mut HashSet<(TopicPartition, i64, ContentId)>,
        findings: &mut ViolationLog<'_>,
    ) {
        let number = facts.partition_index(self.partition);
        facts
            .contents
            .for_each_record(self.records, |offset, content| {
                findings.examined += 1;
                if self.is_expected(facts, number, content)
                    || !reported.insert((self.partition, offset, content))
                {
                    return;
                }
                let mut place = ViolationLocation::offset(self.partition, offset);
                if let ContentKind::Sent(index) = facts.contents.kind(content) {
                    place = place.with_value(facts.contents.values.id(index));
                }
                let what = |name: &str| {
                    let why = Self::why(facts, number, content);
                    format!("offset {offset} of {name} holds {why}")
                };
                match facts.contents.kind(content) {
                    ContentKind::UnsentContent(UnsentContent::Unexpected(..)) => {
                        findings.record_violation(place, what);
                    }
                    _ => findings.report_unless_truncated(place, what),
                }
            });
    }

    fn is_expected(&self, facts: &HistoryIndex<'_>, number: usize, content: ContentId) -> bool {
        let sent = facts.sent.get(content.0 as usize);
        sent.is_some_and(|sent| {
            sent.partition as usize == number && sent.storable_since <= self.answered
        })
    }

    fn why(facts: &HistoryIndex<'_>, number: usize, content: ContentId) -> String {
        let shown = facts.contents.describe(content);
        let Some(sent) = facts.sent.get(content.0 as usize) else {
            return shown;
        };
        if sent.partition as usize != number {
            let meant = facts.partitions[sent.partition as usize];
            return format!(
                "{shown}, which was sent to {}",
                facts.history.name_of(meant)
            );
        }
        if sent.is_rejected() {
            return format!("{shown}, which was rejected");
        }
        format!("{shown}, which was read before an attempt could have stored it")
    }
}

#[cfg(test)]
mod tests {
    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{
        HistoryBuilder, THERE, lost, plain, read, unexpected,
    };
    use crate::checker::{Invariant, check_history};
    use crate::history::{Event, ProduceOutcome, Read, UnexpectedKind};

    fn result(history: HistoryBuilder) -> InvariantResult {
        history.result(Invariant::NoPhantomRecords)
    }

    #[test]
    fn the_phantom_record_check_passes_if_every_consumed_value_was_produced() {
        let history = HistoryBuilder::new().acked(1, 0).send(plain(2, 20, lost()));
        assert_eq!(
            result(history.read(0, 40, &[(0, 1), (1, 2)])),
            InvariantResult::Passed
        );
        assert_eq!(
            result(HistoryBuilder::new().acked(1, 0)),
            InvariantResult::Unknown
        );
    }

    #[test]
    fn the_check_fails_if_the_replicas_contain_a_record_that_no_producer_sent() {
        let history = HistoryBuilder::new().acked(1, 0).copies(&[1, 5]);
        assert_eq!(result(history), InvariantResult::Failed);
    }

    #[test]
    fn the_check_fails_if_the_replicas_contain_a_rejected_record() {
        let refused = plain(2, 30, ProduceOutcome::Failed { code: 29 });
        let history = HistoryBuilder::new()
            .acked(1, 0)
            .send(refused)
            .copies(&[1, 2]);
        assert_eq!(result(history), InvariantResult::Failed);
    }

    #[test]
    fn the_check_fails_if_a_fetch_returns_a_record_produced_to_another_partition() {
        let astray = Read {
            partition: THERE,
            ..read(0, 50, 1, &[(0, 1)])
        };
        let history = HistoryBuilder::new().acked(1, 0).event(Event::Read(astray));
        assert_eq!(result(history), InvariantResult::Failed);
    }

    #[test]
    fn the_check_fails_if_a_consumer_reads_a_record_before_a_producer_sent_it() {
        let history = HistoryBuilder::new().acked(10, 0).read(0, 20, &[(0, 10)]);
        assert_eq!(result(history), InvariantResult::Failed);
    }

    #[test]
    fn the_check_fails_if_a_consumer_reads_a_record_that_is_corrupt_or_was_never_produced() {
        for kind in [UnexpectedKind::Corrupt, UnexpectedKind::Foreign] {
            let history = HistoryBuilder::new()
                .acked(1, 0)
                .event(Event::Read(unexpected(1, 50, kind)));
            assert_eq!(result(history), InvariantResult::Failed);
        }
    }

    #[test]
    fn the_phantom_record_check_is_unknown_for_a_truncated_history() {
        let mut reported = HistoryBuilder::new()
            .acked(1, 0)
            .read(0, 50, &[(0, 1), (1, 2)])
            .finish();
        reported.end = None;
        let report = check_history(&reported);
        assert_eq!(
            report.invariant(Invariant::NoPhantomRecords).result,
            InvariantResult::Unknown
        );
    }

    #[test]
    fn the_check_fails_if_a_rejected_record_is_read_before_the_producer_retries() {
        let rejected = plain(1, 10, ProduceOutcome::Failed { code: 19 });
        let history = HistoryBuilder::new().send(rejected).read(0, 20, &[(0, 1)]);
        let retry = plain(1, 30, ProduceOutcome::Ok { base: 0 });
        assert_eq!(result(history.send(retry)), InvariantResult::Failed);
    }

    #[test]
    fn the_checker_explains_that_a_record_found_in_the_log_was_rejected_when_produced() {
        let rejected = plain(1, 10, ProduceOutcome::Failed { code: 29 });
        let history = HistoryBuilder::new().send(rejected).copies(&[1]);
        let text = history.violation(Invariant::NoPhantomRecords).what;
        assert!(text.contains("which was rejected"), "{text}");
    }
}
