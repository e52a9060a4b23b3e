//! Checks that an offset of a partition never shows two different values.
//!
//! All acks, reads and replicas must agree at any time.

use crate::scenarios::checker::facts::{ContentKind, ContentsByOffset, HistoryIndex};
use crate::scenarios::checker::findings::{ViolationLocation, ViolationLog};

/// Reports each offset with two values.
pub fn check(facts: &HistoryIndex<'_>, findings: &mut ViolationLog<'_>) {
    let present = facts.offsets.iter().map(ContentsByOffset::present);
    findings.examined = present.map(|offsets| offsets.len() as u64).sum();
    for conflict in &facts.conflicts {
        let mut place = ViolationLocation::offset(conflict.partition, conflict.offset);
        if let ContentKind::Sent(index) = facts.contents.kind(conflict.first) {
            place = place.with_value(facts.contents.values.id(index));
        }
        findings.broken(place, |name| {
            format!(
                "{name} has {} at offset {}, and also {}",
                facts.contents.show(conflict.first),
                conflict.offset,
                facts.contents.show(conflict.other),
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::scenarios::checker::Invariant;
    use crate::scenarios::checker::findings::InvariantResult;
    use crate::scenarios::checker::tests::history_builder::{HistoryBuilder, unexpected};
    use crate::scenarios::history::{Event, UnexpectedKind};

    fn result(history: HistoryBuilder) -> InvariantResult {
        history.result(Invariant::OneOffsetOneValue)
    }

    #[test]
    fn matching_acks_fetches_and_replicas_pass() {
        let history = HistoryBuilder::new()
            .acked(1, 0)
            .read(0, 20, &[(0, 1)])
            .copies(&[1]);
        assert_eq!(result(history), InvariantResult::Passed);
        assert_eq!(result(HistoryBuilder::new()), InvariantResult::Unknown);
    }

    #[test]
    fn two_acks_at_one_offset_are_a_violation() {
        assert_eq!(
            result(HistoryBuilder::new().acked(1, 0).acked(2, 0)),
            InvariantResult::Failed
        );
    }

    #[test]
    fn a_fetch_of_a_different_value_at_an_offset_is_a_violation() {
        let history = HistoryBuilder::new().acked(1, 0).acked(2, 1);
        assert_eq!(
            result(history.read(0, 90, &[(0, 2)]).copies(&[1, 2])),
            InvariantResult::Failed
        );
    }

    #[test]
    fn an_unrecognized_record_counts_as_a_different_value() {
        let history = HistoryBuilder::new().acked(1, 0).copies(&[1]);
        let corrupt = Event::Read(unexpected(0, 50, UnexpectedKind::Corrupt));
        assert_eq!(result(history.event(corrupt)), InvariantResult::Failed);
    }
}
