//! Finds the files and the version of an engine, and unpacks its archive. All functions block.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use chronik_model::engine::{EngineFile, EngineSource, ProgramLookup};

use crate::process::spawn::program_output;
use crate::state_dir::create_private;
use crate::state_dir::user_dirs::UserDirs;

const UNPACK_TIMEOUT: Duration = Duration::from_mins(10);
/// A wrapper script may ignore the option that asks for the version, and start the broker.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the folder with the content of an archive, or `path` itself if it is a folder. An archive is unpacked once,
/// and stays, because stored clusters start from there. Fails if `tar` does, or on an I/O error.
pub fn unpack(path: PathBuf, user_dirs: &UserDirs) -> io::Result<PathBuf> {
    let archive = path.metadata()?;
    if archive.is_dir() {
        return Ok(path);
    }
    let engines = user_dirs.engines_dir();
    create_private(&engines)?;
    let lock = fs::File::open(&engines)?;
    lock.lock()?;
    let name = path.file_name().unwrap_or_default().display();
    let folder = engines.join(format!("{name}-{}-{}", archive.len(), archive.mtime()));
    if !folder.exists() {
        let unfinished = engines.join("unfinished");
        if unfinished.exists() {
            fs::remove_dir_all(&unfinished)?;
        }
        create_private(&unfinished)?;
        program_output(
            "tar".as_ref(),
            &[
                "-xf".as_ref(),
                path.as_ref(),
                "-C".as_ref(),
                unfinished.as_ref(),
            ],
            UNPACK_TIMEOUT,
        )?;
        fs::rename(unfinished, &folder)?;
    }
    Ok(folder)
}

/// Returns `folder` if it has one of the files in `patterns`, or else its only subfolder that has one: archives have a
/// top folder, and Homebrew has `libexec`.
pub fn find_home(folder: PathBuf, patterns: &[String]) -> Option<PathBuf> {
    let is_home = |path: &PathBuf| {
        patterns
            .iter()
            .any(|pattern| wildcard_text(path, pattern).is_some())
    };
    if patterns.is_empty() || is_home(&folder) {
        return Some(folder);
    }
    let mut homes = folder
        .read_dir()
        .ok()?
        .flatten()
        .map(|entry| entry.path())
        .filter(is_home);
    homes.next().filter(|_| homes.next().is_none())
}

/// The version of a broker: from the name of a file in its home, or without a home from its program.
pub fn version(file: &EngineFile, source: &EngineSource) -> Option<String> {
    match file.home.as_ref().zip(source.home.as_ref()) {
        Some((lookup, home)) => lookup
            .version
            .iter()
            .find_map(|pattern| wildcard_text(home, pattern)),
        None => program_version(source.bin.as_ref()?, file.bin.as_ref()?),
    }
}

/// The first word that begins with a digit, such as `17.0.9`, in what the program prints for its `version_option`.
pub fn program_version(program: &Path, lookup: &ProgramLookup) -> Option<String> {
    let option = lookup.version_option.as_ref()?;
    let printed = program_output(program, &[option.as_ref()], VERSION_TIMEOUT).ok()?;
    printed
        .split([' ', '"', '\n'])
        .find(|word| word.starts_with(char::is_numeric))
        .map(String::from)
}

/// Finds a file below `home` by a path whose last part may contain one `*`, and returns the shortest text for the `*`.
fn wildcard_text(home: &Path, pattern: &str) -> Option<String> {
    let (folder, name) = pattern.rsplit_once('/').unwrap_or(("", pattern));
    let Some((start, end)) = name.split_once('*') else {
        return home.join(pattern).exists().then(String::new);
    };
    home.join(folder)
        .read_dir()
        .ok()?
        .flatten()
        .flat_map(|entry| entry.file_name().into_string())
        .filter_map(|name| Some(name.strip_prefix(start)?.strip_suffix(end)?.to_owned()))
        .min_by_key(String::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_does_not_end_is_given_up() {
        let output = |script: &str, timeout| {
            program_output("sh".as_ref(), &["-c".as_ref(), script.as_ref()], timeout)
        };
        assert_eq!(output("echo 1.2", UNPACK_TIMEOUT).unwrap(), "1.2\n");
        let error = output("sleep 600", Duration::from_millis(50)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
