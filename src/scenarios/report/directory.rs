//! Writes the report's directory.
//!
//! ```text
//! DIR/report.json  junit.xml  report.html
//! DIR/leader-failover/run-1/history.jsonl
//!                           logs/node-1.log ...
//!                           data/node-1/ ...       if the run did not pass
//! DIR/history.jsonl          link to the run's history, if there was only one run
//! ```
//!
//! Directories have mode 0700 and files 0600, because logs and records are private.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use chronik_model::NodeId;
use chronik_report::Conclusion;

use super::model::{Report, RunReport};
use super::{full_report, html, junit};

/// The files that [`write()`] creates.
pub const REPORT_FILES: [&str; 4] = ["report.json", "junit.xml", "report.html", "history.jsonl"];

/// The logs and data directories of the nodes in a run. Paths that do not exist are skipped.
#[derive(Debug, Clone, Default)]
pub struct NodeFiles {
    pub logs: Vec<(NodeId, PathBuf)>,
    pub data: Vec<(NodeId, PathBuf)>,
}

/// Writes `report.json`, `junit.xml` and `report.html`; creates the directory if it is missing.
///
/// Each file is replaced atomically, so this may be called after each scenario. Fails if `dir` cannot be
/// written.
pub fn write(dir: &Path, report: &Report) -> io::Result<()> {
    make(dir)?;
    let json = format!("{:#}\n", full_report(report));
    replace(&dir.join("report.json"), &json)?;
    replace(&dir.join("junit.xml"), &junit(report))?;
    replace(&dir.join("report.html"), &html(report))?;
    let history = dir.join("history.jsonl");
    match only_run(report).and_then(|run| run.kept.as_ref()) {
        Some(kept) => link(&kept.join("history.jsonl"), &history),
        None => remove(&history),
    }
}

/// `None` for a pass that other runs may follow: its history would pass `verdict FILE`, whatever became of them.
fn only_run(report: &Report) -> Option<&RunReport> {
    let mut runs = report.scenarios.iter().flat_map(|one| &one.runs);
    runs.next().filter(|run| {
        runs.next().is_none() && !(report.interrupted && run.conclusion == Conclusion::Pass)
    })
}

/// Creates a hard link `name` to `file`, or a copy if that fails. Replaces an existing file.
fn link(file: &Path, name: &Path) -> io::Result<()> {
    if !file.is_file() {
        return Ok(());
    }
    remove(name)?;
    std::fs::hard_link(file, name).or_else(|_other_device| copy_file(file, name))
}

fn remove(file: &Path) -> io::Result<()> {
    match std::fs::remove_file(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// The directory of a run. The runs of a scenario are numbered from 1.
fn run_directory(dir: &Path, scenario: &str, number: usize) -> PathBuf {
    dir.join(scenario).join(format!("run-{number}"))
}

/// Creates the history file for one run of a scenario: `<dir>/<scenario>/run-<number>/history.jsonl`. Call this before
/// the run, so that a killed run still leaves a history. Fails if `dir` cannot be written.
pub fn create_history(dir: &Path, scenario: &str, number: usize) -> io::Result<File> {
    let directory = run_directory(dir, scenario, number);
    // The files of an earlier run must not be taken for this one's.
    for old in ["logs", "data"].map(|name| directory.join(name)) {
        if old.is_dir() {
            std::fs::remove_dir_all(old)?;
        }
    }
    make(&directory)?;
    // The old file may have another link, under which a user keeps it.
    let history = directory.join("history.jsonl");
    remove(&history)?;
    create(&history)
}

/// Copies the node logs of one scenario run into the report directory `dir`, and stores their location in `run`. If the
/// run did not pass, also copies the nodes' data directories.
///
/// Call this before the cluster's files are removed. Fails if a file cannot be copied.
pub fn save_node_files(
    dir: &Path,
    run_number: usize,
    run: &mut RunReport,
    node_files: &NodeFiles,
) -> io::Result<()> {
    let kept = run_directory(dir, &run.header.scenario, run_number);
    make(&kept.join("logs"))?;
    for (node, log) in node_files.logs.iter().filter(|(_, log)| log.is_file()) {
        copy_file(log, &kept.join("logs").join(format!("{node}.log")))?;
    }
    if run.conclusion != Conclusion::Pass {
        for (node, data) in node_files.data.iter().filter(|(_, data)| data.is_dir()) {
            copy_tree(data, &kept.join("data").join(node.to_string()))?;
        }
    }
    run.kept = Some(kept);
    Ok(())
}

fn make(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn create(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)
}

/// Replaces a file atomically, so that readers never see half of it.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let unfinished = path.with_extension("unfinished");
    let written = create(&unfinished)?.write_all(text.as_bytes());
    written.inspect_err(|_| drop(remove(&unfinished)))?;
    std::fs::rename(&unfinished, path)
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let copied = File::open(from).and_then(|mut source| io::copy(&mut source, &mut create(to)?));
    let named = |source: io::Error| {
        let what = format!("cannot copy {}: {source}", from.display());
        io::Error::new(source.kind(), what)
    };
    copied.map(|_bytes| ()).map_err(named)
}

/// Copies files and directories; skips links and sockets.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    make(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let target = to.join(entry.file_name());
        if kind.is_dir() {
            copy_tree(&entry.path(), &target)?;
        } else if kind.is_file() {
            copy_file(&entry.path(), &target)?;
        }
    }
    Ok(())
}
