//! Injects disk faults for tests: failed, slow and skipped operations, and power loss.
//!
//! Normal builds do not contain this code. A test passes a `FaultPlan`. A node built with
//! `planted-bugs` reads its plan from a file `faults` in its storage directory, so clusters of real
//! processes can have the same faults. One fault per line:
//!
//! ```text
//! forget wal|segments|states|directories    these syncs succeed without being done
//! die-at 117                                from this operation on, all fail
//! fail sync 3 EIO                           the third sync fails, once; also `write` and `name`
//! delay sync 20                             every sync takes 20 ms longer
//! delay read 300                            every read of a segment takes 300 ms longer
//! ```

use std::io;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskOperation {
    /// Reads bytes of a segment.
    Read,
    /// Writes bytes or sets a length.
    Write,
    /// Syncs a file or a directory.
    Sync,
    /// Creates, renames or removes a file or directory.
    Name,
}

#[cfg(not(any(test, feature = "planted-bugs")))]
pub(crate) use disabled::Faults;
#[cfg(any(test, feature = "planted-bugs"))]
pub(crate) use planted::Faults;
#[cfg(test)]
pub(crate) use planted::{FaultPlan, SyncKind};

#[cfg(not(any(test, feature = "planted-bugs")))]
mod disabled {
    use super::{DiskOperation, io};

    #[derive(Default)]
    pub(crate) struct Faults;

    impl Faults {
        /// Creates a disk fault injector that never injects a fault. This is the stub for normal builds, so it ignores
        /// the storage directory `_root`.
        pub(crate) fn of_directory(_root: &std::path::Path) -> Self {
            Self
        }

        #[expect(
            clippy::unused_self,
            clippy::unnecessary_wraps,
            reason = "the planted twin"
        )]
        /// Does nothing and returns `Ok`. In builds with disk fault injection, this hook runs before each disk
        /// operation and can make it fail.
        pub(crate) fn inject_before(&self, _: DiskOperation, _: &str) -> io::Result<()> {
            Ok(())
        }

        /// Whether an injected disk fault suppresses fsync for the file at the given path. Always false, because this
        /// is the stub for builds without disk fault injection.
        #[expect(clippy::unused_self, reason = "the planted twin")]
        pub(crate) fn skips_sync(&self, _: &str) -> bool {
            false
        }

        /// Whether an injected fault makes the storage skip directory syncs. Always false, because this build excludes
        /// that fault.
        #[expect(clippy::unused_self, reason = "the planted twin")]
        pub(crate) fn skips_directory_syncs(&self) -> bool {
            false
        }
    }
}

#[cfg(any(test, feature = "planted-bugs"))]
mod planted {
    use std::path::Path;
    use std::sync::Mutex;
    use std::time::Duration;

    use chronik_platform::host::thread;

    use super::{DiskOperation, io};

