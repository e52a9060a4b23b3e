//! Replaces each volume and each writable bind mount by a private one.
//!
//! | in the user's file | in the private project |
//! |---|---|
//! | a read-only file or directory | the same |
//! | a named or external volume | a new volume |
//! | a directory with the data of a server | a new volume with the same owner and mode |
//! | any other directory, such as source code | a volume with a copy |
//! | a file | a copy |
//!
//! The copy of a directory is in a volume, because the user could not delete the files that a container writes as root.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use chronik_model::defaults::FORWARDER_IMAGE;
use chronik_supervisor::ForwarderDir;
use serde_json::{Map, Value, json};

use super::files::ComposeFiles;
use super::needed_services::is_forwarder;
use super::obstacles::Obstacle;
use super::{items, services, unescaped};
use crate::crash_test::container::ContainerError;
use crate::crash_test::container::docker::{Docker, IMAGE_TIMEOUT};

const MAX_COPY_BYTES: u64 = 2 << 30;
/// The images of databases keep their data at or below these paths.
const DATA_TARGETS: [&str; 3] = ["/var/lib", "/data", "/bitnami"];
/// These files mark the data of PostgreSQL, MySQL, MongoDB and Redis.
const DATA_FILES: [&str; 5] = [
    "PG_VERSION",
    "ibdata1",
    "WiredTiger",
    "dump.rdb",
    "appendonlydir",
];
/// The extensions of scripts and of configuration files.
const SOURCE_EXTENSIONS: [&str; 11] = [
    "sh",
    "sql",
    "py",
    "js",
    "yml",
    "yaml",
    "json",
    "xml",
    "toml",
    "conf",
    "properties",
];
/// PostgreSQL 18 has its data two levels below the mounted directory.
const DATA_DEPTH: u32 = 2;
/// A new volume belongs to root, so a database that runs as another user could not write to it.
const COPY_OWNER_AND_MODE: &str =
    "chown $(stat -c %u:%g /from) /to && chmod $(stat -c %a /from) /to";

/// A directory of the user that becomes the content of a volume.
#[derive(Debug)]
pub(super) struct DirectoryCopy {
    source: PathBuf,
    volume: String,
    /// The directories that hold the data of servers: some within `source`, or `source` itself.
    left_out: Vec<PathBuf>,
}

pub(super) struct PrivateMounts {
    project: String,
    directory: PathBuf,
    /// The sources to which some service can write. A service that only reads one must see the same copy.
    written: BTreeSet<PathBuf>,
    /// The mounts of the user's other services, for the directories with their data.
    server_mounts: Vec<BindMount>,
    /// The top-level key `volumes` of the user's file.
    named_volumes: Value,
    /// By the source: the keys that replace `type` and `source` in its mounts.
    replacements: BTreeMap<PathBuf, Value>,
    /// The top-level key `volumes` of the private project.
    volumes: Map<String, Value>,
    copies: Vec<DirectoryCopy>,
}

struct BindMount {
    source: PathBuf,
    target: PathBuf,
    is_writable: bool,
}

impl BindMount {
    /// `None` for a mount that has no source on this machine. A named volume can have one, through `driver_opts`.
    fn of(mount: &Value, named_volumes: &Value) -> Option<Self> {
        let source = mount["source"].as_str()?;
        let options = &named_volumes[source]["driver_opts"];
        let has_bind_option = options["o"]
            .as_str()
            .is_some_and(|flags| flags.contains("bind"));
        let path = match mount["type"].as_str()? {
            "bind" => source,
            "volume" if has_bind_option => options["device"].as_str()?,
            _ => return None,
        };
        Some(Self {
            source: unescaped(path).into(),
            target: mount["target"].as_str()?.into(),
            is_writable: mount["read_only"] != true,
        })
    }

    fn is_at_data_path(&self) -> bool {
        DATA_TARGETS
            .iter()
            .any(|path| self.target.starts_with(path))
    }
}

impl PrivateMounts {
    pub(super) fn new(files: &ComposeFiles, tested: &str) -> Self {
        let named_volumes = &files.original["volumes"];
        let binds_of =
            |service| items(service).filter_map(|mount| BindMount::of(mount, named_volumes));
        let all = services(&files.original).flat_map(|(_, service)| binds_of(&service["volumes"]));
        Self {
            project: files.name.clone(),
            directory: files.directory.clone(),
            written: all
                .filter(|bind| bind.is_writable)
                .map(|bind| bind.source)
                .collect(),
            server_mounts: services(&files.original)
                .filter(|(name, _)| *name != tested)
                .flat_map(|(_, service)| binds_of(&service["volumes"]))
                .collect(),
            named_volumes: named_volumes.clone(),
            replacements: BTreeMap::new(),
            volumes: Map::new(),
            copies: Vec::new(),
        }
    }

