//! A service of a compose file, with the keys that matter to an import.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use super::variables::Variables;
use super::{is_compose_file, read_text};

/// A mounted directory may hold a whole source tree or a database.
const MAX_FILES_IN_MOUNT: usize = 64;
const CONFIG_EXTENSIONS: [&str; 11] = [
    "sh",
    "conf",
    "config",
    "properties",
    "yml",
    "yaml",
    "toml",
    "json",
    "sql",
    "xml",
    "env",
];

#[derive(Debug, Default)]
pub(super) struct ComposeService {
    pub name: String,
    /// Without the registry, the owner and the tag.
    pub image: String,
    /// The names and fixed addresses by which other containers reach it.
    pub hosts: BTreeSet<String>,
    pub environment: Variables,
    /// The ports in the container by those on the host.
    pub ports: BTreeMap<u16, u16>,
    /// Each is `SERVICE` or `SERVICE:MODE`.
    pub volumes_from: BTreeSet<String>,
    /// By the path in the container.
    pub mounts: BTreeMap<PathBuf, Mount>,
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
    /// The health check and the commands of `post_start`.
    pub hooks: Vec<Vec<String>>,
    pub depends_on: BTreeSet<String>,
    /// Each is `SERVICE` or `SERVICE:ALIAS`.
    pub links: BTreeSet<String>,
    /// Without their addresses.
    pub extra_hosts: BTreeSet<String>,
    pub network_mode: String,
    /// Empty if it is only in the network `default`.
    pub networks: BTreeMap<String, NetworkAttachment>,
    /// Whether none of its networks leads to the host.
    pub is_internal: bool,
    /// Whether one of its networks is external or has a fixed name, so that containers of other files may join it.
    pub has_shared_network: bool,
    pub profiles: BTreeSet<String>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct NetworkAttachment {
    pub ipv4_address: Option<String>,
}

#[derive(Debug)]
pub(super) enum Mount {
    Path(PathBuf),
    /// The `content` of a config.
    Text(String),
}

impl ComposeService {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            hosts: [name.into()].into(),
            ..Self::default()
        }
    }

    pub(super) fn label(&self) -> String {
        format!("service {}", self.name)
    }

    /// The port on the host that leads to `port` in the container.
    pub(super) fn published(&self, port: u16) -> Option<u16> {
        self.ports
            .iter()
            .find_map(|(on_host, inside)| (*inside == port).then_some(*on_host))
    }

    /// Reads a file by its path in the container; `None` if it is not mounted. The image decides the working directory,
    /// so a relative path may match any mount.
    pub(super) fn read_mounted(&self, path: &Path) -> Option<io::Result<String>> {
        let path = path.strip_prefix(".").unwrap_or(path);
        self.mounts
            .iter()
            .rev()
            .find_map(|(target, mount)| match mount {
                Mount::Text(text) => target.ends_with(path).then(|| Ok(text.clone())),
                Mount::Path(source) if target.ends_with(path) => {
                    (!source.is_dir()).then(|| read_text(source))
                }
                Mount::Path(source) if path.is_relative() => {
                    let within = target
                        .file_name()
                        .and_then(|name| path.strip_prefix(name).ok());
                    read_text(&source.join(within.unwrap_or(path))).ok().map(Ok)
                }
                Mount::Path(source) => {
                    Some(read_text(&source.join(path.strip_prefix(target).ok()?)))
                }
            })
    }

    /// The mounted files, and the scripts and configuration files directly in mounted directories, by their paths in
    /// the container.
    pub(super) fn mounted_files(&self) -> BTreeMap<PathBuf, io::Result<String>> {
        let mut paths = Vec::new();
        for (target, mount) in &self.mounts {
            match mount {
                Mount::Path(source) if let Ok(entries) = source.read_dir() => {
                    let files = entries
                        .flatten()
                        .map(|entry| target.join(entry.file_name()));
                    paths.extend(
                        files
                            .filter(|path| is_config(path))
                            .take(MAX_FILES_IN_MOUNT),
                    );
                }
                _ => paths.push(target.clone()),
            }
        }
        paths
            .into_iter()
            .filter_map(|path| self.read_mounted(&path).map(|text| (path, text)))
            .collect()
    }

    /// The mounted files that a variable names, as in `-Djava.security.auth.login.config=/etc/kafka/server.jaas`.
    fn files_named_by_variables(&self) -> impl Iterator<Item = String> {
        self.environment
            .values()
            .flat_map(|value| value.split([' ', '\n', '=', '"']))
            .filter(|word| word.starts_with('/'))
            .filter_map(|path| self.read_mounted(Path::new(path))?.ok())
    }

    /// All text in which the service may name the addresses that it dials.
    pub(super) fn configuration(&self) -> String {
        let commands = [&self.entrypoint, &self.command]
            .into_iter()
            .chain(&self.hooks)
            .map(|words| words.join(" "));
        // A service that mounts the project also has the compose file, with the addresses of all other services.
        let files = self
            .mounted_files()
            .into_values()
            .flatten()
            .chain(self.files_named_by_variables())
            .filter(|text| !is_compose_file(text));
        self.environment
            .values()
            .cloned()
            .chain(commands)
            .chain(files)
            .collect::<Vec<_>>()
            .join("\n")
    }
}

fn is_config(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| CONFIG_EXTENSIONS.iter().any(|known| extension == *known))
}
