//! `verdict --evidence`: what the test libraries print after a failed test.
//!
//! It only reads, so the cluster keeps its faults. A part that cannot be read in time is replaced by the reason.

mod text;

use std::path::Path;
use std::time::Duration;

use chronik_application::VerdictOptions;
use chronik_application::report::ApplicationReport;
use chronik_client::producer::now_ms;
use chronik_report::text_page;
use chronik_supervisor::{ClusterStatus, older_log};
use serde::Serialize;
use tokio::time::{Instant, timeout_at};

use self::text::Evidence;
use super::{PAGE, check, write_report};
use crate::cli::commands::logs::{Line, LogFile, read_new_lines};
use crate::cli::context::cluster::Cluster;
use crate::cli::output::outcome::{CommandResult, Failure, Outcome};
use crate::cli::output::render::{Style, to_json};

const LOG: &str = "nodes.log";
/// For all requests together. One paused node delays a verdict by 6 s.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The test has already waited for its application. This is enough to see that the topics are quiet.
const MAX_SETTLE: Duration = Duration::from_secs(2);
/// How much of the end of each log file is read.
const MAX_LOG_BYTES: u64 = 4 << 20;

#[derive(Serialize)]
struct Output<'a> {
    /// For the output of the test.
    text: &'a str,
    /// The path of the HTML report.
    report: &'a str,
}

/// Describes the cluster from `since_ms` (Unix time) until now, and writes a report and the nodes' log lines to
/// `directory`. Succeeds with any verdict. Fails if the cluster is not running, or a file cannot be written.
pub(super) async fn collect(
    cluster: &Cluster,
    mut options: VerdictOptions,
    directory: &Path,
    since_ms: i64,
) -> CommandResult {
    options.settle = options.settle.min(MAX_SETTLE);
    let handle = cluster.connect().await?;
    let status = handle.quick_status().await?;
    let test_ms = since_ms..now_ms();
    let log = read_logs(&status);
    let deadline = Instant::now() + TIMEOUT;
    let evidence = Evidence {
        test_ms,
        log,
        traffic: within(deadline, handle.traffic()).await,
        status,
    };
    let report = match (&evidence.traffic, &evidence.status.leader) {
        (Err(reason), _) => Err(reason.clone()),
        (_, None) => Err("the cluster has no controller".to_owned()),
        _ => within(deadline, Box::pin(check(cluster, &options))).await,
    };
    write(&evidence, &report, directory)
}

async fn within<T>(
    deadline: Instant,
    request: impl Future<Output = Result<T, impl Into<Failure>>>,
) -> Result<T, String> {
    timeout_at(deadline, request)
        .await
        .map_err(|_| format!("the cluster could not be read in {} s", TIMEOUT.as_secs()))?
        .map_err(|error| error.into().message)
}

fn read_logs(status: &ClusterStatus) -> Vec<Line> {
    let mut files = Vec::new();
    for node in &status.nodes {
        let paths = [older_log(Path::new(&node.log)), node.log.clone().into()];
        files.extend(paths.map(|path| LogFile::tail(node.id, path, MAX_LOG_BYTES)));
    }
    read_new_lines(&mut files)
}

fn write(
    evidence: &Evidence,
    report: &Result<ApplicationReport, String>,
    directory: &Path,
) -> CommandResult {
    let failed = |source| {
        let action = format!("cannot write the report in {}", directory.display());
        Failure::system(action, &source)
    };
    let summary = evidence.summary(report);
    let lines = evidence.log_of_test().map(|line| line.show(Style::plain()));
    let log = lines.collect::<Vec<_>>().join("\n") + "\n";
    std::fs::create_dir_all(directory).map_err(failed)?;
    std::fs::write(directory.join(LOG), &log).map_err(failed)?;
    if let Ok(report) = report {
        write_report(report, directory)?;
    } else {
        let page = text_page(&format!("{summary}\n\n{log}"));
        std::fs::write(directory.join(PAGE), page).map_err(failed)?;
    }
    let page = directory.join(PAGE).display().to_string();
    let log_file = directory.join(LOG).display().to_string();
    let text = format!("{summary}\nlogs      {log_file}\nreport    {page}");
    let data = to_json(&Output {
        text: &text,
        report: &page,
    });
    Ok(Outcome::new(data).with_text(text))
}
