//! Finds the known defects of Kafka client libraries in a recording.
//!
//! A client's release alone proves nothing. Each defect has a signature: a sequence of requests that only this defect
//! causes. [`table`] lists the defects, and [`signatures`] has the sequences.

mod client_traffic;
mod signatures;
mod table;

use std::time::Duration;

use chronik_report::Explanation;
use serde::{Deserialize, Serialize};

use self::client_traffic::ClientTraffic;
use self::signatures::SignatureMatch;
use self::table::DEFECTS;
use crate::Recording;
use crate::explanation;
use crate::finding::{Finding, FindingKind, Severity};
use crate::library::{ClientLibrary, Library, Release};
use crate::report::ApplicationReport;
use crate::round::RoundStatus;

/// A row of the table.
struct KnownDefect {
    library: Library,
    /// The first release that is known to have the defect.
    since: Release,
    repaired_in: Option<Release>,
    /// What the library does, as the rest of a sentence that begins with its name.
    behavior: &'static str,
    harm: Harm,
    /// The address of the bug report, if there is one.
    report: Option<&'static str>,
    /// What a user can do without an upgrade.
    workaround: Option<&'static str>,
    signature: fn(&ClientTraffic<'_>) -> Option<SignatureMatch>,
}

/// What a defect does to a correct service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Harm {
    /// The service stops working until it is restarted.
    Stall,
    /// The service gets a fatal error, and works again after a restart.
    Exit,
    /// The service may exit after each restart, so no test can go on.
    CrashLoop,
    /// Records are lost, repeated or made up.
    WrongRecords,
}

/// A known defect that a recording shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FoundDefect {
    pub client_id: String,
    /// Names the library, its release and the defect.
    pub message: String,
    /// The address of the bug report, if there is one.
    pub details: Vec<String>,
    /// It has no steps until [`Self::explain`] is called.
    pub explanation: Explanation,
    pub harm: Harm,
    /// False only for a stall that no release repairs.
    pub is_error: bool,
    /// When the defect began to show.
    pub at: Duration,
}

/// The defects that the traffic shows, each at most once for a client. `findings` come from the other checks.
pub(crate) fn find(recording: &Recording, findings: &[Finding]) -> Vec<FoundDefect> {
    let traffic = &recording.traffic;
    let mut found = Vec::new();
    for (index, client) in traffic.clients.iter().enumerate() {
        let Some(library) = ClientLibrary::of(client, traffic) else {
            continue;
        };
        let own = ClientTraffic {
            recording,
            findings,
            index,
        };
        for defect in DEFECTS.iter().filter(|defect| defect.may_affect(library)) {
            let matched = (defect.signature)(&own);
            found.extend(matched.map(|matched| defect.describe(&client.id, library, &matched)));
        }
    }
    found
}

impl KnownDefect {
    /// For a client that does not reveal its release, the signature alone decides.
    fn may_affect(&self, client: ClientLibrary) -> bool {
        let is_affected = |release| {
            release >= self.since && self.repaired_in.is_none_or(|repaired| release < repaired)
        };
        client.library == self.library && client.release.is_none_or(is_affected)
    }

    fn describe(
        &self,
        client_id: &str,
        library: ClientLibrary,
        matched: &SignatureMatch,
    ) -> FoundDefect {
        let remedy = match self.repaired_in {
            Some(release) => format!("Upgrade the library: release {release} repairs this."),
            None => "We know of no release that repairs this.".into(),
        };
        let workaround = self
            .workaround
            .map_or_default(|text| format!(" As a workaround, {text}."));
        let explanation = Explanation {
            cause: Some(format!(
                "The defect is in {library}, and not in your code: {}.",
                matched.text
            )),
            fix: Some(remedy + &workaround),
            ..Explanation::default()
        };
        FoundDefect {
            client_id: client_id.to_owned(),
            message: format!("a known defect of {library}: it {}", self.behavior),
            details: Vec::from_iter(self.report.map(|url| format!("the bug report: {url}"))),
            explanation,
            harm: self.harm,
            is_error: self.harm != Harm::Stall || self.repaired_in.is_some(),
            at: matched.at,
        }
    }
}

impl FoundDefect {
    /// Adds the steps of a record that the defect has harmed, or else the events around its start. `report` is the check in
    /// which the defect was found.
    pub(crate) fn explain(&mut self, report: &ApplicationReport) {
        let harmed = report
            .findings
            .iter()
            .filter(|finding| finding.severity == Severity::Error)
            .find_map(|finding| finding.explanation.as_ref());
        self.explanation.record = harmed.and_then(|harmed| harmed.record.clone());
        self.explanation.steps = match harmed {
            Some(harmed) => harmed.steps.clone(),
            None => explanation::steps_around(&report.recording, self.at),
        };
    }

    /// The status of a round that has met this defect, and nothing worse.
    pub(crate) fn status(&self) -> RoundStatus {
        if self.is_error {
            RoundStatus::LibraryDefect(self.message.clone())
        } else {
            RoundStatus::Warned(self.message.clone())
        }
    }

    pub(crate) fn finding(&self) -> Finding {
        Finding {
            severity: if self.is_error {
                Severity::Error
            } else {
                Severity::Warning
            },
            details: self.details.clone(),
            explanation: Some(self.explanation.clone()),
            ..Finding::new(FindingKind::LibraryDefect, &self.client_id, &self.message)
        }
    }
}
