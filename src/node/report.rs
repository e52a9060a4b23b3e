//! Reports from the node to its parent: JSON lines on stdout.

use chronik_model::NodeReport;
use chronik_platform::host;
use chronik_ports::LimitReports;

/// Names each limit that refuses something, in the log and for `status` and `doctor`. Never returns.
pub(crate) async fn forward_limit_reports(mut reports: LimitReports) {
    loop {
        let limit = reports.next().await;
        tracing::warn!("the node has reached {limit}; {}", limit.remedy());
        report(&NodeReport::LimitReached { limit });
    }
}

/// Sends `report` to the parent process as one JSON line on stdout. Write errors are ignored. They mean that the parent
/// is gone, which the node detects anyway when its stdin closes.
pub(crate) fn report(report: &NodeReport) {
    let mut line = serde_json::to_string(report).expect("a report is plain data");
    line.push('\n');
    drop(host::write_to_stdout(&line));
}
