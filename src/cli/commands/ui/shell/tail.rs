//! Reads the end of each node's log, then the lines that are added.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use chronik_model::NodeId;
use chronik_supervisor::ClusterStatus;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use crate::cli::commands::logs::{LogFile, read_new_lines};
use crate::cli::commands::ui::model::Message;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// Number of bytes that are read from the end of an existing log.
const TAIL: u64 = 64 << 10;

/// Polls the nodes' log files and sends new lines to the dashboard through `outbox`. `status` supplies the current list
/// of nodes. Never returns.
pub(super) async fn run(
    status: watch::Receiver<Option<Box<ClusterStatus>>>,
    outbox: Sender<Message>,
) {
    let mut polls = interval(POLL_EVERY);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut files: BTreeMap<NodeId, (PathBuf, LogFile)> = BTreeMap::new();
    loop {
        polls.tick().await;
        if let Some(status) = status.borrow().as_deref() {
            open(&mut files, status);
        }
        let lines = read_new_lines(files.values_mut().map(|(_, file)| file));
        if !lines.is_empty() {
            drop(outbox.send(Message::Log(lines)).await);
        }
    }
}

/// Opens the log of each new node, and of each node whose log has a new path. A truncated log is
/// not opened again, because [`LogFile`] then reads it from the start.
fn open(files: &mut BTreeMap<NodeId, (PathBuf, LogFile)>, status: &ClusterStatus) {
    for node in &status.nodes {
        let path = PathBuf::from(&node.log);
        if files.get(&node.id).is_none_or(|(known, _)| *known != path) {
            let file = LogFile::tail(node.id, path.clone(), TAIL);
            files.insert(node.id, (path, file));
        }
    }
}
