//! The verdict about an application, and the words that its findings share.

use std::time::Duration;

use serde::Serialize;

use crate::scenarios::checker::Conclusion;
use crate::supervisor::traffic::{Client, Traffic};

/// A finding lists this many examples.
pub const EXAMPLES: usize = 3;
/// Faults that begin within this time come from one command, such as `kill majority`.
const AT_ONCE: Duration = Duration::from_millis(1);
/// What a verdict cannot contain.
pub const NOT_VISIBLE: [&str; 5] = [
    "records that expired in a client's buffer before they were sent; only --expect finds those",
    "whether a fetched record was processed: consumed means fetched",
    "whether the application reported a failed send or an aborted transaction to its caller",
    "the loss of a record if another one in its topic has the same key and value",
    "which of several clients with the same client.id sent a request",
];

#[derive(Debug)]
pub struct ApplicationReport {
    /// In the order of the traffic's clients.
    pub clients: Vec<ClientSummary>,
    pub rules: Vec<RuleSummary>,
    /// The most severe first.
    pub findings: Vec<Finding>,
    pub traffic: Traffic,
}

#[derive(Debug, Clone, Default, Serialize)]
pub struct ClientSummary {
    pub client_id: String,
    pub software: Option<String>,
    pub groups: Vec<String>,
    /// Records that were sent, without retries.
    pub produced: u64,
    pub acked: u64,
    /// Records that were fetched, without those that were fetched again.
    pub consumed: u64,
    pub consumed_again: u64,
    /// The longest time for which a partition had records to send, and got no ack during a fault.
    pub outage_ms: Option<f64>,
    /// The index of that fault.
    pub outage_fault: Option<usize>,
}

#[derive(Debug, Clone, Serialize)]
pub struct RuleSummary {
    pub rule: String,
    /// The number of different keys in the input topic.
    pub keys: u64,
    pub records: u64,
    pub holds: bool,
}

#[derive(Debug, Clone, Serialize)]
pub struct Finding {
    pub severity: Severity,
    pub kind: FindingKind,
    /// A client id, a rule, or the run as a whole.
    pub subject: String,
    pub message: String,
    pub details: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Error,
    Unknown,
    Warning,
}

/// The values of `--allow` are those that are not skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    Unacked,
    #[value(skip)]
    Lost,
    #[value(skip)]
    CommandFailed,
    #[value(skip)]
    MissingOutput,
    #[value(skip)]
    RepeatedOutput,
    StuckGroup,
    Duplicate,
    ConsumedAgain,
    SkippedOffsets,
    EarlyCommit,
    WeakAcks,
    NoIdempotence,
    #[value(skip)]
    NoFault,
    #[value(skip)]
    NoTraffic,
    #[value(skip)]
    Undecided,
}

/// A client, a rule or the run, as the terminal and the web page show it.
#[derive(Debug)]
pub struct Section<'a> {
    pub title: String,
    /// Labels with their texts.
    pub facts: Vec<(&'static str, String)>,
    pub findings: Vec<&'a Finding>,
}

impl Severity {
    pub fn label(self) -> &'static str {
        match self {
            Self::Error => "✗ error",
            Self::Unknown => "? unknown",
            Self::Warning => "! warning",
        }
    }
}

impl Finding {
    pub fn new(kind: FindingKind, subject: &str, message: impl Into<String>) -> Self {
        use FindingKind::{
            Lost, MissingOutput, NoTraffic, RepeatedOutput, StuckGroup, Unacked, Undecided,
        };
        let severity = match kind {
            FindingKind::CommandFailed
            | Unacked
            | Lost
            | MissingOutput
            | RepeatedOutput
            | StuckGroup => Severity::Error,
            FindingKind::NoFault | NoTraffic | Undecided => Severity::Unknown,
            _ => Severity::Warning,
        };
        Self {
            severity,
            kind,
            subject: subject.to_owned(),
            message: message.into(),
            details: Vec::new(),
        }
    }

    #[must_use]
    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.details.push(detail.into());
        self
    }

    /// Adds the first [`EXAMPLES`] items as details.
    #[must_use]
    pub fn examples(self, all: impl IntoIterator<Item = String>) -> Self {
        all.into_iter().take(EXAMPLES).fold(self, Self::detail)
    }
}

impl ClientSummary {
    pub fn new(client: &Client) -> Self {
        Self {
            client_id: client.id.clone(),
            software: client.software.clone(),
            groups: client.groups.iter().cloned().collect(),
            ..Self::default()
        }
    }

    /// False for a client that only asked for metadata, for example.
    pub fn is_active(&self) -> bool {
        self.produced + self.consumed + self.consumed_again > 0 || !self.groups.is_empty()
    }

