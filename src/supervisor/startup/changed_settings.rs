//! Lists how a cluster differs from one that `up` starts without options, because a stored cluster keeps those
//! differences for its next start.

use std::path::Path;

use chronik_model::configs::{DefaultValueInputs, broker_key};
use chronik_model::defaults::LIKE_KAFKA;
use chronik_model::security::SecurityOptions;
use chronik_model::{Capability, ClusterSpec, Settings, without_passwords};

/// Each difference as the option or the setting that causes it, or in words if only a project file can. The list leaves
/// out the nodes and the ports, which every status has. `chosen_dir` is the directory of `--data-dir`.
pub(crate) fn changed_settings(spec: &ClusterSpec, chosen_dir: Option<&Path>) -> Vec<String> {
    let engine = spec.engine.file();
    let containers = spec.containers.first();
    let options = [
        engine.map(|file| format!("--engine {}", file.name)),
        chosen_dir.map(|path| format!("--data-dir {}", path.display())),
        (!spec.has_search).then(|| "--no-search".to_owned()),
        spec.ports.nodes[0]
            .registry
            .map(|_| "--schema-registry".to_owned()),
        containers.map(|listener| format!("--listen-containers={}", listener.interface())),
    ];
    options
        .into_iter()
        .flatten()
        .chain(security(&spec.security.options))
        .chain(broker_settings(spec))
        .collect()
}

fn security(options: &SecurityOptions) -> impl Iterator<Item = String> {
    let features = [
        (options.main.has_sasl(), "--sasl"),
        (options.main.tls, "--tls"),
        (options.main.client_certificates, "client certificates"),
        (options.server.is_some(), "your server certificate"),
        (
            !options.authorities.is_empty(),
            "your certificate authorities",
        ),
        (!options.users.is_empty(), "your users"),
        (!options.registry_users.is_empty(), "registry users"),
        (
            !options.container_ports.is_empty(),
            "protocols for containers",
        ),
        (options.has_acls, "ACLs"),
    ];
    let listeners = options.listeners.keys();
    features
        .into_iter()
        .filter(|(is_on, _)| *is_on)
        .map(|(_, name)| name.to_owned())
        .chain(listeners.map(|name| format!("listener {name}")))
}

fn broker_settings(spec: &ClusterSpec) -> impl Iterator<Item = String> {
    spec.settings
        .iter()
        .filter(|(key, value)| default_of(spec, key).as_deref() != Some(value))
        .map(|(key, value)| match format!("{key}={value}") {
            setting if setting == LIKE_KAFKA => format!("{setting} (--like kafka)"),
            setting => without_passwords(&setting),
        })
}

/// `None` if the default is unknown, as it is for another engine.
fn default_of(spec: &ClusterSpec, key: &str) -> Option<String> {
    let key = broker_key(key).filter(|_| spec.engine.has(Capability::OwnSettings))?;
    let mut settings = Settings::default();
    if spec.ephemeral {
        settings.add_temporary_defaults(&spec.engine);
    }
    let nodes = spec.node_count();
    Some(key.default_value(&DefaultValueInputs {
        settings: &settings,
        nodes,
        replicas: spec.settings.replication_factor(nodes),
    }))
}
