//! Simulates a power loss on the directory of a storage whose process has exited.
//!
//! The ledger (`ledger.rs`) says what was not synced. Each unsynced sector is kept, zeroed or
//! filled with random bytes, as on a disk with a volatile cache. Each unsynced file name is kept or
//! lost at random. Synced data does not change. The same seed gives the same result.
//!
//! To simulate a power loss by hand, create an empty file `ledger` in the data directory before the
//! node starts. After the node has exited, create a file `power-cut` with a decimal seed. The next
//! start simulates the power loss and deletes the file `power-cut`.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::SECTOR;
use super::ledger::{self, FileSyncState, NameState, UNDO};

/// The file that requests a power loss. Its content is the seed.
const REQUEST_FILE: &str = "power-cut";

/// Simulates a power loss by discarding unsynced data under `root`, but only if that directory contains a file named
/// `power-cut`. The file holds the seed for the random choice of what is lost, and is deleted afterward.
///
/// Fails on an I/O error, an invalid seed, or if the ledger file that tracks unsynced writes is missing.
pub(crate) fn simulate_requested_power_loss(root: &Path) -> io::Result<()> {
    let request = root.join(REQUEST_FILE);
    let seed = match fs::read_to_string(&request) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read?,
    };
    let unfit = |why| {
        let what = format!("{}: {why}", request.display());
        io::Error::new(io::ErrorKind::InvalidInput, what)
    };
    let seed = seed
        .trim()
        .parse()
        .map_err(|_| unfit("there is no decimal seed in it"))?;
    if !root.join(ledger::NAME).exists() {
        return Err(unfit("there is no ledger of what was synced"));
    }
    simulate_power_loss(root, seed)?;
    tracing::warn!(seed, "simulated a power loss: unsynced data was removed");
    fs::remove_file(request)
}

/// Simulates a power loss: discards a random part of the unsynced writes and directory changes in `root`.
///
/// A ledger file tracks those changes, and is emptied afterward. Does nothing if there is no ledger. Fails if the
/// ledger or a tracked file cannot be read or changed.
pub(crate) fn simulate_power_loss(root: &Path, seed: u64) -> io::Result<()> {
    let ledger = root.join(ledger::NAME);
    if !ledger.exists() {
        return Ok(());
    }
    let mut cut = PowerLoss {
        root,
        rng: StdRng::seed_from_u64(seed),
    };
    let slots: Vec<FileSyncState> = ledger::read_slots(&fs::read(&ledger)?)
        .into_iter()
        .flatten()
        .collect();
    for slot in &slots {
        cut.bytes(slot)?;
    }
    // Handles files before the directories that contain them, so the deepest paths come first.
    let mut names: Vec<&FileSyncState> = slots.iter().collect();
    names.sort_by_key(|slot| std::cmp::Reverse(slot.path.matches('/').count()));
    for slot in names {
        cut.name(slot)?;
    }
    fs::write(ledger, b"")
}

struct PowerLoss<'a> {
    root: &'a Path,
    rng: StdRng,
}

impl PowerLoss<'_> {
    fn bytes(&mut self, slot: &FileSyncState) -> io::Result<()> {
        let full = self.root.join(&slot.path);
        if slot.dirty.is_empty() || !full.is_file() {
            return Ok(());
        }
        let file = OpenOptions::new().read(true).write(true).open(full)?;
        let length = file.metadata()?.len();
        let keep_all = self.rng.random_bool(0.1);
        let lose_all = self.rng.random_bool(0.3);
        let mut at = slot.dirty.start / SECTOR * SECTOR;
        while at < slot.dirty.end.min(length) && !keep_all {
            let end = (at + SECTOR).min(slot.dirty.end).min(length);
            let start = at.max(slot.dirty.start);
            match self.rng.random_range(0..3) {
                0 if !lose_all => {}
                1 if !lose_all => file.write_all_at(&self.garbage(end - start), start)?,
                _ => file.write_all_at(&vec![0; (end - start) as usize], start)?,
            }
            at += SECTOR;
        }
        if length > slot.synced_len && !keep_all {
            let kept = self.rng.random_range(slot.synced_len..=length);
            file.set_len(if lose_all { slot.synced_len } else { kept })?;
        }
        Ok(())
    }

    fn garbage(&mut self, length: u64) -> Vec<u8> {
        (0..length).map(|_| self.rng.random()).collect()
    }

    fn name(&mut self, slot: &FileSyncState) -> io::Result<()> {
        let full = self.root.join(&slot.path);
        let undo = self.root.join(format!("{}{UNDO}", slot.path));
        let lost = self.rng.random_bool(0.7);
        match &slot.name {
            NameState::Synced => return Ok(()),
            NameState::Created if !lost => return Ok(()),
            NameState::Created if full.is_dir() => return fs::remove_dir_all(full),
            NameState::Created if full.is_file() => return fs::remove_file(full),
            NameState::RenamedFrom(from) if lost && full.exists() => {
                fs::rename(&full, self.root.join(from))?;
            }
            _ => {}
        }
        if !undo.exists() {
            return Ok(());
        }
        if lost {
            fs::rename(undo, full)
        } else {
            fs::remove_file(undo)
        }
    }
}