    /// Copies the mounted files, and returns the new content with the directories that are still to be copied. Blocks.
    /// Fails if a mount cannot be copied.
    pub(super) fn apply(
        mut self,
        mut content: Value,
    ) -> Result<(Value, Vec<DirectoryCopy>), ContainerError> {
        for (name, service) in content["services"].as_object_mut().into_iter().flatten() {
            let is_forwarder = is_forwarder(service);
            let mounts = service.get_mut("volumes").and_then(Value::as_array_mut);
            for mount in mounts.into_iter().flatten() {
                if is_forwarder {
                    mount["source"] = escaped(&self.directory.join(ForwarderDir::NAME));
                } else {
                    self.replace(mount, name)?;
                }
            }
        }
        content["volumes"] = self.volumes.into();
        Ok((content, self.copies))
    }

    fn replace(&mut self, mount: &mut Value, service: &str) -> Result<(), ContainerError> {
        let Some(bind) = BindMount::of(mount, &self.named_volumes) else {
            if let Some(name) = mount["source"]
                .as_str()
                .filter(|_| mount["type"] == "volume")
            {
                self.volumes.insert(name.to_owned(), json!({}));
            }
            return Ok(());
        };
        if !self.replacements.contains_key(&bind.source) {
            let keys = self.replacement(&bind.source, service)?;
            self.replacements.insert(bind.source.clone(), keys);
        }
        let mut new = self.replacements[&bind.source].clone();
        new["target"] = mount["target"].take();
        new["read_only"] = (!bind.is_writable).into();
        *mount = new;
        Ok(())
    }

    fn replacement(&mut self, source: &Path, service: &str) -> Result<Value, ContainerError> {
        let key = format!("chronik-mount-{}", self.replacements.len());
        let kind = fs::metadata(source).map(|metadata| metadata.file_type());
        // Docker would create a missing source among the user's files.
        let Ok(kind) = kind else {
            self.volumes.insert(key.clone(), json!({}));
            return Ok(json!({"type": "volume", "source": key}));
        };
        let is_copied = self.written.contains(source);
        if !(is_copied && kind.is_dir()) && leads_to_socket(source) {
            return Err(Obstacle::SpecialFile(source.to_owned()).of_service(service));
        }
        if !is_copied {
            return Ok(json!({"type": "bind", "source": escaped(source)}));
        }
        let left_out = self.data_within(source);
        let mut bytes_left = MAX_COPY_BYTES;
        if !fits(source, &left_out, &mut bytes_left) {
            return Err(Obstacle::LargeMount(source.to_owned()).of_service(service));
        }
        if kind.is_file() {
            let path = self.directory.join(key);
            fs::copy(source, &path).map_err(|source| ContainerError::Unwritable {
                path: path.clone(),
                source,
            })?;
            return Ok(json!({"type": "bind", "source": escaped(&path)}));
        }
        let volume = format!("{}_{key}", self.project);
        self.volumes
            .insert(key.clone(), json!({"name": volume, "external": true}));
        self.copies.push(DirectoryCopy {
            source: source.to_owned(),
            volume,
            left_out,
        });
        Ok(json!({"type": "volume", "source": key, "volume": {"nocopy": true}}))
    }

    /// Whether this is the data directory of a database. A directory with scripts or configuration is copied instead, even
    /// if it is mounted at `/data`, unless it has a database's own files, too.
    fn holds_data(&self, source: &Path) -> bool {
        let looks_like_data = |bind: &BindMount| {
            let is_likely = bind.is_at_data_path() || has_data_files(source, DATA_DEPTH);
            has_data_files(source, 0) || (is_likely && !has_source_files(source))
        };
        source.is_dir()
            && self
                .server_mounts
                .iter()
                .filter(|bind| bind.source == source && bind.is_writable)
                .any(looks_like_data)
    }

    fn data_within(&self, source: &Path) -> Vec<PathBuf> {
        let sources = self.server_mounts.iter().map(|bind| &bind.source);
        let within = sources.filter(|other| other.starts_with(source) && self.holds_data(other));
        Vec::from_iter(BTreeSet::from_iter(within.cloned()))
    }
}

impl DirectoryCopy {
    /// Creates the volume with this label, and copies the directory into it, with its owners and modes.
    pub(super) async fn fill_volume(
        &self,
        docker: &Docker,
        label: &str,
    ) -> Result<(), ContainerError> {
        docker
            .run(["volume", "create", "--label", label, &self.volume])
            .await?;
        let mut options = vec![
            format!("--volume={}:/from:ro", self.source.display()),
            format!("--volume={}:/to", self.volume),
        ];
        let is_left_out = self.left_out.contains(&self.source);
        if !is_left_out {
            let left_out = self
                .left_out
                .iter()
                .flat_map(|path| path.strip_prefix(&self.source));
            options.extend(left_out.map(|path| format!("--tmpfs=/from/{}", path.display())));
        }
        let script = if is_left_out {
            COPY_OWNER_AND_MODE
        } else {
            "cp -a /from/. /to"
        };
        let run = [
            "run",
            "--rm",
            "--network=none",
            "--entrypoint=sh",
            "--label",
            label,
        ]
        .into_iter()
        .chain(options.iter().map(String::as_str))
        .chain([FORWARDER_IMAGE, "-c", script]);
        docker.0.run(run, IMAGE_TIMEOUT).await.map(drop)
    }
}

