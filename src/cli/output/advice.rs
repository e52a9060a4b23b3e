//! Advice for the errors of the supervisor: what the user can do next.

use chronik_ports::{LeaseError, PortTaken};
use chronik_supervisor::{
    ClusterName, ControlError, ControlErrorCode, DirectoryError, PortConflict, Problem, StartError,
};
use serde_json::json;

use super::environment;

const DOCTOR: &str = "chronik-dev doctor looks for the usual causes";
const OTHER_DIRECTORY: &str = "choose a writable directory with free space: --data-dir sets it for a stored cluster, \
    TMPDIR for a temporary cluster, and XDG_DATA_HOME for the list of clusters";
const WIPE_OTHERS: &str = "delete a cluster with `down --wipe` (`chronik-dev ls` lists them), or choose ports: --port-base PORT";
const BRIDGE_PORT: &str = "stop the container or the cluster that has this port (`docker ps`, `chronik-dev ls`), \
    or choose another port with --advertise HOST:PORT or in [containers] of chronik.toml";
/// The processes that hold a published port, on Linux and with Docker Desktop.
const DOCKER_PROXIES: [&str; 2] = ["docker-proxy", "com.docker"];
const CONTAINER_PORT: &str = "a container publishes that port, which `docker ps` shows; \
    if it is your old broker, run `docker compose down` first";
const PORTS: &str = "chronik-dev ports shows which process uses which port";

/// Formats a `chronik-dev` command line that targets `cluster`, to suggest to the user. `arguments` begins with the
/// subcommand.
pub(crate) fn command(cluster: &str, arguments: &str) -> String {
    // A detached supervisor runs in `/`, so it cannot see whether the user is in a project.
    let is_implied = cluster == "dev"
        && environment::default_cluster() == "dev"
        && environment::project_file().is_none()
        && !environment::is_detached_supervisor();
    if is_implied {
        format!("chronik-dev {arguments}")
    } else {
        format!("chronik-dev {arguments} --cluster {cluster}")
    }
}

/// Hints that tell the user how to solve a problem of a cluster.
pub(crate) fn advice(cluster: &str, problem: &Problem) -> Vec<String> {
    let command = |words: &str| command(cluster, words);
    let logs = |node: &u64| format!("chronik-dev logs {node} --cluster {cluster}");
    match problem {
        Problem::NoCluster => vec![
            "chronik-dev ls shows every cluster".into(),
            format!("chronik-dev up --cluster {cluster} creates it"),
        ],
        Problem::NotRunning => vec![format!("chronik-dev up --cluster {cluster}")],
        Problem::OtherVersion => vec![format!(
            "{}, then {} restarts the cluster with this version",
            command("down"),
            command("up")
        )],
        Problem::OtherFormat => for_other_format(cluster),
        Problem::Locked(directory) => vec![format!(
            "`fuser {}` shows the process that holds the lock; stop that process",
            directory.display()
        )],
        Problem::NoSuchNode => vec![format!("{} shows the nodes", command("status"))],
        Problem::NoPartitionLeader(topic) => {
            let describe = command(&format!("topic describe {topic}"));
            vec![format!("{describe} shows its partitions and their leaders")]
        }
        Problem::Paused(node) => vec![command(&format!("resume {}", node.0))],
        Problem::StillRuns(node) => vec![command(&format!("kill {}", node.0))],
        Problem::OtherFaults => vec![format!("{} lists the active faults", command("status"))],
        Problem::ActionTimeout => vec![command("status"), command("logs --errors")],
        Problem::NodeDied(node) => vec![command(&format!("logs {} --errors", node.0))],
        Problem::StartFailed(node) => vec![logs(&node.0)],
        Problem::StartTimeout(node) => {
            let logs = node.iter().map(|node| logs(&node.0));
            let timeout = "with thousands of partitions or on a busy machine, raise --timeout";
            logs.chain([DOCTOR.into(), timeout.into()]).collect()
        }
        Problem::LostEntries(node) => {
            let up = command("up -d --wait none");
            let repair = command("repair");
            let show = format!("{up} && {repair} shows what is lost, without changing anything");
            node.iter()
                .map(|node| logs(&node.0))
                .chain([show])
                .collect()
        }
        Problem::LogsKept(directory) => vec![
            format!("the nodes' logs are kept in {}", directory.display()),
            DOCTOR.into(),
        ],
        Problem::DetachedBroker => vec![
            format!("{} shows the process; stop it yourself", command("ports")),
            "signals reach only the process group of an engine's command; for a broker in a container, \
             use `scenario --bootstrap` with --fault-commands".into(),
        ],
        Problem::UnusableDirectory => vec![OTHER_DIRECTORY.into()],
        Problem::InvalidFault => vec![format!(
            "chronik-dev net --help shows examples; {} shows the nodes",
            command("status")
        )],
        Problem::MissingProgram => vec![format!(
            "{}, then {}, starts the cluster with this program",
            command("down"),
            command("up -d")
        )],
        Problem::TooManyFaults | Problem::BrokenLink => vec![format!("{} ends all faults", command("heal"))],
        Problem::NoClientLinks => vec![client_links_hint(cluster)],
        Problem::NoRelays => vec![format!("only a cluster of at most {} nodes has relays", chronik_model::defaults::MAX_RELAYED_NODES)],
    }
}