    fn title(&self) -> String {
        let software = self
            .software
            .iter()
            .map(|name| name.replace("apache-kafka-java", "Java"));
        let about: Vec<_> = software
            .chain(self.groups.iter().map(|group| format!("group {group}")))
            .collect();
        let name = Some(self.client_id.as_str())
            .filter(|id| !id.is_empty())
            .unwrap_or("no client.id");
        if about.is_empty() {
            name.to_owned()
        } else {
            format!("{name} ({})", about.join(", "))
        }
    }

    fn facts(&self, traffic: &Traffic) -> Vec<(&'static str, String)> {
        let mut facts = Vec::new();
        if self.produced > 0 {
            let acked = if self.acked == self.produced {
                "all".into()
            } else {
                grouped(self.acked)
            };
            facts.push((
                "produced",
                format!("{}, {acked} acknowledged", several(self.produced, "record")),
            ));
        }
        if let Some((ms, fault)) = self.outage_ms.zip(self.outage_fault) {
            let fault = &traffic.faults[fault];
            let cluster = fault
                .election
                .map(|election| format!(" (the cluster needed {})", moment(election)));
            let together = traffic
                .faults
                .iter()
                .filter(|other| other.began.abs_diff(fault.began) < AT_ONCE);
            let name = together
                .map(|other| other.fault.to_string())
                .collect::<Vec<_>>()
                .join(" and ");
            let (seconds, cluster) = (ms / 1e3, cluster.unwrap_or_default());
            facts.push((
                "outage",
                format!("{seconds:.2} s without an acknowledgement after {name}{cluster}"),
            ));
        }
        if self.consumed > 0 {
            facts.push(("consumed", several(self.consumed, "record")));
        }
        facts
    }
}

impl ApplicationReport {
    pub fn conclusion(&self) -> Conclusion {
        match self.findings.first().map(|finding| finding.severity) {
            Some(Severity::Error) => Conclusion::Fail,
            Some(Severity::Unknown) => Conclusion::Unknown,
            Some(Severity::Warning) | None => Conclusion::Pass,
        }
    }

    pub fn sections(&self) -> Vec<Section<'_>> {
        let mut left: Vec<&Finding> = self.findings.iter().collect();
        let mut about = |subject: &str| {
            left.extract_if(.., |finding| finding.subject == subject)
                .collect()
        };
        let mut sections = Vec::new();
        for client in &self.clients {
            sections.push(Section {
                title: client.title(),
                facts: client.facts(&self.traffic),
                findings: about(&client.client_id),
            });
        }
        for rule in &self.rules {
            let holds = rule.holds.then(|| {
                (
                    "✓ holds",
                    format!(
                        "for {} in {}",
                        several(rule.keys, "key"),
                        several(rule.records, "record")
                    ),
                )
            });
            sections.push(Section {
                title: rule.rule.clone(),
                facts: holds.into_iter().collect(),
                findings: about(&rule.rule),
            });
        }
        let faults = &self.traffic.faults;
        let first = faults
            .iter()
            .take(EXAMPLES)
            .map(|fault| format!("{} at {}", fault.fault, moment(fault.began)));
        let more = (faults.len() > EXAMPLES).then(|| format!("{} more", faults.len() - EXAMPLES));
        let faults = first
            .chain(more)
            .reduce(|all, next| format!("{all}; {next}"));
        sections.push(Section {
            title: String::from("this run"),
            facts: vec![("faults", faults.unwrap_or_else(|| "none".into()))],
            findings: left,
        });
        sections.retain(|section| !section.facts.is_empty() || !section.findings.is_empty());
        sections
    }
}

/// Formats a time as `3.10 s`.
pub fn moment(at: Duration) -> String {
    format!("{:.2} s", at.as_secs_f64())
}

/// `at 3.10 s, during kill node-1`: a time with the last fault that began before it.
pub fn when(traffic: &Traffic, at: Duration) -> String {
    let fault = traffic
        .faults
        .iter()
        .rfind(|fault| fault.began <= at)
        .map(|fault| {
            let word = if fault.ended.is_some_and(|ended| ended < at) {
                "after"
            } else {
                "during"
            };
            format!(", {word} {}", fault.fault)
        });
    format!("at {}{}", moment(at), fault.unwrap_or_default())
}

/// Formats a number with thousands separators: `12,403`.
pub fn grouped(number: u64) -> String {
    indicatif::HumanCount(number).to_string()
}

/// A count with its noun: `1 record`, `12,403 records`.
pub fn several(number: u64, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", grouped(number))
}
