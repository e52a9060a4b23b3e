//! Bounds the nodes' logs in a stored cluster. A temporary cluster keeps its whole logs, because a report may need them.
//!
//! A node of any engine appends to a file that it cannot reopen. So the file is copied and then truncated, as logrotate's
//! `copytruncate` does. A line that is written between those two system calls is lost.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_model::defaults::MAX_LOG_BYTES;

use super::create_file;

/// A node writes far less than the limit in this time, except with debug logging.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The file with the lines from before those of `log`.
pub fn older_log(log: &Path) -> PathBuf {
    log.with_added_extension("1")
}

/// Rotates each of `logs` whenever it is full. Never returns.
pub(crate) async fn rotate_logs(logs: Vec<PathBuf>) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        for log in logs.clone() {
            // After an error, such as a full disk, the log keeps its lines until the next attempt.
            drop(tokio::task::spawn_blocking(move || rotate_if_full(&log)).await);
        }
    }
}

fn rotate_if_full(log: &Path) -> io::Result<()> {
    if log.metadata()?.len() < MAX_LOG_BYTES {
        return Ok(());
    }
    let mut file = File::options().read(true).write(true).open(log)?;
    io::copy(&mut file, &mut create_file(&older_log(log))?)?;
    file.set_len(0)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::state_dir::open_log;

    #[test]
    fn a_full_log_moves_to_the_older_file_while_its_node_keeps_it_open() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("node.log");
        let mut node = open_log(&log).unwrap();
        node.write_all(b"first\n").unwrap();
        rotate_if_full(&log).unwrap();
        assert!(!older_log(&log).exists());

        node.write_all(&vec![b'\n'; MAX_LOG_BYTES as usize])
            .unwrap();
        rotate_if_full(&log).unwrap();
        node.write_all(b"last\n").unwrap();
        assert!(
            std::fs::read(older_log(&log))
                .unwrap()
                .starts_with(b"first\n")
        );
        assert_eq!(std::fs::read(&log).unwrap(), b"last\n");
    }
}
