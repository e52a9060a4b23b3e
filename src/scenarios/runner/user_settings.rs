//! Finds the user's settings that a scenario does not test, because it has to leave them out or cannot show their effect.

use std::time::Duration;

use chronik_model::Settings;
use chronik_supervisor::load_spec;

use super::{RunPlan, Scenario, Target};
use crate::error::ScenarioError;
use crate::history::UntestedSetting;
use crate::workload::{MAX_BATCH_BYTES, MEMBER_TIMEOUTS, TRANSACTION_TIMEOUT};

/// A run ends long before its records have this age or this size.
const SAFE_RETENTION: Duration = Duration::from_hours(1);
const SAFE_RETENTION_BYTES: u64 = 1 << 30;
/// The load would need minutes to fill several larger segments.
const MAX_SEGMENT_BYTES: u128 = 1 << 20;
const MAX_RETENTION_CHECK: Duration = Duration::from_secs(5);
/// A small part of the time in which a group must be served.
const MAX_REBALANCE_DELAY: Duration = Duration::from_millis(500);
/// With the members that a fault has left behind.
const MAX_MEMBERS: u128 = 16;
const SEGMENT_BYTES_KEY: &str = "log.segment.bytes";
/// Minimum number of segments that each partition seals in a run with small segments.
const SEALED: u64 = 5;
const NEEDS_COMPACTION: &str = "chaos waits only seconds for compaction";
const NEEDS_SHRUNK_ISR: &str = "only the scenario unclean-election kills the last in-sync replica";

/// Why a correct broker with this setting rejects or delays the scenario's clients; `None` if it does not.
fn rejection(key: &str, value: &str) -> Option<&'static str> {
    let number = value.parse::<u128>().ok();
    let is_below = |needed| number.is_some_and(|number| number < needed);
    let session = MEMBER_TIMEOUTS.session.as_millis();
    let (is_rejected, why) = match key {
        "log.cleanup.policy" => (
            value.contains("compact"),
            "scenarios write records without keys",
        ),
        "message.max.bytes" => (
            is_below(2 * MAX_BATCH_BYTES as u128),
            "scenarios write larger batches",
        ),
        "group.initial.rebalance.delay.ms" => (
            number > Some(MAX_REBALANCE_DELAY.as_millis()),
            "scenarios expect a new group to start at once",
        ),
        "group.max.size" | "group.consumer.max.size" => {
            (is_below(MAX_MEMBERS), "scenarios have larger groups")
        }
        "transaction.max.timeout.ms" => (
            is_below(TRANSACTION_TIMEOUT.as_millis()),
            "scenarios ask for a longer transaction timeout",
        ),
        "group.min.session.timeout.ms" => (
            number > Some(session),
            "scenarios ask for a shorter session timeout",
        ),
        "group.max.session.timeout.ms" => (
            is_below(session),
            "scenarios ask for a longer session timeout",
        ),
        _ => return None,
    };
    is_rejected.then_some(why)
}

/// Why a new cluster does not get this setting; `None` if it does.
fn conflict(key: &str, value: &str) -> Option<&'static str> {
    let is_below = |safe| value.parse::<u128>().is_ok_and(|number| number < safe);
    let is_above = |most| value.parse::<u128>().is_ok_and(|number| number > most);
    let expires_early = match key {
        "log.retention.ms" => is_below(SAFE_RETENTION.as_millis()),
        "log.retention.minutes" => is_below((SAFE_RETENTION.as_secs() / 60).into()),
        "log.retention.bytes" => is_below(SAFE_RETENTION_BYTES.into()),
        SEGMENT_BYTES_KEY if is_above(MAX_SEGMENT_BYTES) => {
            return Some("scenarios do not fill segments above 1 MiB");
        }
        "log.retention.check.interval.ms" if is_above(MAX_RETENTION_CHECK.as_millis()) => {
            return Some("scenarios wait only seconds for records to expire");
        }
        "group.consumer.session.timeout.ms" if is_above(MEMBER_TIMEOUTS.session.as_millis()) => {
            return Some("scenarios wait only seconds for a session to expire");
        }
        "log.cleaner.enable" if value == "false" => return Some(NEEDS_COMPACTION),
        "log.cleaner.min.compaction.lag.ms" if is_above(0) => return Some(NEEDS_COMPACTION),
        "group.coordinator.rebalance.protocols" if !value.contains("consumer") => {
            return Some("chaos has groups of both protocols");
        }
        Settings::AUTHORIZER if value.is_empty() => return Some("chaos changes ACLs"),
        "delete.topic.enable" if value == "false" => return Some("scenarios delete topics"),
        _ => return rejection(key, value),
    };
    expires_early.then_some("scenarios read all their records at the end")
}

