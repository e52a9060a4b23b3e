//! Checks the disks of the cluster directories: the free space, and how long a sync takes.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use chronik_platform::disk_space;

use super::checks::{Finding, Severity};

/// With less free space, `doctor` reports [`Severity::Poor`], because a cluster soon fills it.
const TIGHT_BYTES: u64 = 2 << 30;
/// With less free space, `doctor` reports [`Severity::Bad`], because the write-ahead logs of three
/// nodes do not fit.
const FULL_BYTES: u64 = 512 << 20;
/// If a sync takes longer, `doctor` reports a problem, because a record is acked only after a
/// majority of its replicas has synced it. SSDs need less time.
const SLOW_SYNC: Duration = Duration::from_millis(5);
/// Number of syncs that are timed. The median is reported.
const SYNCS: usize = 21;
/// The data that is written before each sync.
const BLOCK: [u8; 4096] = [0; 4096];

/// Checks free space and fsync once for each disk that holds one of `directories`. Returns the results, including I/O
/// errors, as findings for the `doctor` command. If a directory does not exist yet, checks its nearest existing parent.
pub(super) fn examine(directories: &[PathBuf]) -> Vec<Finding> {
    let mut seen = BTreeSet::new();
    let mut findings = Vec::new();
    for place in directories.iter().map(|directory| existing(directory)) {
        // A directory that cannot be read counts as a separate disk, and its finding reports the
        // error.
        let device = std::fs::metadata(&place).map(|found| found.dev()).ok();
        if device.is_none_or(|device| seen.insert(device)) {
            findings.extend([space(&place), sync(&place)]);
        }
    }
    findings
}

fn existing(directory: &Path) -> PathBuf {
    directory
        .ancestors()
        .find(|path| path.is_dir())
        .unwrap_or(Path::new("/"))
        .to_owned()
}

fn space(place: &Path) -> Finding {
    match disk_space(place) {
        Ok(space) => free_space(place, space.free),
        Err(error) => Finding::unknown("disk space", format!("{}: {error}", place.display())),
    }
}

fn free_space(place: &Path, free: u64) -> Finding {
    let gib = free as f64 / f64::from(1 << 30);
    let text = format!("{gib:.1} GiB free under {}", place.display());
    let finding = Finding::good("disk space", text);
    let severity = match free {
        0..FULL_BYTES => Severity::Bad,
        FULL_BYTES..TIGHT_BYTES => Severity::Poor,
        _ => return finding,
    };
    let fix = "free some space, or put the data on another disk with --data-dir or TMPDIR";
    finding.with_problem(severity, fix)
}

fn sync(place: &Path) -> Finding {
    let median = match scratch(place).and_then(|file| median_sync(&file)) {
        Ok(median) => median,
        Err(error) => {
            return Finding::unknown("disk sync", format!("{}: {error}", place.display()));
        }
    };
    let ms = median.as_secs_f64() * 1e3;
    let text = format!("a sync under {} takes {ms:.2} ms", place.display());
    let finding = Finding::good("disk sync", text);
    if median <= SLOW_SYNC {
        return finding;
    }
    finding.with_problem(
        Severity::Poor,
        "put the data on a faster disk with --data-dir, or, where power loss does not matter, \
         --set storage.sync=simulated; temporary clusters do not wait for syncs",
    )
}

/// Creates a file and deletes its name at once. The kernel then frees the file when it is closed,
/// even if this process crashes.
fn scratch(place: &Path) -> io::Result<File> {
    let path = place.join(format!(".chronik-dev-doctor-{}", std::process::id()));
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)?;
    std::fs::remove_file(&path)?;
    Ok(file)
}

fn median_sync(mut file: &File) -> io::Result<Duration> {
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        let begun = Instant::now();
        file.write_all(&BLOCK)?;
        file.sync_data()?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    Ok(times[SYNCS / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_check_uses_the_nearest_existing_parent_of_a_missing_directory() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(existing(&root.path().join("a/b")), root.path());
        assert_eq!(existing(root.path()), root.path());
    }

    #[test]
    fn the_disk_check_examines_each_disk_once_and_leaves_no_scratch_file() {
        let root = tempfile::tempdir().unwrap();
        let places = [root.path().to_owned(), root.path().join("to/come")];
        let findings = examine(&places);
        let [space, sync] = &findings[..] else {
            panic!("one disk is examined once: {findings:?}");
        };
        assert_eq!((space.check, sync.check), ("disk space", "disk sync"));
        assert!(sync.text.contains(" takes "), "{sync:?}");
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0);
    }

    #[test]
    fn doctor_reports_a_higher_severity_as_free_disk_space_shrinks() {
        let space = |free| free_space(Path::new("/data"), free);
        let severity = |free| space(free).problem.map(|problem| problem.severity);
        assert_eq!(severity(3 << 30), None);
        assert_eq!(severity(1 << 30), Some(Severity::Poor));
        assert_eq!(severity(1 << 20), Some(Severity::Bad));
        assert_eq!(space(3 << 29).text, "1.5 GiB free under /data");
    }
}
