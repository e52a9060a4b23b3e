//! What a round has found in addition to its status.

use std::time::Duration;

use super::Round;
use crate::known_defects::FoundDefect;
use crate::round::{RoundResult, RoundStatus, SurvivedOutage};

/// The notes of the present round.
#[derive(Default)]
pub(super) struct RoundNotes {
    /// In a sweep: the round for the error that has hit last.
    pub last_hit_error: Option<Round>,
    /// See [`RoundResult::outage`].
    pub outage: Option<SurvivedOutage>,
    /// The earliest time of an outage at which the service had stopped retrying, and had not exited yet.
    pub pause_before_exit: Option<Duration>,
    /// Set for a further try of the round, in which each outage ends at this time.
    pub outage_limit: Option<Duration>,
    /// See [`CrashTestResult::second_instance`](crate::round::CrashTestResult::second_instance).
    pub second_instance: Option<String>,
    /// The known defects of libraries that the round has met.
    pub defects: Vec<FoundDefect>,
    worst_defect: Option<RoundDefect>,
}

/// A known defect of a library, after which the round has gone on.
struct RoundDefect {
    status: RoundStatus,
    /// In a sweep: the round for the error that has shown the defect.
    error: Option<Round>,
}

impl RoundNotes {
    /// Keeps the first defect that is an error, or else the first warning.
    pub(super) fn note_defect(&mut self, defect: &FoundDefect) {
        self.defects.push(defect.clone());
        let status = defect.status();
        let is_worse = |known: &RoundDefect| status.conclusion() > known.status.conclusion();
        if self.worst_defect.as_ref().is_none_or(is_worse) {
            self.worst_defect = Some(RoundDefect {
                status,
                error: self.last_hit_error,
            });
        }
    }

    /// Adds the notes to the result of their round. A defect that the round has met may make the result worse.
    pub(super) fn add_to(&self, result: &mut RoundResult) {
        result.fault = self
            .last_hit_error
            .filter(|_| result.status.ends_the_test());
        result.outage = self.outage;
        if let Some(defect) = &self.worst_defect {
            result.status = result.status.clone().or_worse(defect.status.clone());
            if result.status == defect.status {
                result.fault = defect.error;
            }
        }
        let reason = result.status.reason();
        if let Some(defect) = self.defects.iter().find(|defect| defect.message == reason) {
            result.finding = Some(defect.finding());
        }
    }
}