fn client_links_hint(cluster: &str) -> String {
    let name = cluster.parse::<ClusterName>();
    if name.is_ok_and(|name| environment::is_cluster_of_run(&name)) {
        return "start `run` with --faults, --expect or --report DIR".into();
    }
    let up = command(cluster, "up -d --client-links");
    format!("{}, then {up}", command(cluster, "down"))
}

/// Converts the error into a [`ControlError`], with hints that contain commands for `cluster`.
pub(crate) fn with_advice(error: &StartError, cluster: &ClusterName) -> ControlError {
    let (code, hints) = match error {
        StartError::Running(_) => (ControlErrorCode::AlreadyRunning, Vec::new()),
        StartError::Directory(error) => (
            ControlErrorCode::Precondition,
            for_directory(error, cluster.as_str()),
        ),
        StartError::Mismatch { .. } => (
            ControlErrorCode::Usage,
            vec![
                format!("leave the option out to start {cluster} as it is"),
                format!("chronik-dev down --wipe --cluster {cluster} deletes it and its data"),
                "--cluster NAME starts a separate cluster".into(),
            ],
        ),
        StartError::RunsElsewhere { .. } => {
            let down = command(cluster.as_str(), "down");
            (
                ControlErrorCode::Usage,
                vec![format!("{down}, then repeat this command")],
            )
        }
        StartError::WrongCluster { found, asked, .. } => (
            ControlErrorCode::Precondition,
            vec![
                format!("--cluster {found} starts the cluster in that directory"),
                format!("or choose another directory for {asked} with --data-dir"),
            ],
        ),
        StartError::PortTaken(conflict) => {
            let hints = [vec![PORTS.into()], for_port(conflict)].concat();
            (ControlErrorCode::PortTaken, hints)
        }
        StartError::FixedPortTaken(conflict) => (
            ControlErrorCode::PortTaken,
            vec![PORTS.into(), free_port(conflict)],
        ),
        StartError::NodePorts(LeaseError::AllStored) => {
            (ControlErrorCode::PortTaken, vec![WIPE_OTHERS.into()])
        }
        StartError::NodePorts(LeaseError::Taken(_) | LeaseError::Exhausted { .. }) => {
            let other = "stop that process, or choose other ports: --port-base PORT";
            (
                ControlErrorCode::PortTaken,
                vec![PORTS.into(), other.into()],
            )
        }
        StartError::NodePorts(LeaseError::Plan(_)) | StartError::TooManyNodes { .. } => {
            (ControlErrorCode::Usage, Vec::new())
        }
        StartError::NodePorts(LeaseError::Locks(_) | LeaseError::Socket { .. })
        | StartError::Locks(_) => (ControlErrorCode::Precondition, Vec::new()),
        StartError::ClientPorts(_) => (ControlErrorCode::Precondition, vec![BRIDGE_PORT.into()]),
        StartError::Place(_) | StartError::System { .. } | StartError::Remove(_) => {
            (ControlErrorCode::Precondition, vec![DOCTOR.into()])
        }
    };
    let advised = hints
        .into_iter()
        .fold(ControlError::from_error(code, error), ControlError::hint);
    match error {
        StartError::PortTaken(PortConflict { taken, .. })
        | StartError::FixedPortTaken(PortConflict { taken, .. })
        | StartError::NodePorts(
            LeaseError::Taken(taken) | LeaseError::Exhausted { last: taken, .. },
        ) => advised.with_details(details(taken)),
        _ => advised,
    }
}

fn for_other_format(cluster: &str) -> Vec<String> {
    vec![
        format!("chronik-dev down --wipe --cluster {cluster} deletes the cluster and its data"),
        "to keep the data, use the version of chronik-dev that wrote it".into(),
    ]
}

