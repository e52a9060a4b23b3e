//! Disk faults: lost data directories, damaged files, power loss and full disks.

use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::{Nemesis, ScenarioError};
use crate::model::NodeId;
use crate::scenarios::history::{FaultBegan, FaultId, FaultKind};
use crate::supervisor::ClusterHandle;

/// Number of bytes that are zeroed in a damaged file: a page of the file system.
const PAGE: u64 = 4096;

/// An empty file with this name in a node's data directory makes the node record which data is
/// synced, from the next start on.
const LEDGER: &str = "ledger";
/// A file with this name holds a seed and makes a node lose its unsynced data at the next start.
const POWER_CUT: &str = "power-cut";
/// A file with this name holds the maximum size of a running node's data directory, in bytes.
const QUOTA: &str = "quota";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileClass {
    Segment,
    /// The index file of a segment, with a row for each entry of the Raft log.
    Rows,
    /// A snapshot of a Raft group's state machine.
    State,
    /// Describes all segments, and the position in the write-ahead log where replay starts.
    Checkpoint,
    Wal,
}

impl FileClass {
    pub const ALL: [Self; 5] = [
        Self::Segment,
        Self::Rows,
        Self::State,
        Self::Checkpoint,
        Self::Wal,
    ];

    fn holds(self, path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let in_wal = name.starts_with("wal-");
        match self {
            Self::Segment => name.ends_with(".log") && !in_wal,
            Self::Rows => name.ends_with(".idx"),
            Self::State => name.ends_with(".state"),
            Self::Checkpoint => name == "checkpoint",
            Self::Wal => name.ends_with(".log") && in_wal,
        }
    }
}

impl fmt::Display for FileClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Segment => "segment data",
            Self::Rows => "segment rows",
            Self::State => "segment state",
            Self::Checkpoint => "checkpoint",
            Self::Wal => "write-ahead log",
        })
    }
}

impl Nemesis {
    /// Removes the data directory of a stopped node.
    pub async fn lose_disk(&mut self, node: NodeId) -> Result<FaultId, ScenarioError> {
        let remove = |dir: &Path| {
            fs::remove_dir_all(dir)?;
            Ok(format!("{} is gone", dir.display()))
        };
        self.change_disk(FaultKind::DiskLoss, node, remove).await
    }

    /// Flips a bit and zeroes a page in a stopped node's file. `class` says which kind of file.
    pub async fn damage_disk(
        &mut self,
        node: NodeId,
        class: FileClass,
        seed: u64,
    ) -> Result<FaultId, ScenarioError> {
        let damage = move |dir: &Path| damage(dir, class, seed);
        self.change_disk(FaultKind::DiskDamage, node, damage).await
    }

    /// Makes nodes record which data is synced, from the next start on. The nodes must have been
    /// stopped in an orderly way, because files that exist at that start count as synced.
    pub fn record_syncs(&self, nodes: &[NodeId]) -> Result<(), ScenarioError> {
        nodes
            .iter()
            .try_for_each(|node| self.write(*node, LEDGER, ""))
    }

    /// Makes killed nodes drop their unsynced data when they start again. End this fault only after
    /// that start, because its end checks whether the nodes have dropped the data.
    pub fn cut_power(&mut self, nodes: &[NodeId], seed: u64) -> Result<FaultId, ScenarioError> {
        let fault = self.begin(FaultKind::PowerLoss, nodes);
        for node in nodes {
            let seed = seed.wrapping_add(node.0);
            self.write(*node, POWER_CUT, &seed.to_string())?;
        }
        Ok(fault)
    }

    /// Proves a power cut: a node removes the file [`POWER_CUT`] after it has dropped unsynced
    /// data.
    pub fn prove_cut(&self, began: &FaultBegan) {
        let Ok(dir) = self.handle().map(ClusterHandle::dir) else {
            return;
        };
        let is_pending = |node: &NodeId| dir.node_data(*node).join(POWER_CUT).exists();
        if !began.nodes.iter().any(is_pending) {
            let proof = String::from("every node has applied the cut to its files");
            self.proven(began.fault, proof);
        }
    }

    /// Limits the data directory of a running node to `bytes`.
    pub fn fill_disk(&mut self, node: NodeId, bytes: u64) -> Result<FaultId, ScenarioError> {
        let fault = self.begin(FaultKind::DiskFull, &[node]);
        self.write(node, QUOTA, &bytes.to_string())?;
        Ok(fault)
    }

    /// Removes the limits of data directories.
    pub fn remove_quotas(&self, nodes: &[NodeId]) -> Result<(), ScenarioError> {
        nodes.iter().try_for_each(|node| {
            let quota = self.handle()?.dir().node_data(*node).join(QUOTA);
            fs::remove_file(quota).map_err(|error| refused(*node, &error))
        })
    }

    /// Writes a file in a node's data directory atomically, because a running node may read it at
    /// any time.
    fn write(&self, node: NodeId, name: &str, text: &str) -> Result<(), ScenarioError> {
        let path = self.handle()?.dir().node_data(node).join(name);
        let new = path.with_extension("new");
        let written = fs::write(&new, text).and_then(|()| fs::rename(&new, path));
        written.map_err(|error| refused(node, &error))
    }

