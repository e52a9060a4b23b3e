//! The opening of a run in the HTML report: what happened, in a few sentences.

use chronik_report::Conclusion;

use super::{grouped, precise};
use crate::checker::Counts;
use crate::history::{FaultKind, RecordedFault};
use crate::metrics::Metric;
use crate::report::model::RunReport;
use crate::report::text::seconds;

/// Says which faults the scenario injected, how long writes were interrupted, and what became of the records.
pub(super) fn story(run: &RunReport) -> String {
    let sentences = [
        Some(faults(&run.faults)),
        outage(run),
        records(&run.check.counts),
    ];
    sentences
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join(" ")
}

fn faults(faults: &[RecordedFault]) -> String {
    let Some(first) = faults.first() else {
        return String::from("The scenario injected no fault.");
    };
    let start = format!(
        "After {}, the scenario {}",
        seconds(first.began.at.duration()),
        action(first)
    );
    match faults.len() - 1 {
        0 => format!("{start}."),
        1 => format!("{start}. It then injected one more fault."),
        more => format!("{start}. It then injected {more} more faults."),
    }
}

/// The fault as a verb with its object, such as `killed node-1`.
fn action(fault: &RecordedFault) -> String {
    let nodes: Vec<String> = fault.began.nodes.iter().map(ToString::to_string).collect();
    let nodes = match nodes.as_slice() {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => nodes.concat(),
    };
    match fault.began.kind {
        FaultKind::Kill => format!("killed {nodes}"),
        FaultKind::Stop => format!("sent SIGTERM to {nodes}"),
        FaultKind::Pause => format!("paused {nodes}"),
        FaultKind::Cut => String::from("cut links between nodes"),
        FaultKind::Slow => String::from("slowed down links between nodes"),
        FaultKind::DiskLoss => format!("wiped the data of {nodes}"),
        FaultKind::DiskDamage => format!("damaged a file of {nodes}"),
        FaultKind::PowerLoss => format!("dropped or damaged the unsynced writes of {nodes}"),
        FaultKind::DiskFull => format!("filled the disk of {nodes}"),
        FaultKind::DiskSlow => format!("slowed down the disk of {nodes}"),
        FaultKind::Client => String::from("disturbed the requests of clients"),
    }
}

/// Says nothing about a run that did not pass, in which a partition may never have got a new leader.
fn outage(run: &RunReport) -> Option<String> {
    if run.conclusion != Conclusion::Pass {
        return None;
    }
    let longest = [Metric::Failover, Metric::HandoverGap]
        .into_iter()
        .filter_map(|metric| run.metrics.value(metric))
        .max_by(f64::total_cmp)?;
    let longest = precise(Metric::Failover, longest);
    Some(format!(
        "The slowest change of leader that was measured interrupted writes for {longest}."
    ))
}

fn records(counts: &Counts) -> Option<String> {
    let acked = counts.acked.filter(|acked| *acked > 0)?;
    let all = grouped(acked);
    Some(match counts.lost {
        Some(lost @ 1..) => format!(
            "At the end, {} of the {all} acknowledged records were missing on at least one replica.",
            grouped(lost)
        ),
        _ if counts.read == Some(acked) => {
            format!("At the end, every replica had all {all} acknowledged records.")
        }
        _ => format!(
            "The cluster acknowledged {all} records. Not all of them were read back from every replica."
        ),
    })
}
