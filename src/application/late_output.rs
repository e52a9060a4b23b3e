//! Finds the topics and tables that may have the dead letters of a service.

use chronik_model::rule::{Rule, Side};

use crate::Recording;

/// The words in the name of a topic or a table that holds rejected records.
const DEAD_LETTER_WORDS: [&str; 10] = [
    "dead",
    "deadletter",
    "dlq",
    "dlt",
    "retry",
    "error",
    "errors",
    "failed",
    "invalid",
    "rejected",
];

/// Whether a framework fills this topic for itself, so that no other service writes to it.
pub(crate) fn is_internal(topic: &str) -> bool {
    topic.starts_with('_') || is_repartition(topic) || is_changelog(topic)
}

pub(crate) fn is_repartition(topic: &str) -> bool {
    topic.ends_with("-repartition")
}

pub(crate) fn is_changelog(topic: &str) -> bool {
    topic.ends_with("-changelog")
}

pub(crate) fn has_word(name: &str, words: &[&str]) -> bool {
    name.to_lowercase()
        .split(|letter: char| !letter.is_alphanumeric())
        .any(|word| words.contains(&word))
}

/// Whether the name of a topic or a table says that it holds rejected records.
pub(crate) fn names_dead_letters(name: &str) -> bool {
    has_word(name, &DEAD_LETTER_WORDS)
}

/// The outputs of a rule that are not for dead letters. If the names do not tell, that is the first output, or a command,
/// which can only stand last.
pub(crate) fn regular_outputs(rule: &Rule) -> Vec<&Side> {
    let mut regular: Vec<_> = rule.outputs.iter().collect();
    regular.retain(|side| !is_named_for_dead_letters(side));
    if regular.is_empty() || regular.len() == rule.outputs.len() {
        let command = rule
            .outputs
            .last()
            .filter(|side| matches!(side, Side::Command(_)));
        return Vec::from_iter(command.or(rule.outputs.first()));
    }
    regular
}

pub(crate) fn is_named_for_dead_letters(side: &Side) -> bool {
    match side {
        Side::Topic(name) => names_dead_letters(name),
        Side::Column(column) => names_dead_letters(&column.table),
        // Options and settings, such as `ON_ERROR_STOP=1`, say nothing about the store.
        Side::Command(text) => text
            .split_whitespace()
            .filter(|word| !word.starts_with('-') && !word.contains('='))
            .any(names_dead_letters),
    }
}

impl Recording {
    /// The topic to suggest as a rule's output for dead letters. Skips a retry topic and the topic of a later stage, because a
    /// rule with such a topic would hide the records that the service loses after it has read them from there.
    pub(crate) fn likely_dead_letter_topic(&self) -> Option<&str> {
        self.late_output_with(|topic| {
            !self.is_consumed(topic) || (names_dead_letters(topic) && !has_word(topic, &["retry"]))
        })
    }

    /// A topic that no rule reads, and to which the service has first written after a fault.
    pub(crate) fn late_output(&self) -> Option<&str> {
        self.late_output_with(|_| true)
    }

    fn late_output_with(&self, counts: impl Fn(&str) -> bool) -> Option<&str> {
        let batches = &self.traffic.batches;
        let first_fetch = self
            .traffic
            .fetches
            .iter()
            .find(|fetch| fetch.records > 0)?
            .at;
        let first_fault = self
            .traffic
            .faults
            .iter()
            .find(|period| period.began > first_fetch)?
            .began;
        let is_regular = |topic: &str| {
            batches
                .iter()
                .any(|batch| *batch.partition.topic == *topic && batch.sent < first_fault)
        };
        batches
            .iter()
            .filter(|batch| !self.is_output(&batch.partition))
            .map(|batch| &*batch.partition.topic)
            .find(|topic| !is_internal(topic) && !is_regular(topic) && counts(topic))
    }
}
