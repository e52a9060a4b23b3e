//! Chooses the faults and the log lines of one test, and puts them into words.

use std::ops::Range;
use std::time::Duration;

use chronik_application::report::ApplicationReport;
use chronik_application::report::format::format_seconds;
use chronik_supervisor::traffic::{FaultPeriod, Traffic};
use chronik_supervisor::{ClusterStatus, NodeState, escape, is_error};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::cli::commands::logs::Line;

/// More faults or warnings than this would push the test's own failure off the screen.
const MAX_LINES: usize = 15;
const MAX_CHARACTERS: usize = 200;

pub(super) struct Evidence {
    /// When the test ran, in Unix time.
    pub test_ms: Range<i64>,
    pub status: ClusterStatus,
    /// An error has the reason for the user.
    pub traffic: Result<Traffic, String>,
    pub log: Vec<Line>,
}

impl Evidence {
    /// The error of `report` says why there is no verdict.
    pub(super) fn summary(&self, report: &Result<ApplicationReport, String>) -> String {
        let start = format_seconds(self.clock(self.test_ms.start));
        let end = format_seconds(self.clock(self.test_ms.end));
        let rows = [
            row("cluster", &[self.cluster()]),
            row("test", &[format!("ran from {start} to {end}")]),
            row("faults", &self.faults()),
            row("warnings", &self.warnings()),
            row("verdict", &self.verdict(report)),
        ];
        rows.join("\n")
    }

    /// This includes the lines whose time cannot be read, such as those of Apache Kafka.
    pub(super) fn log_of_test(&self) -> impl Iterator<Item = &Line> {
        self.log
            .iter()
            .filter(|line| unix_ms(line).is_none_or(|ms| ms >= self.test_ms.start))
    }

    /// The time since the start of the cluster, as in the report. Without a recording, since the start of the test.
    fn clock(&self, unix_ms: i64) -> Duration {
        let traffic = self.traffic.as_ref();
        let zero = traffic.map_or(self.test_ms.start, |traffic| traffic.started_ms);
        Duration::from_millis(unix_ms.saturating_sub(zero).max(0) as u64)
    }

    fn cluster(&self) -> String {
        let status = &self.status;
        let nodes = status.nodes.iter().filter_map(|node| match node.state {
            NodeState::Ready => None,
            NodeState::Exited if node.died => Some(format!("{} exited unexpectedly", node.name)),
            NodeState::Exited => Some(format!("{} is down", node.name)),
            state => Some(format!("{} is {state}", node.name)),
        });
        let state = format!("{} is {}", status.cluster, status.state.as_str());
        let parts: Vec<_> = std::iter::once(state).chain(nodes).collect();
        parts.join("; ")
    }

    fn faults(&self) -> Vec<String> {
        let active = self.status.faults.iter();
        let Ok(traffic) = &self.traffic else {
            let lines = active.map(|fault| format!("{}, still active", fault.text));
            let limit = "(without a recording, faults that have ended are not known)";
            return lines.chain([limit.to_owned()]).collect();
        };
        let start = self.clock(self.test_ms.start);
        let mut lines: Vec<_> = traffic
            .faults
            .iter()
            .filter(|period| period.ended.is_none_or(|end| end >= start))
            .map(|period| describe_fault(period, start))
            .collect();
        // The recording has a fault of clients only from its first hit, and no fault from before a reset.
        let unrecorded =
            active.filter(|fault| traffic.faults.iter().all(|period| period.id != fault.id));
        lines.extend(unrecorded.map(|fault| format!("{}, active without a hit", fault.text)));
        let earlier = lines.len().saturating_sub(MAX_LINES);
        if earlier > 0 {
            lines.splice(..earlier, [format!("({earlier} more before these)")]);
        }
        if traffic.resets > 0 {
            let none = if lines.is_empty() { "none " } else { "" };
            lines.push(format!("{none}(since the last reset)"));
        }
        lines
    }

    /// At most [`MAX_LINES`] warnings and errors. Errors have priority, and then later lines.
    fn warnings(&self) -> Vec<String> {
        let mut chosen: Vec<_> = self
            .log_of_test()
            .filter(|line| line.text.contains(" WARN ") || is_error(&line.text))
            .enumerate()
            .collect();
        let omitted = chosen.len().saturating_sub(MAX_LINES);
        chosen.sort_by_key(|(_, line)| is_error(&line.text));
        chosen.drain(..omitted);
        chosen.sort_by_key(|(position, _)| *position);
        let lines = chosen.iter().map(|(_, line)| self.describe_line(line));
        let rest = (omitted > 0).then(|| format!("({omitted} more in the logs)"));
        lines.chain(rest).collect()
    }

