//! Reads the services of compose files, with their `include` and `extends` (Compose Specification).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::service::{ComposeService, Mount};
use super::variables::{ComposeVariables, Variables};
use super::{ImportError, read_text};

/// Ends a cycle of `include` or `extends`.
const MAX_DEPTH: usize = 16;

pub(super) type Services = BTreeMap<String, ComposeService>;

pub(super) struct ComposeFile<'a> {
    path: PathBuf,
    /// Relative paths begin here.
    directory: PathBuf,
    root: Value,
    variables: &'a ComposeVariables,
}

/// The services of `paths`, where each file overrides those before it.
pub(super) fn read_all(
    paths: &[PathBuf],
    variables: &ComposeVariables,
    depth: usize,
) -> Result<Services, ImportError> {
    let mut services = Services::new();
    for path in paths {
        let mut file = ComposeFile::read(path, variables)?;
        file.directory = paths[0].with_file_name("");
        file.add_to(&mut services, depth)?;
    }
    Ok(services)
}

impl<'a> ComposeFile<'a> {
    fn read(path: &Path, variables: &'a ComposeVariables) -> Result<Self, ImportError> {
        let text = read_text(path).map_err(|source| ImportError::Unreadable {
            path: path.into(),
            source,
        })?;
        Self::parse(path, &text, variables)
    }

    pub(super) fn parse(
        path: &Path,
        text: &str,
        variables: &'a ComposeVariables,
    ) -> Result<Self, ImportError> {
        let root = variables
            .parse_yaml(text)
            .map_err(|source| ImportError::Yaml {
                path: path.into(),
                source,
            })?;
        Ok(Self {
            path: path.into(),
            directory: path.with_file_name(""),
            root,
            variables,
        })
    }

    pub(super) fn add_to(&self, services: &mut Services, depth: usize) -> Result<(), ImportError> {
        for include in items(&self.root["include"]) {
            services.extend(self.included(include, self.deeper(depth)?)?);
        }
        for name in names(&self.root["services"]) {
            let service = services
                .entry(name.clone())
                .or_insert_with(|| ComposeService::new(&name));
            self.apply(&name, service, depth)?;
        }
        Ok(())
    }

    fn deeper(&self, depth: usize) -> Result<usize, ImportError> {
        (depth < MAX_DEPTH)
            .then_some(depth + 1)
            .ok_or_else(|| ImportError::Cycle(self.path.clone()))
    }

    fn included(&self, include: &Value, depth: usize) -> Result<Services, ImportError> {
        let paths: Vec<_> = items(include.get("path").unwrap_or(include))
            .map(|path| self.resolve(path))
            .collect();
        let variables = items(&include["env_file"])
            .map(|path| self.resolve(path))
            .chain(paths.first().map(|path| path.with_file_name(".env")))
            .fold(self.variables.clone(), |variables, path| {
                variables.with_file(&path)
            });
        read_all(&paths, &variables, depth)
    }

    /// Merges the definition of `name` into `service`.
    fn apply(
        &self,
        name: &str,
        service: &mut ComposeService,
        depth: usize,
    ) -> Result<(), ImportError> {
        let missing = || ImportError::NoService {
            path: self.path.clone(),
            name: name.into(),
        };
        let keys = self.root["services"].get(name).ok_or_else(missing)?;
        if let Some(extends) = keys.get("extends") {
            let other = extends
                .get("file")
                .map(|path| Self::read(&self.resolve(path), self.variables))
                .transpose()?;
            let base = text(extends.get("service").unwrap_or(extends));
            other
                .as_ref()
                .unwrap_or(self)
                .apply(&base, service, self.deeper(depth)?)?;
        }
        apply_commands(keys, service);
        self.apply_network(keys, service);
        self.apply_files(keys, service);
        service
            .environment
            .extend(self.environment(&keys["environment"]));
        service.depends_on.extend(names(&keys["depends_on"]));
        service.volumes_from.extend(names(&keys["volumes_from"]));
        service.profiles.extend(names(&keys["profiles"]));
        Ok(())
    }

