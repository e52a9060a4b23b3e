//! Disk faults: lost data directories, damaged files, power loss, and full and slow disks.

use std::fs::{self, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use chronik_model::NodeId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::ClusterDir;
use crate::api::{DiskFault, FileClass};

/// Number of bytes that are zeroed in a damaged file: a page of the file system.
const PAGE: u64 = 4096;

/// An empty file with this name in a node's data directory makes the node record which data is
/// synced, from the next start on.
const LEDGER: &str = "ledger";
/// A file with this name holds a seed and makes a node lose its unsynced data at the next start.
const POWER_CUT: &str = "power-cut";
/// A file with this name holds the maximum size of a running node's data directory, in bytes.
const QUOTA: &str = "quota";
/// A file with this name holds the microseconds that each sync of a node waits.
const SYNC_DELAY: &str = "sync-delay";
/// A copy of the user's quota while the disk is full.
const SAVED_QUOTA: &str = "quota.saved";
/// A directory with this name holds the files of deleted partitions, which a node never reads again.
const TRASH: &str = "trash";
/// The quota of a full disk, in bytes: below the space that a node needs, and no number that a user would choose.
const FULL_QUOTA: u64 = (1 << 20) - 1;

impl ClusterDir {
    /// Injects a disk fault into the data directory of `node`. If the fault damages or deletes files, returns a
    /// description of that change. For a full or slow disk or a power loss, writes a file that makes the node simulate the
    /// fault, and returns `None`.
    ///
    /// Does blocking I/O. Fails on an I/O error, or if the node has no file of the kind to damage.
    pub fn break_disk(&self, node: NodeId, fault: DiskFault) -> io::Result<Option<String>> {
        let dir = self.node_data(node);
        match fault {
            DiskFault::Full => {
                if let Ok(own) = fs::read_to_string(dir.join(QUOTA)) {
                    write(&dir.join(SAVED_QUOTA), &own)?;
                }
                write(&dir.join(QUOTA), &FULL_QUOTA.to_string())?;
            }
            DiskFault::Slow(delay) => write(&dir.join(SYNC_DELAY), &delay.as_micros().to_string())?,
            DiskFault::PowerLoss { seed } => write(&dir.join(POWER_CUT), &seed.to_string())?,
            DiskFault::Damage { class, seed } => return damage(&dir, class, seed).map(Some),
            DiskFault::Loss => {
                fs::remove_dir_all(&dir)?;
                return Ok(Some(format!("{} is gone", dir.display())));
            }
        }
        Ok(None)
    }

    /// Ends a slow or full disk, and restores the previous disk quota, if any. Keeps a quota that the user set during
    /// the fault. Fails if a file cannot be renamed or removed.
    pub fn heal_disk(&self, node: NodeId) -> io::Result<()> {
        let delay = self.node_data(node).join(SYNC_DELAY);
        if delay.exists() {
            fs::remove_file(delay)?;
        }
        let quota = self.node_data(node).join(QUOTA);
        let saved = quota.with_file_name(SAVED_QUOTA);
        let is_full = fs::read_to_string(&quota).is_ok_and(|text| text == FULL_QUOTA.to_string());
        match (is_full, saved.exists()) {
            (true, true) => fs::rename(saved, quota),
            (true, false) => fs::remove_file(quota),
            (false, true) => fs::remove_file(saved),
            (false, false) => Ok(()),
        }
    }

    /// Prepares a node for [`DiskFault::PowerLoss`]: from its next start, the node tracks which data it has synced. All
    /// existing files count as synced, so the node must have stopped gracefully. Fails if the data directory cannot be
    /// written.
    pub fn enable_sync_tracking(&self, node: NodeId) -> io::Result<()> {
        write(&self.node_data(node).join(LEDGER), "")
    }

    /// Whether a simulated power loss was requested, and the node has not yet dropped its unsynced data.
    pub fn is_power_loss_pending(&self, node: NodeId) -> bool {
        self.node_data(node).join(POWER_CUT).exists()
    }
}

/// Writes atomically, because a running node may read the file at any time.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    fs::write(&new, text)?;
    fs::rename(&new, path)
}

/// Whether the data directory `dir` has a non-empty file of every kind: segment, segment index, snapshot, checkpoint
/// and write-ahead log. Fails if `dir` cannot be listed.
pub fn has_all_kinds(dir: &Path) -> io::Result<bool> {
    let files = files(dir)?;
    let found = |class: FileClass| {
        files
            .iter()
            .any(|(path, size)| class.matches_path(path) && *size > 0)
    };
    Ok(FileClass::ALL.into_iter().all(found))
}

/// The files of a data directory with their sizes. The trash, and files that vanish during the scan, are left out.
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
                Ok(_) if entry.file_name() == TRASH => {}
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
        if class.matches_path(&path) {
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
    fn the_disk_damage_fault_corrupts_a_file_of_the_requested_kind() {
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
        fs::create_dir_all(dir.path().join("trash/1")).unwrap();
        fs::write(dir.path().join("trash/1/0.log"), vec![7; 90_000]).unwrap();
        assert!(has_all_kinds(dir.path()).unwrap());
        for (class, name) in FileClass::ALL.into_iter().zip(names) {
            let proof = damage(dir.path(), class, 1).unwrap();
            assert!(proof.ends_with(name), "{proof}");
            let damaged = fs::read(dir.path().join(name)).unwrap();
            assert_eq!(damaged.len(), sound.len());
            let changed = damaged.iter().zip(&sound).filter(|(now, was)| now != was);
            assert!((4096..=4097).contains(&changed.count()), "{proof}");
        }
        fs::remove_file(dir.path().join("checkpoint")).unwrap();
        assert!(!has_all_kinds(dir.path()).unwrap());
    }
}
