//! `up --dry-run` for the cluster of an enclosing `run`. The test libraries call it before they attach to that cluster.

use chronik_model::ClusterSpec;
use chronik_ports::RegistryPort;
use chronik_project::{Project, file_of};
use chronik_supervisor::{Features, LaunchRequest, check_option_conflicts, load_spec};

use super::attach::missing_options;
use crate::cli::context::cluster::user_dirs;
use crate::cli::output::outcome::Failure;

/// Fails if the cluster lacks an option of `request`, or was not set up from a project file although `project` has one.
pub(super) fn check(request: &LaunchRequest, project: &Project) -> Result<(), Failure> {
    let spec = load_spec(&user_dirs(), &request.cluster)?;
    let mut missing = missing_options(request, &spec);
    missing.extend(missing_features(&request.features, &spec));
    if let Some(nodes) = request.nodes
        && usize::from(nodes) != spec.node_count()
    {
        missing.push(format!("--nodes {nodes}"));
    }
    if let Some(path) = &project.path
        && file_of(&user_dirs(), &request.cluster).is_none()
    {
        missing.push(format!("CHRONIK_PROJECT={}", path.display()));
    }
    if !missing.is_empty() {
        return Err(mismatch(format!(
            "the cluster of the enclosing `run` was started without {}",
            missing.join(" ")
        )));
    }
    check_option_conflicts(&user_dirs(), request).map_err(|error| mismatch(error.to_string()))
}

/// The cluster may have more features than a test asks for.
fn missing_features(asked: &Features, spec: &ClusterSpec) -> Vec<String> {
    let mut missing = Vec::new();
    if let Some(security) = &asked.security {
        if security.main.has_sasl() && !spec.security.options.main.has_sasl() {
            missing.push(String::from("--sasl"));
        }
        if security.main.tls && !spec.security.options.main.tls {
            missing.push(String::from("--tls"));
        }
    }
    let served = spec.ports.nodes[0].registry;
    match asked.registry {
        Some(RegistryPort::Planned) if served.is_none() => {
            missing.push(String::from("--schema-registry"));
        }
        Some(RegistryPort::Fixed(port)) if served != Some(port) => {
            missing.push(format!("--schema-registry={port}"));
        }
        _ => {}
    }
    missing
}

fn mismatch(message: String) -> Failure {
    Failure::usage(message)
        .hint("start `run` with the same options, or run this test without `run`")
}