    fn apply_network(&self, keys: &Value, service: &mut ComposeService) {
        let networks = names(&keys["networks"]);
        let aliases = networks
            .iter()
            .flat_map(|name| items(&keys["networks"][name]["aliases"]));
        let hosts = items(&keys["container_name"])
            .chain(items(&keys["hostname"]))
            .chain(aliases);
        service.hosts.extend(hosts.map(text));
        service.links.extend(names(&keys["links"]));
        service.extra_hosts.extend(
            names(&keys["extra_hosts"])
                .iter()
                .filter_map(|entry| Some(entry.split([':', '=']).next()?.to_owned())),
        );
        service
            .ports
            .extend(items(&keys["ports"]).flat_map(published));
        if let Some(mode) = keys.get("network_mode") {
            service.network_mode = text(mode);
        }
        for name in networks {
            let address = keys["networks"][&name].get("ipv4_address").map(text);
            service.hosts.extend(address.clone());
            let attachment = service.networks.entry(name).or_default();
            attachment.ipv4_address = address.or(attachment.ipv4_address.take());
        }
        let mut joined: Vec<_> = service
            .networks
            .keys()
            .map(|name| &self.root["networks"][name])
            .collect();
        if joined.is_empty() {
            joined.push(&self.root["networks"]["default"]);
        }
        service.is_internal |= joined.iter().all(|network| network["internal"] == true);
        service.has_shared_network |= joined.iter().any(|network| {
            network["external"] == true
                || network["external"].is_object()
                || network["name"].is_string()
        });
    }

    fn apply_files(&self, keys: &Value, service: &mut ComposeService) {
        for file in items(&keys["env_file"]) {
            let path = self.resolve(file.get("path").unwrap_or(file));
            match read_text(&path) {
                Ok(text) => service
                    .environment
                    .extend(self.variables.parse_env_file(&text)),
                Err(_) if file["required"] == false => {}
                Err(error) => service
                    .warnings
                    .push(format!("cannot read {}: {error}", path.display())),
            }
        }
        for volume in items(&keys["volumes"]) {
            let short = short_syntax(volume, ["source", "target"]);
            if let [source, target, ..] = short.split(':').collect::<Vec<_>>()[..]
                && source.starts_with(['.', '/'])
            {
                service
                    .mounts
                    .insert(target.into(), Mount::Path(self.directory.join(source)));
            }
        }
        for config in items(&keys["configs"]) {
            let name = text(config.get("source").unwrap_or(config));
            let source = &self.root["configs"][&name];
            let mount = source.get("file").map_or_else(
                || Mount::Text(text(&source["content"])),
                |path| Mount::Path(self.resolve(path)),
            );
            service.mounts.insert(
                config.get("target").map_or(format!("/{name}"), text).into(),
                mount,
            );
        }
    }

    /// A name without a value takes it from the variables.
    fn environment(&self, entries: &Value) -> Variables {
        let entry = |name: String| match (name.split_once('='), &entries[&name]) {
            (Some((name, value)), _) => Some((name.to_owned(), value.to_owned())),
            (None, Value::Null) => self.variables.get(&name).map(|value| (name, value)),
            (None, value) => Some((name, text(value))),
        };
        names(entries).into_iter().filter_map(entry).collect()
    }

    fn resolve(&self, path: &Value) -> PathBuf {
        self.directory.join(text(path))
    }
}

fn apply_commands(keys: &Value, service: &mut ComposeService) {
    if let Some(image) = keys["image"].as_str() {
        let name = image
            .rsplit('/')
            .next()
            .and_then(|name| name.split([':', '@']).next());
        service.image = name.unwrap_or_default().into();
    }
    for (key, field) in [
        ("entrypoint", &mut service.entrypoint),
        ("command", &mut service.command),
    ] {
        match &keys[key] {
            Value::Null => {}
            Value::String(line) => *field = super::shell::words(line),
            list => *field = names(list),
        }
    }
    let hooks = items(&keys["post_start"])
        .map(|hook| &hook["command"])
        .chain([&keys["healthcheck"]["test"]]);
    for hook in hooks {
        let mut words = names(hook);
        words.retain(|word| !word.starts_with("CMD"));
        service.hooks.push(words);
    }
}

/// The ports in the container by those on the host.
fn published(port: &Value) -> BTreeMap<u16, u16> {
    let short = short_syntax(port, ["published", "target"]);
    let mut ranges = short.trim_end_matches("/tcp").rsplit(':').map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    });
    let inside = ranges.next().flatten().into_iter().flatten();
    let on_host = ranges.next().flatten().into_iter().flatten();
    on_host
        .zip(inside)
        .filter(|(on_host, _)| *on_host != 0)
        .collect()
}

/// Turns the long syntax of a port or a volume into `HOST:CONTAINER`.
fn short_syntax(value: &Value, keys: [&str; 2]) -> String {
    if value.is_object() {
        keys.map(|key| text(&value[key])).join(":")
    } else {
        text(value)
    }
}

/// The items of a list, or a single value.
fn items(value: &Value) -> impl Iterator<Item = &Value> {
    let all = value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice);
    all.iter().filter(|item| !item.is_null())
}

/// The keys of a map, or the items of a list.
fn names(value: &Value) -> Vec<String> {
    match value {
        Value::Object(map) => map.keys().cloned().collect(),
        other => items(other).map(text).collect(),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
