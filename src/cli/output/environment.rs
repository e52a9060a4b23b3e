//! Reads environment variables for the other modules, except those of options, which clap reads.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use chronik_supervisor::{ClusterName, UserDirs, ensure_private};
use nix::unistd::{AccessFlags, access};

use super::render::ColorChoice;

/// The variable in which each `run` passes the name of its cluster to its command, separated by spaces.
const RUN_CLUSTERS: &str = "CHRONIK_RUN_CLUSTERS";
pub(crate) const PROJECT_FILE: &str = "chronik.toml";

/// The user's preference for color; see <https://no-color.org> and
/// <https://bixense.com/clicolors>.
pub(crate) fn color() -> ColorChoice {
    if variable("NO_COLOR").is_some() {
        return ColorChoice::Never;
    }
    if variable("CLICOLOR_FORCE").is_some_and(|value| value != "0") {
        return ColorChoice::Always;
    }
    if is_dumb_terminal() || variable("CLICOLOR").is_some_and(|value| value == "0") {
        return ColorChoice::Never;
    }
    ColorChoice::Auto
}

/// Whether the terminal does not support control codes.
pub(crate) fn is_dumb_terminal() -> bool {
    variable("TERM").is_some_and(|value| value == "dumb")
}

/// Parent directory of this user's clusters: `XDG_DATA_HOME` or `~/.local/share`. Falls back to a directory in
/// [`temp_dir`] if there is no writable home, as in a container with an arbitrary user id.
pub(crate) fn data_home() -> PathBuf {
    if let Some(chosen) = absolute("XDG_DATA_HOME") {
        return chosen;
    }
    let home = absolute("HOME").map(|home| home.join(".local/share"));
    if let Some(home) = home.as_ref().filter(|home| can_hold_clusters(home)) {
        return home.clone();
    }
    let fallback = UserDirs::private_in(&temp_dir());
    match ensure_private(&fallback) {
        Ok(()) => fallback,
        // It may belong to another user. The command fails, and names a directory to change.
        Err(_unusable) => home.unwrap_or_else(|| PathBuf::from("/.local/share")),
    }
}

fn can_hold_clusters(data_home: &Path) -> bool {
    let own = data_home.join("chronik-dev");
    let place = if own.exists() { &own } else { data_home };
    // A sandbox may show the user's home read-only. Commands must still find the clusters in it.
    let has_clusters =
        std::fs::read_dir(own.join("clusters")).is_ok_and(|mut all| all.next().is_some());
    has_clusters
        || std::fs::create_dir_all(place).is_ok() && access(place, AccessFlags::W_OK).is_ok()
}

/// The cluster name for a command without `--cluster`: `CHRONIK_CLUSTER`, or else `dev`.
pub(crate) fn default_cluster() -> String {
    variable("CHRONIK_CLUSTER").unwrap_or_else(|| String::from("dev"))
}

pub(crate) const PROJECT_VARIABLE: &str = "CHRONIK_PROJECT";

/// Whether the user has set `CHRONIK_PROJECT=none`.
pub(crate) fn ignores_project_file() -> bool {
    variable(PROJECT_VARIABLE).is_some_and(|name| name == "none")
}

/// Returns the path of the project file: the value of `CHRONIK_PROJECT`, or else the nearest `chronik.toml` in or above
/// the working directory. Returns `None` if no file is found, or if `CHRONIK_PROJECT=none` disables the lookup.
pub(crate) fn project_file() -> Option<PathBuf> {
    match variable(PROJECT_VARIABLE) {
        Some(_) if ignores_project_file() => None,
        Some(name) => Some(std::fs::canonicalize(&name).unwrap_or(name.into())),
        None => std::env::current_dir()
            .ok()?
            .ancestors()
            .map(|dir| dir.join(PROJECT_FILE))
            .find(|file| file.symlink_metadata().is_ok()),
    }
}

/// Whether `cluster` was created by a `chronik-dev run` that is an ancestor of this process.
pub(crate) fn is_cluster_of_run(cluster: &ClusterName) -> bool {
    variable(RUN_CLUSTERS)
        .is_some_and(|names| names.split(' ').any(|name| name == cluster.as_str()))
}

/// Returns the name and value of the environment variable that tells a child process which clusters `chronik-dev run`
/// has created. The value lists `cluster` and the clusters of any enclosing `run` commands. [`is_cluster_of_run`] reads
/// it.
pub(crate) fn run_clusters_variable(cluster: &str) -> (String, String) {
    let outer = variable(RUN_CLUSTERS).map(|names| names + " ");
    (RUN_CLUSTERS.to_owned(), outer.unwrap_or_default() + cluster)
}

/// The per-user runtime directory `XDG_RUNTIME_DIR`. `None` if it is unset, relative or not a directory.
pub(crate) fn runtime_dir() -> Option<PathBuf> {
    absolute("XDG_RUNTIME_DIR").filter(|path| path.is_dir())
}

/// Returns the system's temporary directory, which holds the data of temporary clusters. Returns `/tmp` if `TMPDIR` is
/// a relative path, because the supervisor runs in another working directory and would resolve it differently.
pub(crate) fn temp_dir() -> PathBuf {
    Some(std::env::temp_dir())
        .filter(|path| path.is_absolute())
        .unwrap_or_else(|| PathBuf::from("/tmp"))
}

/// Whether this process is a supervisor that another command, such as `up -d`, has started.
pub(crate) fn is_detached_supervisor() -> bool {
    std::env::args_os()
        .nth(1)
        .is_some_and(|word| word == "supervise")
}

/// Name of the login shell, such as `fish`. `None` if `SHELL` is not set.
pub(crate) fn shell() -> Option<String> {
    let shell = variable("SHELL")?;
    let name = Path::new(&shell).file_name()?;
    Some(name.to_string_lossy().into_owned())
}

/// The path in the environment variable `key`, such as `KAFKA_HOME`. `None` if it is not set.
pub(crate) fn directory(key: &str) -> Option<PathBuf> {
    variable(key).map(PathBuf::from)
}

/// The directories in `PATH`.
pub(crate) fn program_dirs() -> Vec<PathBuf> {
    std::env::split_paths(&variable("PATH").unwrap_or_default()).collect()
}

/// A directory from an environment variable. The XDG specification says to ignore relative paths.
fn absolute(key: &str) -> Option<PathBuf> {
    variable(key)
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
}

/// The cluster settings in the environment variable `CHRONIK_SET`, unparsed. Empty if the variable is not set.
pub(crate) fn settings() -> String {
    variable("CHRONIK_SET").unwrap_or_default()
}

/// Makes clap treat empty environment variables as unset. CI templates often leave variables empty.
#[expect(clippy::disallowed_methods, reason = "this is the one file that reads")]
pub(crate) fn without_empty_variables(command: clap::Command) -> clap::Command {
    let is_empty = |name| std::env::var_os(name).is_some_and(|value| value.is_empty());
    let command = command.mut_args(|arg| match arg.get_env() {
        Some(name) if is_empty(name.to_owned()) => arg.env(None),
        _ => arg,
    });
    command.mut_subcommands(without_empty_variables)
}

/// The value of an environment variable; `None` if it is unset or empty.
#[expect(clippy::disallowed_methods, reason = "this is the one file that reads")]
pub(crate) fn variable(key: &str) -> Option<String> {
    std::env::var(key).ok().filter(|value| !value.is_empty())
}

/// All environment variables that are valid UTF-8 and not empty.
pub(crate) fn variables() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(_, value)| !value.is_empty())
        .collect()
}
