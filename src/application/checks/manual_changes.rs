//! A user who changes the application's topics or groups, in the browser page or with a command, takes part in the
//! result of a rule.
//!
//! A reset can make a correct service skip inputs, and it can give a wrong one a second chance. The traffic does not show
//! which groups and topics lie between the input of a rule and its output, so each topic that a client reads counts.

use super::matching::Matching;

/// Returns a topic whose manual change may have made the rule hold or break.
pub(crate) fn changed_topic<'a>(matching: &Matching<'a>) -> Option<&'a str> {
    let traffic = &matching.recording.traffic;
    let is_in_rule = |topic: &str| {
        let mut sides = matching.rule.outputs.iter().chain([&matching.rule.input]);
        sides.any(|side| side.topic(|name| name == topic).is_some())
    };
    let is_read = |topic: &str| {
        let mut fetches = traffic.fetches.iter();
        fetches.any(|fetch| *fetch.partition.topic == *topic)
    };
    let changed = traffic
        .changed_manually
        .iter()
        .map(String::as_str)
        .find(|topic| is_in_rule(topic) || is_read(topic));
    // The rule ignores the page's records in its outputs. It cannot do so once a second service has passed them on.
    changed.or_else(|| {
        traffic
            .batches
            .iter()
            .filter(|batch| traffic.is_manual(batch.client))
            .map(|batch| &*batch.partition.topic)
            .find(|topic| !is_in_rule(topic) && is_read(topic))
    })
}
