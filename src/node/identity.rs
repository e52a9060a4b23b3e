//! Locks a node's data directory, and checks that it belongs to this cluster and this node.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use chronik_model::defaults::{ORPHAN_EXIT_TIMEOUT, ORPHAN_RETRY_PAUSE};
use chronik_model::{ClusterId, NodeId, NodeSpec, SyncMode, seal, unseal};
use chronik_platform::host::thread;
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::error::FatalError;

const IDENTITY: &str = "node.json";
/// The file of [`ReplicaHost::disk_loss`](super::cluster::ReplicaHost::disk_loss).
pub(crate) const DISK_LOSS: &str = "disk-loss.json";
/// The file of [`ReplicaHost::last_move`](super::cluster::ReplicaHost::last_move).
pub(crate) const LAST_MOVE: &str = "last-move.json";
/// The file of [`ReplicaHost::last_added`](super::cluster::ReplicaHost::last_added).
pub(crate) const LAST_ADDED: &str = "last-added.json";
const LOCK: &str = "lock";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Identity {
    cluster_id: ClusterId,
    node: NodeId,
}

/// An index of the metadata log, in a file of its own. It does not go back with the log after a kill or
/// damage. 0 if none was stored.
#[derive(Debug, Clone)]
pub(crate) struct StoredIndex {
    dir: PathBuf,
    name: &'static str,
    sync: SyncMode,
    index: Arc<AtomicU64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct IndexFile {
    index: u64,
}

impl StoredIndex {
    /// Loads a saved metadata log index from the file `name` in `dir`, or from its backup copy. The index is 0 if
    /// neither file exists. Fails if a file is unreadable or neither is intact.
    pub(crate) fn read(dir: &Path, name: &'static str, sync: SyncMode) -> Result<Self, FatalError> {
        let stored: Option<IndexFile> = read_sealed(dir, name)?;
        Ok(Self {
            dir: dir.to_owned(),
            name,
            sync,
            index: Arc::new(AtomicU64::new(stored.map_or(0, |stored| stored.index))),
        })
    }

    /// Returns the metadata log index that was last stored on disk, or 0 if none was. The value is cached, so this does
    /// no I/O.
    pub(crate) fn get(&self) -> u64 {
        self.index.load(Ordering::Acquire)
    }

    /// Replaces the stored value with `index`, a position in the metadata log, and syncs it to disk. Fails if the write
    /// or sync fails.
    pub(crate) async fn set(&self, index: u64) -> std::io::Result<()> {
        let Self {
            dir, name, sync, ..
        } = self.clone();
        thread::spawn_blocking(move || write_sealed(&dir, name, &IndexFile { index }, sync))
            .await??;
        self.index.store(index, Ordering::Release);
        Ok(())
    }
}

/// The lock on a data directory; released on drop.
#[derive(Debug)]
pub(crate) struct DataDirLock {
    _lock: Flock<File>,
}

/// Locks the data directory, and checks that the node id and cluster id stored there match `spec`. On first use,
/// creates the directory and stores these ids. Fails if the directory is in use, belongs to another node or cluster, or
/// cannot be read or written.
pub(crate) async fn lock_data_dir(spec: &NodeSpec) -> Result<DataDirLock, FatalError> {
    let dir = &spec.data_dir;
    let made = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|error| FatalError::io(&format!("cannot make {}", dir.display()), &error))?;
    let lock = lock(dir).await?;
    let wanted = Identity {
        cluster_id: spec.cluster_id,
        node: spec.node,
    };
    let path = dir.join(IDENTITY);
    match read_sealed(dir, IDENTITY)? {
        Some(found) => check(&path, found, wanted)?,
        None => write_sealed(dir, IDENTITY, &wanted, spec.settings.sync_mode())
            .map_err(|error| FatalError::io(&format!("cannot write {}", path.display()), &error))?,
    }
    Ok(DataDirLock { _lock: lock })
}

/// Locks the directory. A node whose supervisor was just killed may still hold the lock for a
/// moment, so this retries for [`ORPHAN_EXIT_TIMEOUT`].
async fn lock(dir: &Path) -> Result<Flock<File>, FatalError> {
    let path = dir.join(LOCK);
    let mut options = OpenOptions::new();
    let mut file = options
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(&path)
        .map_err(|error| FatalError::io(&format!("cannot open {}", path.display()), &error))?;
    let deadline = Instant::now() + ORPHAN_EXIT_TIMEOUT;
    loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((held, Errno::EWOULDBLOCK)) if Instant::now() < deadline => file = held,
            Err((_, errno)) => {
                return Err(FatalError::precondition(format!(
                    "{} is locked by another process ({errno}): a node is already running there",
                    dir.display()
                )));
            }
        }
        sleep(ORPHAN_RETRY_PAUSE).await;
    }
}

fn check(path: &Path, found: Identity, wanted: Identity) -> Result<(), FatalError> {
    if found == wanted {
        return Ok(());
    }
    let mut failure = FatalError::precondition(format!(
        "{} belongs to {} of cluster {}, but this node is {} of cluster {}",
        path.display(),
        found.node,
        found.cluster_id,
        wanted.node,
        wanted.cluster_id
    ));
    failure.hint = Some("give the node its own data directory, or move this one away".to_owned());
    Err(failure)
}

/// Name of the second copy of a small file. With two copies, one damaged block does not prevent a
/// start.
fn copy_name(name: &str) -> String {
    format!("{name}.copy")
}

