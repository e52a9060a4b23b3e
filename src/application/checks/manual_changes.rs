//! A manual change of a topic or a group, in the browser page or with a command, leaves a rule undecided.
//!
//! A reset can make a correct service skip inputs, and it can give a wrong one a second chance. The traffic does not show
//! which groups and topics lie between the input of a rule and its output, so each change counts. The only exception is a
//! record in the rule's input, which is an input like any other.

use chronik_supervisor::traffic::ManualChange;

use super::matching::Matching;

/// Returns a change that may have made the rule hold or break.
pub(crate) fn find<'a>(matching: &Matching<'a>) -> Option<&'a ManualChange> {
    let changes = &matching.recording.traffic.manual_changes;
    changes.iter().find(|change| match change {
        ManualChange::Produce(topic) => !is_only_input(matching, topic),
        _ => true,
    })
}

fn is_only_input(matching: &Matching<'_>, topic: &str) -> bool {
    let rule = matching.rule;
    let logs = &matching.recording.topics.logs;
    logs.iter().any(|(partition, log)| {
        let is_output = rule.outputs.iter().any(|side| log.sides.contains(side));
        *partition.topic == *topic && log.sides.contains(&rule.input) && !is_output
    })
}
