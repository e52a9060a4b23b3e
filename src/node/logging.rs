//! The log lines of a node.
//!
//! Raft and the storage know a partition only by its `GroupId`, which they log in the field `partition`. The thread
//! that writes the lines turns that into `partition=orders/0`, or into `log=metadata` for the metadata log. The word
//! "group" in a line always means a consumer group.

use std::io::{self, Write};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use chronik_model::{Settings, TopicId};
use chronik_platform::host::ProcessLocal;
use regex::{Captures, Regex};
use tracing_appender::non_blocking::WorkerGuard;
use tracing_subscriber::EnvFilter;

use crate::metadata::MetadataImage;

/// Matches the text of a partition's `GroupId`, and captures its topic id and its number. The match includes a slash
/// before the id, which marks the id as part of a path.
static PARTITION_ID: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("/?([0-9a-f]{32})-([0-9]+)").expect("the pattern is valid"));

/// The newest metadata and the one before it. The older one names a topic whose deletion is being logged. After
/// several quick deletions, a line may keep the id.
type RecentMetadata = [Option<Arc<MetadataImage>>; 2];

fn recent_metadata() -> MutexGuard<'static, RecentMetadata> {
    static RECENT: ProcessLocal<Mutex<RecentMetadata>> = ProcessLocal::new(Mutex::default);
    RECENT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes the log take the names of topics from `image`.
pub(crate) fn use_topic_names(image: Arc<MetadataImage>) {
    let mut recent = recent_metadata();
    if !recent[0]
        .as_ref()
        .is_some_and(|newest| Arc::ptr_eq(newest, &image))
    {
        recent[1] = recent[0].replace(image);
    }
}

fn topic_name(id: TopicId) -> Option<String> {
    let recent = recent_metadata();
    let mut images = recent.iter().flatten();
    let topic = images.find_map(|image| image.topic_by_id(id))?;
    Some(topic.name.clone())
}

/// Replaces each partition id in `line` with a name such as `orders/0`. An id stays if `name_of` does not know its
/// topic, or if it is part of a path.
fn with_names(line: &str, name_of: impl Fn(TopicId) -> Option<String>) -> String {
    let line = line.replace(" partition=metadata", " log=metadata");
    let named = PARTITION_ID.replace_all(&line, |found: &Captures<'_>| {
        let name = found[1].parse().ok().map(TopicId).and_then(&name_of);
        match name {
            Some(name) if !found[0].starts_with('/') => format!("{name}/{}", &found[2]),
            _ => found[0].to_owned(),
        }
    });
    named.into_owned()
}

/// Replaces each partition id in a log line of this node with a name such as `orders/0`.
pub fn with_topic_names(line: &str) -> String {
    with_names(line, topic_name)
}

/// Writes to stderr. It gets one whole line at a time.
struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let named = with_topic_names(&String::from_utf8_lossy(line));
        io::stderr().write_all(named.as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Logs to stderr, which the parent redirects to the node's log file. A separate thread writes the
/// lines, because a slow disk must not delay the answers to pings. Dropping the guard flushes the
/// log.
pub(crate) fn start(settings: &Settings) -> WorkerGuard {
    let (writer, guard) = tracing_appender::non_blocking(LogWriter);
    let log = tracing_subscriber::fmt()
        .with_env_filter(log_filter(settings))
        .with_ansi(false)
        .with_target(false)
        .with_writer(writer);
    // A second node in the same process (in tests) uses the first one's logger.
    drop(log.try_init());
    guard
}

/// Hides the errors that openraft logs when a Raft core that has already stopped is called. Every
/// node that stops under load causes some. A core that fails logs its own error.
pub fn log_filter(settings: &Settings) -> EnvFilter {
    let levels = if settings.logs_debug_lines() {
        "info,chronik=debug"
    } else {
        "info,openraft=error"
    };
    EnvFilter::new(format!("{levels},openraft::raft::raft_inner=off"))
}

#[cfg(test)]
mod tests {
    use chronik_model::GroupId;
    use tracing::{Level, enabled};

    use super::*;

    #[test]
    fn the_log_filter_hides_raft_shutdown_errors() {
        let log = tracing_subscriber::fmt().with_env_filter(log_filter(&Settings::default()));
        tracing::subscriber::with_default(log.finish(), || {
            assert!(!enabled!(target: "openraft::raft::raft_inner", Level::ERROR));
            assert!(enabled!(target: "openraft::core::raft_core", Level::ERROR));
            assert!(!enabled!(target: "openraft::core::raft_core", Level::WARN));
            assert!(enabled!(target: "chronik_node", Level::INFO));
        });
    }

    #[test]
    fn the_logger_replaces_a_partition_id_with_the_topic_and_partition() {
        let id = GroupId::partition(TopicId::random(), 2);
        let line = format!("WARN failed partition={id} error=cannot open the log of {id}\n");
        assert_eq!(
            with_names(&line, |topic| (topic == id.topic)
                .then(|| "orders".to_owned())),
            "WARN failed partition=orders/2 error=cannot open the log of orders/2\n"
        );
        assert_eq!(with_names(&line, |_| None), line);
    }

    #[test]
    fn the_logger_keeps_a_partition_id_in_a_path() {
        let id = GroupId::partition(TopicId::random(), 2);
        let line = format!("WARN failed path=groups/{id}/0.log\n");
        assert_eq!(with_names(&line, |_| Some("orders".to_owned())), line);
    }

    #[test]
    fn the_logger_tells_the_metadata_log_from_a_topic_called_metadata() {
        let shown = |id: GroupId| {
            let line = format!("INFO elected partition={id}");
            with_names(&line, |_| Some("metadata".to_owned()))
        };
        assert_eq!(shown(GroupId::METADATA), "INFO elected log=metadata");
        let partition = GroupId::partition(TopicId::random(), 0);
        assert_eq!(shown(partition), "INFO elected partition=metadata/0");
    }
}