/// Reads a file that [`write_sealed`] has written twice. Returns the content of the first valid
/// copy, or `None` if there is no copy.
fn read_sealed<T: DeserializeOwned>(dir: &Path, name: &str) -> Result<Option<T>, FatalError> {
    let mut wrong = None;
    for path in [dir.join(name), dir.join(copy_name(name))] {
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            Err(error) => {
                let what = format!("cannot read {}", path.display());
                return Err(FatalError::io(&what, &error));
            }
        };
        match unseal(&String::from_utf8_lossy(&bytes)) {
            Ok(content) => return Ok(Some(content)),
            Err(error) => {
                wrong.get_or_insert(format!("{} is damaged: {error}", path.display()));
            }
        }
    }
    wrong.map_or(Ok(None), |what| Err(FatalError::precondition(what)))
}

/// Writes a small file and its second copy. Both are durable on return.
fn write_sealed<T: Serialize>(
    dir: &Path,
    name: &str,
    content: &T,
    sync: SyncMode,
) -> std::io::Result<()> {
    let text = seal(content).map_err(std::io::Error::other)?;
    write_one(dir, name, &text, sync)?;
    write_one(dir, &copy_name(name), &text, sync)
}

fn write_one(dir: &Path, name: &str, text: &str, sync: SyncMode) -> std::io::Result<()> {
    let temporary = dir.join(format!("{name}.new"));
    let mut options = OpenOptions::new();
    let mut file = options
        .create(true)
        .truncate(true)
        .write(true)
        .mode(0o600)
        .open(&temporary)?;
    file.write_all(text.as_bytes())?;
    sync.perform(|| file.sync_all())?;
    fs::rename(&temporary, dir.join(name))?;
    sync.perform(|| File::open(dir)?.sync_all())
}

#[cfg(test)]
mod tests {
    use chronik_model::{NodePorts, Settings};

    use super::*;

    fn spec(dir: &Path, node: u64, cluster_id: ClusterId) -> NodeSpec {
        NodeSpec {
            cluster_name: "test".to_owned(),
            cluster_id,
            secret: String::new(),
            awaited_setup: None,
            security: chronik_model::security::Security::default(),
            node: NodeId(node),
            parent_pid: None,
            advertised_port: None,
            client_ports: Vec::new(),
            all_ports: Vec::new(),
            ports: NodePorts {
                kafka: 1,
                raft: 2,
                metrics: Some(3),
                search: None,
                ..NodePorts::default()
            },
            peers: Vec::new(),
            data_dir: dir.to_owned(),
            settings: Settings::default(),
        }
    }

    #[tokio::test]
    async fn only_one_process_can_lock_a_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let spec = spec(dir.path(), 1, ClusterId::random());
        let hold = lock_data_dir(&spec).await.unwrap();
        let refused = lock_data_dir(&spec).await.unwrap_err().what;
        assert!(refused.contains("locked by another process"), "{refused}");
        drop(hold);
        lock_data_dir(&spec).await.unwrap();
    }

    #[tokio::test]
    async fn a_starting_node_waits_for_the_previous_process_to_unlock_the_data_directory() {
        let dir = tempfile::tempdir().unwrap();
        let spec = spec(dir.path(), 1, ClusterId::random());
        let before = lock_data_dir(&spec).await.unwrap();
        // The first attempt runs before the other one releases its lock.
        let (taken, ()) = tokio::join!(lock_data_dir(&spec), async { drop(before) });
        taken.unwrap();
    }

    #[tokio::test]
    async fn a_node_rejects_a_data_directory_with_a_different_cluster_id() {
        let dir = tempfile::tempdir().unwrap();
        let one = ClusterId::random();
        let other = ClusterId::random();
        drop(lock_data_dir(&spec(dir.path(), 1, one)).await.unwrap());
        let refused = lock_data_dir(&spec(dir.path(), 1, other))
            .await
            .unwrap_err()
            .what;
        assert!(refused.contains(&one.to_string()) && refused.contains(&other.to_string()));
        assert!(lock_data_dir(&spec(dir.path(), 2, one)).await.is_err());
    }

    #[tokio::test]
    async fn a_node_reads_the_backup_of_a_damaged_state_file() {
        let dir = tempfile::tempdir().unwrap();
        let meta = StoredIndex::read(dir.path(), DISK_LOSS, SyncMode::Always).unwrap();
        assert_eq!(meta.get(), 0);
        meta.set(42).await.unwrap();
        assert_eq!(meta.get(), 42);
        assert_eq!(
            StoredIndex::read(dir.path(), DISK_LOSS, SyncMode::Always)
                .unwrap()
                .get(),
            42
        );
        fs::write(dir.path().join(DISK_LOSS), "{").unwrap();
        assert_eq!(
            StoredIndex::read(dir.path(), DISK_LOSS, SyncMode::Always)
                .unwrap()
                .get(),
            42
        );
        fs::write(dir.path().join(copy_name(DISK_LOSS)), "{").unwrap();
        assert!(StoredIndex::read(dir.path(), DISK_LOSS, SyncMode::Always).is_err());
    }

    #[tokio::test]
    async fn a_node_rejects_its_data_directory_if_both_copies_of_its_identity_file_are_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let spec = spec(dir.path(), 1, ClusterId::random());
        drop(lock_data_dir(&spec).await.unwrap());
        fs::write(dir.path().join(IDENTITY), "{}").unwrap();
        drop(lock_data_dir(&spec).await.unwrap());
        fs::write(dir.path().join(copy_name(IDENTITY)), "{}").unwrap();
        let refused = lock_data_dir(&spec).await.unwrap_err().what;
        assert!(refused.contains("is damaged"), "{refused}");
    }
}