    /// What a sync makes durable.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub(crate) enum SyncKind {
        /// Write-ahead log files.
        Wal,
        /// Segment files: payloads (`.log`) and index rows (`.idx`).
        Segments,
        /// Checkpoints, and snapshots of the state machines.
        States,
        Directories,
    }

    #[derive(Debug, Clone, Default)]
    pub(crate) struct FaultPlan {
        /// The kind of syncs to skip.
        pub forget: Option<SyncKind>,
        /// From this operation on all operations fail, as after a power loss.
        pub die_at: Option<u64>,
        /// The n-th operation of this type fails once with this errno.
        pub fail: Option<(DiskOperation, u64, i32)>,
        /// Every operation of this type takes this much longer.
        pub delay: Option<(DiskOperation, Duration)>,
    }

    /// The planned faults, and the number of operations so far.
    #[derive(Default)]
    pub(crate) struct Faults {
        plan: FaultPlan,
        seen: Mutex<OperationCounts>,
    }

    #[derive(Default)]
    struct OperationCounts {
        all: u64,
        matching: u64,
    }

    impl Faults {
        /// Reads the disk faults to inject from the file `faults` in the storage directory `root`. Invalid lines are
        /// skipped. If the file is missing, no faults are injected.
        pub(crate) fn of_directory(root: &Path) -> Self {
            let text = std::fs::read_to_string(root.join("faults")).unwrap_or_default();
            Self::from_plan(FaultPlan::parse(&text))
        }

        /// Creates an injector of the disk faults in `plan`.
        pub(crate) fn from_plan(plan: FaultPlan) -> Self {
            Self {
                plan,
                seen: Mutex::default(),
            }
        }

        /// Whether the operation of [`FaultPlan::fail`] or of [`FaultPlan::die_at`] has been reached.
        #[cfg(test)]
        pub(crate) fn has_failed(&self) -> bool {
            let seen = self.seen.lock().unwrap();
            let FaultPlan { fail, die_at, .. } = self.plan;
            fail.is_some_and(|(_, number, _)| seen.matching >= number)
                || die_at.is_some_and(|number| seen.all >= number)
        }

        /// Simulates the disk fault that a test has configured for this `kind` of operation on `path`: blocks for a
        /// delay, or returns an I/O error. Returns `Ok` if the operation may proceed. Call this before each disk
        /// operation.
        pub(crate) fn inject_before(&self, kind: DiskOperation, path: &str) -> io::Result<()> {
            if kind == DiskOperation::Read && !path.starts_with("groups/") {
                return Ok(());
            }
            if let Some((delayed, by)) = self.plan.delay
                && delayed == kind
            {
                thread::sleep(by);
            }
            if kind == DiskOperation::Read {
                return Ok(());
            }
            let mut seen = self.seen.lock().expect("no thread panics while it counts");
            seen.all += 1;
            if self.plan.die_at.is_some_and(|at| seen.all >= at) {
                return Err(io::Error::other(format!("{path}: simulated power loss")));
            }
            let Some((operation, at, errno)) = self.plan.fail else {
                return Ok(());
            };
            seen.matching += u64::from(operation == kind);
            if operation == kind && seen.matching == at {
                return Err(io::Error::from_raw_os_error(errno));
            }
            Ok(())
        }

        /// Whether an injected disk fault suppresses fsync for the file at `path`.
        pub(crate) fn skips_sync(&self, path: &str) -> bool {
            let class = if path.starts_with("wal/") {
                SyncKind::Wal
            } else if path
                .rsplit_once('.')
                .is_some_and(|(_, end)| matches!(end, "log" | "idx"))
            {
                SyncKind::Segments
            } else {
                SyncKind::States
            };
            self.plan.forget == Some(class)
        }

        /// Whether an injected disk fault suppresses fsync for directories.
        pub(crate) fn skips_directory_syncs(&self) -> bool {
            self.plan.forget == Some(SyncKind::Directories)
        }
    }

    impl FaultPlan {
        fn parse(text: &str) -> Self {
            let mut plan = Self::default();
            for line in text.lines() {
                let words: Vec<&str> = line.split_whitespace().collect();
                plan.take(&words);
            }
            plan
        }

        fn take(&mut self, words: &[&str]) {
            match *words {
                ["forget", what] => self.forget = forgotten(what),
                ["die-at", at] => self.die_at = at.parse().ok(),
                ["fail", what, at, errno] => self.fail = failure(what, at, errno),
                ["delay", what, ms] => {
                    let by = ms.parse().map(Duration::from_millis).ok();
                    self.delay = operation(what).zip(by);
                }
                _ => {}
            }
        }
    }

    fn forgotten(word: &str) -> Option<SyncKind> {
        match word {
            "wal" => Some(SyncKind::Wal),
            "segments" => Some(SyncKind::Segments),
            "states" => Some(SyncKind::States),
            "directories" => Some(SyncKind::Directories),
            _ => None,
        }
    }

    fn failure(what: &str, at: &str, errno: &str) -> Option<(DiskOperation, u64, i32)> {
        let errno = match errno {
            "EIO" => nix::errno::Errno::EIO,
            "ENOSPC" => nix::errno::Errno::ENOSPC,
            _ => return None,
        };
        Some((operation(what)?, at.parse().ok()?, errno as i32))
    }

    fn operation(word: &str) -> Option<DiskOperation> {
        match word {
            "read" => Some(DiskOperation::Read),
            "write" => Some(DiskOperation::Write),
            "sync" => Some(DiskOperation::Sync),
            "name" => Some(DiskOperation::Name),
            _ => None,
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn the_disk_fault_parser_reads_one_fault_per_line() {
            let plan = FaultPlan::parse(
                "forget wal\nnonsense\ndie-at 7\nfail sync 3 ENOSPC\ndelay write 5",
            );
            assert_eq!(plan.forget, Some(SyncKind::Wal));
            assert_eq!(plan.die_at, Some(7));
            assert_eq!(plan.fail, Some((DiskOperation::Sync, 3, nix::libc::ENOSPC)));
            assert_eq!(
                plan.delay,
                Some((DiskOperation::Write, Duration::from_millis(5)))
            );
        }
    }
}
