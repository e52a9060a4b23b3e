//! The project file, `chronik.toml`: the cluster, topics and seed records that a project needs.

mod file;
mod seed;
pub mod setup;

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use self::file::ProjectFile;
use self::seed::Seed;
use super::cluster::user_dirs;
use crate::cli::output::environment;
use crate::cli::output::outcome::{Exit, Failure};
use crate::client::admin::NewTopic;
use crate::model::Settings;
use crate::protocol::schema::{Compatibility, SchemaSource};
use crate::scenarios::application::rule::Rule;
use crate::supervisor::{ClusterName, Features, find};

/// The checked content of a project file. Its paths are absolute.
#[derive(Debug, Default)]
pub struct Project {
    /// `None` if there is no file.
    pub path: Option<PathBuf>,
    pub nodes: Option<u16>,
    pub engine: Option<String>,
    pub engine_home: Option<PathBuf>,
    pub port_base: Option<NonZeroU16>,
    /// The Kafka port of each node, or empty.
    pub ports: Vec<u16>,
    /// Each is `KEY=VALUE`.
    pub settings: Vec<String>,
    pub features: Features,
    /// The subjects to register, each after those that it refers to.
    pub schemas: Vec<ProjectSchema>,
    pub topics: BTreeMap<String, NewTopic>,
    /// By the name of the topic.
    pub seeds: BTreeMap<String, Seed>,
    /// This and the next two are the defaults of the options of `crash-test`.
    pub feed: Vec<String>,
    pub feed_command: Option<String>,
    pub expect: Vec<Rule>,
}

#[derive(Debug)]
pub struct ProjectSchema {
    pub subject: String,
    /// The versions of its references are not known yet.
    pub source: SchemaSource,
    pub compatibility: Option<Compatibility>,
}

impl Project {
    /// Loads the project file (`chronik.toml`) at `path`, and the files with its topics' initial records. Returns an
    /// empty project if `path` is `None`. Fails if a file is unreadable or invalid.
    ///
    /// The broker settings must be valid for `engine`, which defaults to the engine in the project file. The records
    /// must be valid under those settings, with `overrides` applied.
    pub fn load(
        path: Option<PathBuf>,
        engine: Option<&str>,
        overrides: &Settings,
    ) -> Result<Self, Failure> {
        path.map_or_else(
            || Ok(Self::default()),
            |path| ProjectFile::read(path)?.parse(engine, overrides),
        )
    }
}

/// Returns the cluster name for the current project file (`chronik.toml`), or `None` if there is no such file.
/// Validates only the name, so that a mistake in another key cannot block commands such as `down`.
///
/// Fails if the file cannot be read as TOML, or the cluster name is invalid or belongs to another project.
pub fn cluster_name() -> Result<Option<ClusterName>, Failure> {
    let Some(path) = environment::project_file() else {
        return Ok(None);
    };
    let name = ProjectFile::read(path.clone())?
        .name()
        .map_err(|failure| {
            failure.hint("--cluster names a cluster without the file; `chronik-dev ls` lists them")
        })?
        .unwrap_or_else(|| ClusterName::of_project(&path));
    refuse_other_project(&name, &path)?;
    Ok(Some(name))
}

/// The project file from which a cluster was set up. `None` if there was none, or if its directory no longer exists.
/// The file itself may be missing, as on another branch.
pub fn file_of(cluster: &ClusterName) -> Option<PathBuf> {
    find(&user_dirs(), cluster)?
        .project_state()
        .ok()?
        .file
        .filter(|file| file.parent().is_some_and(Path::exists))
}

/// Fails if the cluster was set up from another project file than `path`.
pub fn refuse_other_project(cluster: &ClusterName, path: &Path) -> Result<(), Failure> {
    let directory = |file: &Path| file.parent()?.canonicalize().ok();
    let is_other = |owner: &PathBuf| {
        owner.file_name() != path.file_name() || directory(owner) != directory(path)
    };
    let Some(owner) = file_of(cluster).filter(is_other) else {
        return Ok(());
    };
    Err(Failure::new(
        Exit::Precondition,
        "PRECONDITION",
        format!("cluster {cluster} belongs to another project"),
    )
    .fact(format!("its file: {}", owner.display()))
    .fact(format!("this file: {}", path.display()))
    .hint("change or remove `name` in this file, and leave out --cluster and CHRONIK_CLUSTER"))
}
