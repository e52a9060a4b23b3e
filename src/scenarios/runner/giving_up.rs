//! Records why a run has ended before its last phase.

use std::time::Duration;

use chronik_supervisor::wait::TimedOut;
use chronik_supervisor::{ControlError, ControlErrorCode};

use super::expectations::missed_deadline;
use crate::error::ScenarioError;
use crate::history::{Expectation, ExpectationResult, History, Micros, NodeChange};
use crate::workload::Recorder;

/// An error that may be a timeout comes after a wait of at least this length.
const SHORTEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Records why a run cannot go on as an expectation; returns an error that is not about the cluster. A node that exits
/// or does not become ready breaks `node_expectation`.
pub(super) fn give_up(
    recorder: &Recorder,
    error: ScenarioError,
    node_expectation: &str,
) -> Result<(), ScenarioError> {
    let at = recorder.now();
    let since = |began, what, why| Expectation {
        began: Some(began),
        ..Expectation::broken(at, what, why)
    };
    let failed = match error {
        ScenarioError::TimedOut(TimedOut { what, within, last }) => {
            missed_deadline(at, &what, within, last)
        }
        ScenarioError::Call(error) => {
            let began = if error.is_retriable() {
                at.preceding(SHORTEST_TIMEOUT).start
            } else {
                at
            };
            since(began, "brokers accept every request", error.to_string())
        }
        ScenarioError::Control(error) if error.code == ControlErrorCode::NotReady => since(
            recorder.with_history(last_start_or_fault),
            node_expectation,
            in_one_line(&error),
        ),
        ScenarioError::Control(error) if error.code == ControlErrorCode::NodeDied => {
            since(at, node_expectation, in_one_line(&error))
        }
        ScenarioError::Unsupported(why) => Expectation {
            at,
            began: Some(at),
            what: "the cluster has what the scenario needs".into(),
            found: ExpectationResult::NotObserved { why },
        },
        other => return Err(other),
    };
    recorder.record(failed.into());
    Ok(())
}

fn last_start_or_fault(history: &History) -> Micros {
    let start = history
        .nodes
        .iter()
        .rfind(|event| matches!(event.change, NodeChange::Spawned { .. }));
    history
        .faults
        .last()
        .map(|fault| fault.began.at)
        .max(start.map(|start| start.at))
        .unwrap_or_default()
}

fn in_one_line(error: &ControlError) -> String {
    std::iter::once(&error.message)
        .chain(&error.facts)
        .map(|line| line.trim())
        .collect::<Vec<_>>()
        .join("; ")
}
