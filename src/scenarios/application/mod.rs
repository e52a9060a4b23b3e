//! Tests the user's own application: injects faults while it runs, and gives a verdict about it.
//!
//! The verdict has two sources: the traffic that the relays recorded, and the topics after the run.
//! `topics` reads them; `producers`, `consumers` and `rule` compare the two without any I/O.

mod consumers;
pub mod faults;
mod producers;
pub mod report;
pub mod rule;
#[cfg(test)]
mod tests;
mod topics;

use std::time::Duration;

use tokio::time::Instant;

use super::ScenarioError;
use crate::model::ClusterSpec;
use crate::supervisor::traffic::{FaultPeriod, Traffic};
use crate::supervisor::{ClusterHandle, DiskFault, Fault, register_profiles};
use report::{ApplicationReport, ClientSummary, Finding, FindingKind, Severity, moment, several};
use rule::Rule;
use topics::{TopicReader, Topics};

#[derive(Debug, Clone, Default)]
pub struct VerdictOptions {
    pub rules: Vec<Rule>,
    /// Whether warnings count as errors.
    pub strict: bool,
    /// Findings of these kinds stay warnings.
    pub allowed: Vec<FindingKind>,
    /// The longest wait until the application has finished its work.
    pub settle: Duration,
    /// Whether faults were requested.
    pub needs_faults: bool,
    /// The exit code of the application's command, if it failed.
    pub failed_with: Option<i32>,
}

/// Waits until the topics are quiet, and checks them. A client that is still connected may be about to send
/// what is missing, so the check is then repeated until `settle` has passed. Fails if the traffic or the
/// topics cannot be read.
pub async fn verdict(
    handle: &ClusterHandle,
    spec: &ClusterSpec,
    options: &VerdictOptions,
) -> Result<ApplicationReport, ScenarioError> {
    register_profiles(spec, Some(handle));
    let (reader, deadline) = (TopicReader::new(spec), Instant::now() + options.settle);
    let mut waits = !options.rules.is_empty();
    let first_ends = reader.rule_ends(&options.rules).await?;
    loop {
        let is_busy = waits && !reader.wait_until_quiet(&options.rules, deadline).await?;
        let traffic = handle.traffic().await?;
        let is_connected = traffic.open_connections > 0;
        let mut topics = reader.read(&traffic, &options.rules).await?;
        if is_busy && is_connected {
            topics.input_ends.clone_from(&first_ends);
        }
        let report = check(traffic, &topics, options);
        let is_missing = |finding: &Finding| {
            finding.severity == Severity::Error
                && matches!(
                    finding.kind,
                    FindingKind::Unacked | FindingKind::MissingOutput
                )
        };
        waits = is_connected && Instant::now() < deadline && report.findings.iter().any(is_missing);
        if !waits {
            return Ok(report);
        }
    }
}

fn check(traffic: Traffic, topics: &Topics, options: &VerdictOptions) -> ApplicationReport {
    let mut clients: Vec<_> = traffic.clients.iter().map(ClientSummary::new).collect();
    let mut findings = producers::check(&traffic, topics, &mut clients);
    findings.extend(consumers::check(&traffic, topics, &mut clients));
    let rules = options
        .rules
        .iter()
        .map(|rule| rule.check(&traffic, topics, &mut findings))
        .collect();
    findings.extend(missing_evidence(&traffic, options));
    let failed = options
        .failed_with
        .map(|code| format!("the command exited with code {code}"));
    findings.extend(
        failed.map(|message| Finding::new(FindingKind::CommandFailed, "this run", message)),
    );
    for finding in &mut findings {
        if options.allowed.contains(&finding.kind) {
            finding.severity = Severity::Warning;
        } else if options.strict && finding.severity == Severity::Warning {
            finding.severity = Severity::Error;
        }
    }
    findings.sort_by_key(|finding| finding.severity);
    ApplicationReport {
        clients,
        rules,
        findings,
        traffic,
    }
}

fn missing_evidence(traffic: &Traffic, options: &VerdictOptions) -> Vec<Finding> {
    let finding = |kind, message: String| Finding::new(kind, "this run", message);
    let mut findings = Vec::new();
    if traffic.unread_connections > 0 {
        let connections = several(traffic.unread_connections, "connection");
        let message =
            format!("{connections} could not be read: TLS, or an unknown request version");
        findings.push(
            finding(FindingKind::Undecided, message).detail("set security.protocol=PLAINTEXT"),
        );
    }
    if let Some(at) = traffic.full_at {
        let message = format!(
            "the recording was full at {}: use a new cluster or a shorter run",
            moment(at)
        );
        findings.push(finding(FindingKind::Undecided, message));
    }
    if traffic.batches.is_empty() && traffic.fetches.iter().all(|fetch| fetch.records == 0) {
        let message = String::from("no client produced or consumed a record");
        findings.push(
            finding(FindingKind::NoTraffic, message)
                .detail("does the application connect to $KAFKA_BOOTSTRAP_SERVERS?"),
        );
    } else if options.needs_faults
        && !traffic
            .faults
            .iter()
            .any(|period| has_met_traffic(period, traffic))
    {
        let message =
            String::from("no fault took effect while the application produced or consumed");
        findings.push(finding(FindingKind::NoFault, message));
    }
    findings
}

/// Whether a fault can have affected the application. A request that a fault holds up may end after it.
fn has_met_traffic(period: &FaultPeriod, traffic: &Traffic) -> bool {
    let mut batches = traffic
        .batches
        .iter()
        .filter(|batch| batch.ended >= period.began);
    match period.fault {
        // These are recorded only when they hit.
        Fault::Client(_) | Fault::ApplicationKill => true,
        // A full disk affects only the writes that it rejects.
        Fault::Disk(_, DiskFault::Full) => batches.any(|batch| batch.acked().is_none()),
        Fault::Process(..) | Fault::Link(_) | Fault::Disk(..) => {
            let mut fetches = traffic.fetches.iter();
            batches.next().is_some()
                || fetches.any(|fetch| fetch.at >= period.began && fetch.records > 0)
        }
    }
}
