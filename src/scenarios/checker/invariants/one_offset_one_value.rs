//! Checks that an offset of a partition never shows two different values.
//!
//! All acks, reads and replicas must agree at any time.

use crate::checker::facts::{ContentKind, ContentsByOffset, HistoryIndex};
use crate::checker::findings::{ViolationLocation, ViolationLog};

/// Reports a violation for each partition offset at which two different record values were observed.
pub(super) fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let present = facts.offsets.iter().map(ContentsByOffset::offsets);
    findings.examined = present.map(|offsets| offsets.len() as u64).sum();
    for conflict in &facts.conflicts {
        let mut place = ViolationLocation::offset(conflict.partition, conflict.offset);
        if let ContentKind::Sent(index) = facts.contents.kind(conflict.first) {
            place = place.with_value(facts.contents.values.id(index));
        }
        findings.record_violation(place, |name| {
            format!(
                "{name} has {} at offset {}, and also {}",
                facts.contents.describe(conflict.first),
                conflict.offset,
                facts.contents.describe(conflict.other),
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::checker::Invariant;
    use crate::checker::findings::InvariantResult;
    use crate::checker::tests::history_builder::{HistoryBuilder, unexpected};
    use crate::history::{Event, UnexpectedKind};

    fn result(history: HistoryBuilder) -> InvariantResult {
        history.result(Invariant::OneOffsetOneValue)
    }

    #[test]
    fn the_check_passes_if_acks_fetches_and_replicas_agree_on_the_value_at_each_offset() {
        let history = HistoryBuilder::new()
            .acked(1, 0)
            .read(0, 20, &[(0, 1)])
            .copies(&[1]);
        assert_eq!(result(history), InvariantResult::Passed);
        assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
    }

    #[test]
    fn the_checker_reports_two_different_records_acked_at_the_same_offset() {
        assert_eq!(
            result(HistoryBuilder::new().acked(1, 0).acked(2, 0)),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_checker_reports_a_fetched_value_that_differs_from_the_one_acked_at_its_offset() {
        let history = HistoryBuilder::new().acked(1, 0).acked(2, 1);
        assert_eq!(
            result(history.read(0, 90, &[(0, 2)]).copies(&[1, 2])),
            InvariantResult::Failed
        );
    }

    #[test]
    fn the_check_fails_if_a_fetch_returns_a_corrupt_record_in_place_of_an_acked_one() {
        let history = HistoryBuilder::new().acked(1, 0).copies(&[1]);
        let corrupt = Event::Read(unexpected(0, 50, UnexpectedKind::Corrupt));
        assert_eq!(result(history.event(corrupt)), InvariantResult::Failed);
    }
}
