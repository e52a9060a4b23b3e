//! Finds the topic that may have the dead letters of a service.

use crate::Recording;

/// The endings of topics that a framework fills for itself, and that no other service writes to.
const INTERNAL_ENDINGS: [&str; 2] = ["-changelog", "-repartition"];

pub(crate) fn is_internal(topic: &str) -> bool {
    topic.starts_with('_')
        || INTERNAL_ENDINGS
            .iter()
            .any(|ending| topic.ends_with(ending))
}

impl Recording {
    /// A topic that no rule reads, and to which the service has first written after a fault.
    pub(crate) fn late_output(&self) -> Option<&str> {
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
            .find(|topic| !is_internal(topic) && !is_regular(topic))
    }
}
