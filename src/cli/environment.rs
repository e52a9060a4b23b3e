//! Reads environment variables for the other modules, except `CHRONIK_*`, which clap reads.

use std::path::{Path, PathBuf};

use super::render::ColorChoice;

/// The user's preference for colour; see <https://no-color.org> and
/// <https://bixense.com/clicolors>.
pub fn color() -> ColorChoice {
    if set("NO_COLOR").is_some() {
        return ColorChoice::Never;
    }
    if set("CLICOLOR_FORCE").is_some_and(|value| value != "0") {
        return ColorChoice::Always;
    }
    if dumb_terminal() || set("CLICOLOR").is_some_and(|value| value == "0") {
        return ColorChoice::Never;
    }
    ColorChoice::Auto
}

/// Whether the terminal does not support control codes.
pub fn dumb_terminal() -> bool {
    set("TERM").is_some_and(|value| value == "dumb")
}

/// Parent directory of this user's clusters: `XDG_DATA_HOME` or `~/.local/share`.
pub fn data_home() -> PathBuf {
    absolute("XDG_DATA_HOME")
        .or_else(|| absolute("HOME").map(|home| home.join(".local/share")))
        .unwrap_or_else(temp_dir)
}

/// The per-user runtime directory `XDG_RUNTIME_DIR`, if it exists.
pub fn runtime_dir() -> Option<PathBuf> {
    absolute("XDG_RUNTIME_DIR").filter(|path| path.is_dir())
}

/// Parent directory of ephemeral clusters.
pub fn temp_dir() -> PathBuf {
    std::env::temp_dir()
}

/// Name of the login shell, such as `fish`.
pub fn shell() -> Option<String> {
    let shell = set("SHELL")?;
    let name = Path::new(&shell).file_name()?;
    Some(name.to_string_lossy().into_owned())
}

/// The directory in a variable that an engine file names, such as `KAFKA_HOME`.
pub fn directory(key: &str) -> Option<PathBuf> {
    set(key).map(PathBuf::from)
}

/// The directories in `PATH`.
pub fn program_dirs() -> Vec<PathBuf> {
    std::env::split_paths(&set("PATH").unwrap_or_default()).collect()
}

/// A directory from an environment variable. The XDG specification says to ignore relative paths.
fn absolute(key: &str) -> Option<PathBuf> {
    set(key)
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
}

#[expect(clippy::disallowed_methods, reason = "this is the one file that reads")]
fn set(key: &str) -> Option<String> {
    std::env::var(key).ok().filter(|value| !value.is_empty())
}
