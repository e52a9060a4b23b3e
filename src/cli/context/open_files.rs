//! Raises the limit of open files, and closes files that this process inherited.

use std::os::fd::RawFd;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The highest soft limit of open files that macOS accepts if the hard limit is infinite
/// (`OPEN_MAX`).
const GRANTED: u64 = 10_240;
/// The highest file descriptor of the standard streams: stderr.
const STANDARD: RawFd = 2;

/// Raises the soft limit of open files to the hard limit. Child processes inherit the new limit.
///
/// Errors are ignored: small clusters still run, and `doctor` reports which limit is needed.
pub(crate) fn raise_limit() {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else {
        return;
    };
    for limit in [hard, hard.min(GRANTED)] {
        if soft < limit && setrlimit(Resource::RLIMIT_NOFILE, limit, hard).is_ok() {
            return;
        }
    }
}

/// Closes all files that were inherited from the launching shell or CI runner, except stdin, stdout
/// and stderr. Call it before this process opens a file of its own.
///
/// A supervisor runs longer than the process that started it. An inherited lock would stay locked,
/// and an inherited pipe would stay open, until the cluster is down.
pub(crate) fn close_inherited() {
    for file in chronik_platform::open_files()
        .into_iter()
        .filter(|file| *file > STANDARD)
    {
        // An error is ignored, because chronik-dev does not use inherited files.
        let _ = nix::unistd::close(file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raising_the_soft_open_file_limit_leaves_the_hard_limit_unchanged() {
        let before = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        raise_limit();
        let after = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        assert_eq!(after.1, before.1);
        assert!(after.0 >= before.0.max(before.1.min(GRANTED)));
    }
}