fn for_directory(error: &DirectoryError, cluster: &str) -> Vec<String> {
    // The hint may be typed in a shell with another `CHRONIK_CLUSTER`.
    let wipe = format!("chronik-dev down --wipe --cluster {cluster}");
    match error {
        DirectoryError::NotOurs(_) => {
            vec!["choose a directory that is empty or does not exist".into()]
        }
        DirectoryError::ForeignCommands(_) => vec![
            "start the cluster as the user who created it".into(),
            format!("or delete it: {wipe}"),
        ],
        DirectoryError::Elsewhere(path) => vec![
            format!("leave out --data-dir, or set it to {}", path.display()),
            format!("or delete the cluster in {}: {wipe}", path.display()),
        ],
        DirectoryError::Damaged { .. } => {
            vec![format!(
                "{} renames the corrupt file",
                command(cluster, "up")
            )]
        }
        DirectoryError::SetAside { aside, .. } => vec![
            format!(
                "restore the file from a good copy; the corrupt one is now {}",
                aside.display()
            ),
            format!("or run {wipe} to delete the cluster and its data"),
        ],
        DirectoryError::Headless(path) => vec![
            "restore the file; a corrupt one may be in the same directory, with the ending .bad"
                .into(),
            format!(
                "or run {wipe} to delete the cluster and the data in {}",
                path.display()
            ),
        ],
        DirectoryError::Version { .. } => for_other_format(cluster),
        DirectoryError::Io { .. } | DirectoryError::NoSpace { .. } => vec![OTHER_DIRECTORY.into()],
        DirectoryError::Seal { .. } => Vec::new(),
    }
}

/// Hints that tell the user how to free a port, or how to use another one.
pub(crate) fn for_port(conflict: &PortConflict) -> Vec<String> {
    let evade = match &conflict.stored {
        None => String::from(
            "or choose other ports: --port-base PORT (without it a new cluster finds free ports)",
        ),
        Some(cluster) => {
            let up = command(cluster.as_str(), "up --port-base PORT");
            format!("or move the cluster with its data: {up}")
        }
    };
    vec![free_port(conflict), evade]
}

fn free_port(conflict: &PortConflict) -> String {
    match &conflict.user {
        Some(user) => {
            let down = command(user.as_str(), "down");
            format!("{down} stops the cluster that uses it")
        }
        None if is_published(&conflict.taken) => CONTAINER_PORT.into(),
        // The system does not show the processes of root to other users.
        None if conflict.taken.holder.is_none() => String::from(
            "stop the process that has it; if `docker ps` shows the port, run `docker compose down` first",
        ),
        None => String::from("stop that process"),
    }
}

fn is_published(taken: &PortTaken) -> bool {
    let is_proxy = |name: &str| DOCKER_PROXIES.iter().any(|proxy| name.starts_with(proxy));
    taken
        .holder
        .as_ref()
        .is_some_and(|holder| is_proxy(&holder.name))
}

fn details(taken: &PortTaken) -> serde_json::Value {
    let holder = taken.holder.as_ref();
    json!({
        "port": taken.port,
        "service": taken.service,
        "node": taken.node,
        "holder": holder.map(|holder| json!({ "pid": holder.pid, "name": holder.name })),
    })
}

#[cfg(test)]
mod tests {
    use chronik_model::{NodeId, Service};
    use chronik_supervisor::Selector;

    use super::*;

    #[test]
    fn error_hints_add_the_cluster_flag_for_a_non_default_cluster() {
        let error = StartError::from(DirectoryError::Headless("blue".into()));
        let hints = with_advice(&error, &"blue".parse().unwrap()).hints;
        let wipe = hints.iter().find(|hint| hint.contains("--wipe")).unwrap();
        assert!(wipe.contains("down --wipe --cluster blue"), "{wipe}");
        let hints = |select: &str, cluster: &str| {
            let select: Selector = select.parse().unwrap();
            let error = select.choose(cluster, 3, None).unwrap_err();
            let (cluster, problem) = *error.problem.unwrap();
            advice(&cluster, &problem)
        };
        assert_eq!(hints("9", "dev"), ["chronik-dev status shows the nodes"]);
        assert_eq!(
            hints("leader:orders/0", "blue"),
            [
                "chronik-dev topic describe orders --cluster blue shows its partitions and their \
                 leaders"
            ]
        );
    }

    #[test]
    fn a_port_conflict_error_suggests_how_to_free_or_avoid_the_port() {
        let conflict = |user: Option<&str>, stored: Option<&str>| PortConflict {
            taken: PortTaken {
                port: 9092,
                service: Service::Kafka,
                node: Some(NodeId(1)),
                holder: None,
            },
            user: user.map(|name| name.parse().unwrap()),
            stored: stored.map(|name| name.parse().unwrap()),
        };
        let new = for_port(&conflict(None, None)).join("; ");
        assert!(new.contains("--port-base PORT"), "{new}");
        let stored = conflict(Some("blue"), Some("dev"));
        assert!(stored.to_string().ends_with("(cluster blue)"));
        let stored = for_port(&stored).join("; ");
        assert!(
            stored.starts_with("chronik-dev down --cluster blue"),
            "{stored}"
        );
        assert!(stored.ends_with("up --port-base PORT"), "{stored}");
    }
}
