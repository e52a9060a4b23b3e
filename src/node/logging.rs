//! The log lines of a node.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};

use chronik_model::GroupId;
use tracing_appender::non_blocking::WorkerGuard;
use tracing_subscriber::EnvFilter;

/// The field that names a Raft group in a line.
const GROUP_FIELD: &str = " group=";

/// The names of this node's partitions, such as `orders/0`, by the text of their group id. Raft and
/// the storage know only the ids.
fn partition_names() -> MutexGuard<'static, BTreeMap<String, String>> {
    static NAMES: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
    NAMES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Registers a readable name for the partition with the Raft group id `id`. Log lines then show a name such as
/// `orders/0` instead of the id.
pub(crate) fn name_partition(id: GroupId, topic: &str) {
    partition_names().insert(id.to_string(), format!("{topic}/{}", id.partition));
}

/// Removes the partition `id` from the table that logging uses to show partition names in place of Raft group ids.
pub(crate) fn forget_partition(id: GroupId) {
    partition_names().remove(&id.to_string());
}

fn with_partition_name(line: &str) -> Option<String> {
    let (before, rest) = line.split_once(GROUP_FIELD)?;
    let (id, after) = rest.split_at(rest.find(char::is_whitespace)?);
    let name = partition_names().get(id)?.clone();
    Some([before, GROUP_FIELD, &name, after].concat())
}

/// Writes to stderr. It gets one whole line at a time.
struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let named = str::from_utf8(line).ok().and_then(with_partition_name);
        io::stderr().write_all(named.as_ref().map_or(line, String::as_bytes))?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Logs to stderr, which the parent redirects to the node's log file. A separate thread writes the
/// lines, because a slow disk must not delay the answers to pings. Dropping the guard flushes the
/// log.
pub(crate) fn start() -> WorkerGuard {
    let (writer, guard) = tracing_appender::non_blocking(LogWriter);
    let log = tracing_subscriber::fmt()
        .with_env_filter(log_filter())
        .with_ansi(false)
        .with_target(false)
        .with_writer(writer);
    // A second node in the same process (in tests) uses the first one's logger.
    drop(log.try_init());
    guard
}

/// Hides the errors that openraft logs when a Raft core that has already stopped is called. Every
/// node that stops under load causes some. A core that fails logs its own error.
fn log_filter() -> EnvFilter {
    EnvFilter::new("info,openraft=error,openraft::raft::raft_inner=off")
}

#[cfg(test)]
mod tests {
    use chronik_model::TopicId;
    use tracing::{Level, enabled};

    use super::*;

    #[test]
    fn the_log_filter_hides_raft_shutdown_errors() {
        let log = tracing_subscriber::fmt().with_env_filter(log_filter());
        tracing::subscriber::with_default(log.finish(), || {
            assert!(!enabled!(target: "openraft::raft::raft_inner", Level::ERROR));
            assert!(enabled!(target: "openraft::core::raft_core", Level::ERROR));
            assert!(!enabled!(target: "openraft::core::raft_core", Level::WARN));
            assert!(enabled!(target: "chronik_node", Level::INFO));
        });
    }

    #[test]
    fn the_logger_replaces_a_raft_group_id_with_the_topic_and_partition() {
        let id = GroupId::partition(TopicId::random(), 2);
        let line = format!("INFO elected group={id} term=1\n");
        name_partition(id, "orders");
        let named = with_partition_name(&line);
        assert_eq!(named.unwrap(), "INFO elected group=orders/2 term=1\n");
        forget_partition(id);
        assert_eq!(with_partition_name(&line), None);
    }
}