/// Whether `path` is a socket or a device, or a directory with a socket. A read-only mount does not prevent connections.
pub(super) fn leads_to_socket(path: &Path) -> bool {
    let is_special = fs::metadata(path).is_ok_and(|file| !file.is_dir() && !file.is_file());
    let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
    is_special || entries.any(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket()))
}

fn has_source_files(directory: &Path) -> bool {
    let mut entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.any(|entry| {
        let path = entry.path();
        SOURCE_EXTENSIONS
            .iter()
            .any(|known| path.extension().is_some_and(|own| own == *known))
    })
}

/// A directory that this user cannot read counts, because a database hides its files from other users.
fn has_data_files(directory: &Path, depth: u32) -> bool {
    let Ok(entries) = fs::read_dir(directory) else {
        return true;
    };
    entries.flatten().any(|entry| {
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        DATA_FILES.iter().any(|name| entry.file_name() == *name)
            || (is_directory && depth > 0 && has_data_files(&entry.path(), depth - 1))
    })
}

/// Whether the files at and below `path` have at most `bytes_left` bytes. Subtracts their size from that.
fn fits(path: &Path, left_out: &[PathBuf], bytes_left: &mut u64) -> bool {
    let Ok(metadata) = fs::symlink_metadata(path) else {
        return true;
    };
    let Some(rest) = bytes_left.checked_sub(metadata.len()) else {
        return false;
    };
    *bytes_left = rest;
    if !metadata.is_dir() || left_out.iter().any(|other| other == path) {
        return true;
    }
    let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.all(|entry| fits(&entry.path(), left_out, bytes_left))
}

fn escaped(path: &Path) -> Value {
    path.to_string_lossy().replace('$', "$$").into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crash_test::container::docker::CommandPrefix;

    fn bind(source: &Path, target: &str) -> Value {
        json!({"type": "bind", "source": source, "target": target})
    }

    fn make_private(
        directory: &Path,
        original: Value,
    ) -> Result<(Value, Vec<DirectoryCopy>), ContainerError> {
        let files = ComposeFiles {
            name: "test".into(),
            directory: directory.to_owned(),
            compose: CommandPrefix::new("docker-compose"),
            original,
            broker_override: None,
        };
        PrivateMounts::new(&files, "app").apply(files.original.clone())
    }

    #[test]
    fn source_code_is_copied_without_the_data_within_it_and_a_database_is_empty() {
        let private = tempfile::tempdir().unwrap();
        let project = tempfile::tempdir().unwrap();
        let data = project.path().join("pg");
        let script = project.path().join("init.sql");
        fs::create_dir(&data).unwrap();
        fs::write(data.join("PG_VERSION"), "17").unwrap();
        fs::write(&script, "select 1").unwrap();
        let original = json!({
            "services": {
                "app": {"volumes": [bind(project.path(), "/app"), {"type": "volume", "source": "state", "target": "/state"}]},
                "db": {"volumes": [bind(&data, "/pg"), bind(&script, "/init.sql")]},
            },
            "volumes": {"state": {"name": "shop-state", "external": true}},
        });

        let (content, copies) = make_private(private.path(), original).unwrap();

        assert!(
            !content
                .to_string()
                .contains(project.path().to_str().unwrap())
        );
        assert_eq!(content["volumes"]["state"], json!({}));
        let sources: Vec<_> = copies.iter().map(|copy| &copy.source).collect();
        assert_eq!(sources, [project.path(), &data]);
        assert!(copies.iter().all(|copy| copy.left_out == [&*data]));
        let copied_script = content["services"]["db"]["volumes"][1]["source"]
            .as_str()
            .unwrap();
        assert_eq!(fs::read_to_string(copied_script).unwrap(), "select 1");
    }

    #[test]
    fn a_socket_is_refused_even_if_its_mount_is_read_only() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("docker.sock");
        let _socket = std::os::unix::net::UnixListener::bind(&path).unwrap();
        for source in [&path, directory.path()] {
            let mut mount = bind(source, "/var/run/docker");
            mount["read_only"] = true.into();
            let refused = make_private(
                directory.path(),
                json!({"services": {"app": {"volumes": [mount]}}}),
            );
            assert!(refused.unwrap_err().to_string().contains("socket"));
        }
    }
}
