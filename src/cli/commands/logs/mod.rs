//! `logs`: prints the nodes' logs, merged by time. The cluster need not run.

mod file;
mod line;

use std::path::PathBuf;
use std::time::Duration;

use chronik_model::NodeId;
use chronik_supervisor::{Selector, find, is_error, older_log};
pub(crate) use file::LogFile;
pub(crate) use line::Line;
use regex::Regex;
use serde_json::json;

use crate::cli::context::cluster::{ClusterNameArgs, user_dirs};
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Failure, Outcome};
use crate::cli::output::printer::{Format, Printer};

/// Interval at which the log files are checked for new lines. They are polled, because not all
/// systems have file notifications.
const POLL_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev logs 2 -f --grep leader",
    after_long_help = "\
SEL selects the nodes by number or by role, as `kill --help` explains.

Exit codes:
  0  ok
  2  no such node, or an invalid regular expression
  6  no such cluster, or SEL names a role and the cluster is not running

Example:
  chronik-dev logs all --errors"
)]
pub(crate) struct Args {
    /// Nodes to show [default: all]
    #[arg(value_name = "SEL")]
    select: Option<Selector>,
    /// Follow new lines
    #[arg(short, long, conflicts_with = "json")]
    follow: bool,
    /// Only the last N lines
    #[arg(short = 'n', long, value_name = "N")]
    tail: Option<usize>,
    /// Only lines that match this regular expression
    #[arg(long, value_name = "RE")]
    grep: Option<Regex>,
    /// Only error lines
    #[arg(long)]
    errors: bool,
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

/// Prints the nodes' logs, merged by time. Fails if the cluster or a selected node does not exist.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let cluster = args.cluster.choose(printer)?;
    let spec = cluster.spec()?;
    let dir = find(&user_dirs(), &cluster.name).expect("its spec was just read");
    block_on(async {
        let nodes = cluster.nodes(&spec, args.select.as_ref()).await?;
        let open = |path_of: &dyn Fn(NodeId) -> PathBuf| -> Vec<LogFile> {
            nodes
                .iter()
                .map(|node| LogFile::tail(*node, path_of(*node), file::MAX_READ))
                .collect()
        };
        let mut files = open(&|node| older_log(&dir.node_log(node)));
        files.extend(open(&|node| dir.node_log(node)));
        let mut lines = read_new_lines(&mut files);
        lines.retain(|line| args.selects(line));
        if let Some(count) = args.tail {
            lines.drain(..lines.len().saturating_sub(count));
        }
        if printer.format == Format::Json {
            let data = lines
                .iter()
                .map(|line| json!({ "node": line.node.0, "line": line.text }));
            return Ok(Outcome::new(data.collect()));
        }
        print(printer, &lines)?;
        if args.follow {
            follow(printer, args, &mut files[nodes.len()..]).await?;
        }
        Ok(Outcome::already_printed())
    })
}

/// Returns the lines added to the log `files` since they were last read, sorted by timestamp. Skips files that are
/// missing or unreadable.
pub(crate) fn read_new_lines<'a>(files: impl IntoIterator<Item = &'a mut LogFile>) -> Vec<Line> {
    let mut lines: Vec<Line> = files
        .into_iter()
        .flat_map(LogFile::read_new_lines)
        .collect();
    lines.sort_by(|one, other| one.time().cmp(other.time()));
    lines
}

/// Prints new lines until Ctrl-C.
async fn follow(printer: &Printer, args: &Args, files: &mut [LogFile]) -> Result<(), Failure> {
    let mut polls = tokio::time::interval(POLL_EVERY);
    let interrupt = tokio::signal::ctrl_c();
    tokio::pin!(interrupt);
    loop {
        tokio::select! {
            _ = polls.tick() => {}
            _ = &mut interrupt => return Ok(()),
        }
        let mut lines = read_new_lines(files.iter_mut());
        lines.retain(|line| args.selects(line));
        print(printer, &lines)?;
    }
}

fn print(printer: &Printer, lines: &[Line]) -> Result<(), Failure> {
    lines
        .iter()
        .try_for_each(|line| printer.line(line.show(printer.stdout)))
}

impl Args {
    /// Whether a line passes all filters.
    fn selects(&self, line: &Line) -> bool {
        let matches = self
            .grep
            .as_ref()
            .is_none_or(|grep| grep.is_match(&line.text));
        matches && (!self.errors || is_error(&line.text))
    }
}