    fn describe_line(&self, line: &Line) -> String {
        let message = line.text.trim_start_matches(line.time()).trim_start();
        let message = console::truncate_str(message, MAX_CHARACTERS, "...");
        match unix_ms(line) {
            Some(ms) => format!(
                "{}  {} {message}",
                format_seconds(self.clock(ms)),
                line.node
            ),
            None => format!("{} {message}", line.node),
        }
    }

    fn verdict(&self, report: &Result<ApplicationReport, String>) -> Vec<String> {
        let report = match report {
            Ok(report) => report,
            Err(reason) => return vec![format!("none: {reason}")],
        };
        let word = report.conclusion().uppercase_name();
        let mut lines = vec![match report.headline() {
            Some(headline) => format!("{word}: {headline}"),
            None if report.rules.is_empty() => {
                format!("{word}: the traffic shows no error; no rule was checked")
            }
            None => word,
        }];
        if has_events_before(&report.recording.traffic, self.clock(self.test_ms.start)) {
            lines.push("(the verdict and the report include the time before this test)".to_owned());
        }
        lines
    }
}

fn has_events_before(traffic: &Traffic, start: Duration) -> bool {
    traffic.batches.iter().any(|batch| batch.sent < start)
        || traffic.fetches.iter().any(|fetch| fetch.at < start)
        || traffic.faults.iter().any(|period| period.began < start)
}

fn describe_fault(period: &FaultPeriod, test_start: Duration) -> String {
    let mut parts = vec![format!(
        "{}  {}",
        format_seconds(period.began),
        period.fault
    )];
    if period.began < test_start {
        parts.push("from before this test".to_owned());
    }
    match period.ended {
        _ if period.fault.is_instant() => {}
        Some(end) => parts.push(format!("until {}", format_seconds(end))),
        None => parts.push("still active".to_owned()),
    }
    parts.join(", ")
}

/// Log lines and findings contain text from clients, so their control characters are escaped.
fn row(label: &str, lines: &[String]) -> String {
    if lines.is_empty() {
        return format!("{label:<10}none");
    }
    let lines: Vec<_> = lines.iter().map(|line| escape(line)).collect();
    format!("{label:<10}{}", lines.join("\n          "))
}

fn unix_ms(line: &Line) -> Option<i64> {
    let time = OffsetDateTime::parse(line.time(), &Rfc3339).ok()?;
    Some((time.unix_timestamp_nanos() / 1_000_000) as i64)
}

#[cfg(test)]
mod tests {
    use chronik_model::NodeId;
    use chronik_supervisor::{Fault, FaultId, ProcessFault};

    use super::*;

    /// A test from 10 s to 20 s, on a cluster that started at the Unix epoch.
    fn evidence(faults: Vec<FaultPeriod>, log: &[String]) -> Evidence {
        let line = |text: &String| Line::new(NodeId(1), text, "");
        Evidence {
            test_ms: 10_000..20_000,
            status: ClusterStatus::default(),
            traffic: Ok(Traffic {
                faults,
                ..Traffic::default()
            }),
            log: log.iter().map(line).collect(),
        }
    }

    fn kill(began: u64, ended: Option<u64>) -> FaultPeriod {
        FaultPeriod {
            id: FaultId(began),
            fault: Fault::Process(NodeId(1), ProcessFault::Kill),
            began: Duration::from_secs(began),
            ended: ended.map(Duration::from_secs),
            election: None,
        }
    }

    fn log_line(second: u32, text: &str) -> String {
        format!("1970-01-01T00:00:{second:02}.000000Z {text}")
    }

    #[test]
    fn a_fault_is_listed_if_it_was_active_during_the_test() {
        let faults = vec![kill(1, Some(2)), kill(9, Some(11)), kill(12, None)];
        let expected = [
            "9.00 s  kill node-1, from before this test, until 11.00 s",
            "12.00 s  kill node-1, still active",
        ];
        assert_eq!(evidence(faults, &[]).faults(), expected);
    }

    #[test]
    fn only_the_warnings_of_the_test_are_listed() {
        let log = [
            log_line(9, " WARN early"),
            log_line(11, " INFO harmless"),
            log_line(12, " WARN late"),
        ];
        let expected = ["12.00 s  node-1 WARN late"];
        assert_eq!(evidence(Vec::new(), &log).warnings(), expected);
    }

    #[test]
    fn many_warnings_do_not_displace_an_error() {
        let mut log = vec![log_line(11, "ERROR first")];
        log.extend(vec![log_line(12, " WARN again"); 100]);
        let lines = evidence(Vec::new(), &log).warnings();
        assert_eq!(lines[0], "11.00 s  node-1 ERROR first");
        assert_eq!(lines[MAX_LINES..], ["(86 more in the logs)"]);
    }
}