/// Why a scenario on `nodes` nodes can pass whatever this setting does; `None` if it cannot.
fn missing_test(key: &str, value: &str, scenario: Scenario, nodes: usize) -> Option<&'static str> {
    Some(match key {
        "default.replication.factor" if value != nodes.to_string() => {
            "scenarios choose the replicas of their topics"
        }
        "num.partitions" | "auto.create.topics.enable" => {
            "scenarios create their topics themselves"
        }
        "offsets.topic.replication.factor" | "transaction.state.log.replication.factor"
            if value
                .parse()
                .is_ok_and(|replicas: usize| replicas < nodes.min(3)) =>
        {
            "a run fails if a fault hits the coordinator, and passes only by chance"
        }
        "unclean.leader.election.enable" if value == "true" && !scenario.shrinks_isr => {
            NEEDS_SHRUNK_ISR
        }
        "min.insync.replicas" if value == "1" && !scenario.shrinks_isr => NEEDS_SHRUNK_ISR,
        _ => return None,
    })
}

impl RunPlan {
    /// The settings without those under which a correct cluster would fail a scenario. An existing cluster keeps all.
    pub(super) fn usable_settings(&self) -> Settings {
        let words: Vec<_> = self
            .settings
            .iter()
            .filter(|(key, value)| self.why_left_out(key, value).is_none())
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        Settings::parse_for(&self.engine, words.iter().map(String::as_str))
            .unwrap_or_else(|_invalid| self.settings.clone())
    }

    /// The records of a partition that fill [`SEALED`] segments; `None` if a run does not write that many.
    pub(super) fn records_to_seal_segments(&self) -> Option<u64> {
        let bytes = SEALED * self.usable_settings().segment_bytes();
        Some(bytes.div_ceil(self.size as u64)).filter(|records| *records <= self.messages)
    }

    fn leaves_segments_open(&self, scenario: Scenario) -> bool {
        scenario
            .settings
            .iter()
            .all(|(key, _)| *key != SEGMENT_BYTES_KEY)
            && self.records_to_seal_segments().is_none()
    }

    fn why_left_out(&self, key: &str, value: &str) -> Option<&'static str> {
        conflict(key, value).filter(|_| matches!(self.target, Target::Fresh(_)))
    }

    /// Fails if the scenario would run on an existing cluster whose settings reject its clients.
    pub(super) fn check_stored_settings(&self) -> Result<(), ScenarioError> {
        let Target::Named(name) = &self.target else {
            return Ok(());
        };
        let spec = load_spec(&self.user_dirs, name)?;
        let obstacle = spec.settings.iter().find_map(|(key, value)| {
            let why = rejection(key, value)?;
            Some(format!("cluster {name} has {key}={value}, but {why}"))
        });
        obstacle.map_or(Ok(()), |why| Err(ScenarioError::Unsupported(why)))
    }

    /// The settings that have no effect on the engine, that are left out, or that `scenario` cannot show to be unsafe.
    pub(super) fn untested_settings(
        &self,
        scenario: Scenario,
        nodes: usize,
    ) -> Vec<UntestedSetting> {
        let untested = self.settings.iter().filter_map(|(key, value)| {
            let setting = format!("{key}={value}");
            let alone = Settings::parse_for(&self.engine, [&*setting]).unwrap_or_default();
            let why = match self.why_left_out(key, value) {
                Some(why) => format!("left out, because {why}"),
                None if key == SEGMENT_BYTES_KEY && self.leaves_segments_open(scenario) => {
                    String::from("the records are too few or too small to fill several segments")
                }
                None => alone
                    .notes(&self.engine)
                    .next()
                    .or_else(|| missing_test(key, value, scenario, nodes).map(String::from))?,
            };
            Some(UntestedSetting { setting, why })
        });
        untested.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_that_would_fail_a_correct_cluster_are_left_out() {
        let cases = [
            ("log.cleanup.policy", "compact,delete", "delete"),
            ("log.retention.ms", "1000", "-1"),
            ("log.retention.minutes", "1", "60"),
            ("log.retention.bytes", "4096", "1073741824"),
            ("message.max.bytes", "1024", "1048588"),
            ("transaction.max.timeout.ms", "10000", "900000"),
            ("group.min.session.timeout.ms", "10000", "6000"),
            ("group.max.session.timeout.ms", "1000", "6000"),
            ("log.segment.bytes", "1073741824", "1048576"),
            ("log.retention.check.interval.ms", "300000", "1000"),
            ("group.initial.rebalance.delay.ms", "3000", "0"),
            ("group.max.size", "2", "1000"),
            ("log.cleaner.enable", "false", "true"),
            ("log.cleaner.min.compaction.lag.ms", "60000", "0"),
            ("delete.topic.enable", "false", "true"),
            (Settings::AUTHORIZER, "", Settings::STANDARD_AUTHORIZER),
        ];
        for (key, conflicting, harmless) in cases {
            assert!(conflict(key, conflicting).is_some(), "{key}");
            assert_eq!(conflict(key, harmless), None, "{key}");
        }
    }
}