    async fn change_disk(
        &mut self,
        kind: FaultKind,
        node: NodeId,
        change: impl FnOnce(&Path) -> io::Result<String> + Send + 'static,
    ) -> Result<FaultId, ScenarioError> {
        let fault = self.begin(kind, &[node]);
        let dir = self.handle()?.dir().node_data(node);
        let changed = tokio::task::spawn_blocking(move || change(&dir)).await;
        let proof = changed.unwrap_or_else(|panic| Err(io::Error::other(panic)));
        self.proven(fault, proof.map_err(|error| refused(node, &error))?);
        Ok(fault)
    }
}

fn refused(node: NodeId, error: &io::Error) -> ScenarioError {
    ScenarioError::Unsupported(format!("cannot change {node}'s disk: {error}"))
}

/// Whether a data directory has a non-empty file of every [`FileClass`].
pub fn has_all_classes(dir: &Path) -> io::Result<bool> {
    let files = files(dir)?;
    let found = |class: FileClass| {
        files
            .iter()
            .any(|(path, size)| class.holds(path) && *size > 0)
    };
    Ok(FileClass::ALL.into_iter().all(found))
}

/// The files below a directory with their sizes. Files that vanish during the scan are left out.
fn files(dir: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut found = Vec::new();
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        let Ok(entries) = fs::read_dir(&dir) else {
            continue;
        };
        for entry in entries {
            let entry = entry?;
            match entry.metadata() {
                Ok(meta) if meta.is_dir() => dirs.push(entry.path()),
                Ok(meta) => found.push((entry.path(), meta.len())),
                Err(_gone) => {}
            }
        }
    }
    found.sort();
    Ok(found)
}

fn damage(dir: &Path, class: FileClass, seed: u64) -> io::Result<String> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut written = Vec::new();
    for (path, _) in files(dir)? {
        if class.holds(&path) {
            written.push((written_len(&path)?, path));
        }
    }
    // Keep only the largest files, because they belong to the topic under load.
    let largest = written.iter().map(|(len, _)| *len).max().unwrap_or(0);
    written.retain(|(len, _)| *len > 0 && *len >= largest / 2);
    if written.is_empty() {
        let why = format!("there is no {class} in {}", dir.display());
        return Err(io::Error::new(io::ErrorKind::NotFound, why));
    }
    let (len, path) = written.swap_remove(rng.random_range(0..written.len()));
    // Damage only the first half, because recovery could take damage at the end of a file for a
    // write that a crash interrupted.
    let bit = rng.random_range(0..len.div_ceil(2));
    let page = rng.random_range(0..len.div_ceil(2)) / PAGE * PAGE;
    change(&path, bit, (page, PAGE.min(len - page)))?;
    let path = path.strip_prefix(dir).unwrap_or(&path).display();
    Ok(format!(
        "a bit of byte {bit} is flipped and the page at byte {page} is zeroed in {path}"
    ))
}

/// The length of a file without the zeros at its end, where nothing was written yet.
fn written_len(path: &Path) -> io::Result<u64> {
    let bytes = fs::read(path)?;
    let last = bytes.iter().rposition(|byte| *byte != 0);
    Ok(last.map_or(0, |last| last as u64 + 1))
}

fn change(path: &Path, bit: u64, (page, len): (u64, u64)) -> io::Result<()> {
    let mut file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.seek(SeekFrom::Start(page))?;
    file.write_all(&vec![0; len as usize])?;
    file.seek(SeekFrom::Start(bit))?;
    file.read_exact(&mut byte)?;
    file.seek(SeekFrom::Start(bit))?;
    file.write_all(&[byte[0] ^ 1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_class_is_damaged_in_a_file_of_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let names = [
            "groups/1/0.log",
            "groups/1/0.idx",
            "groups/1/9.state",
            "checkpoint",
            "wal/wal-1.log",
        ];
        fs::create_dir_all(dir.path().join("groups/1")).unwrap();
        fs::create_dir_all(dir.path().join("wal")).unwrap();
        let sound = [[7; 9000].as_slice(), &[0; 9000]].concat();
        for name in names {
            fs::write(dir.path().join(name), &sound).unwrap();
        }
        assert!(has_all_classes(dir.path()).unwrap());
        for (class, name) in FileClass::ALL.into_iter().zip(names) {
            let proof = damage(dir.path(), class, 1).unwrap();
            assert!(proof.ends_with(name), "{proof}");
            let damaged = fs::read(dir.path().join(name)).unwrap();
            assert_eq!(damaged.len(), sound.len());
            let changed = damaged.iter().zip(&sound).filter(|(now, was)| now != was);
            assert!((4096..=4097).contains(&changed.count()), "{proof}");
        }
        fs::remove_file(dir.path().join("checkpoint")).unwrap();
        assert!(!has_all_classes(dir.path()).unwrap());
    }
}
