//! Prepares a cluster before its first process starts: loads or creates its spec, and leases its
//! ports.
//!
//! A stored cluster keeps its nodes and ports. A request that contradicts them is rejected.
//! [`dry_run`] does the same checks without changing anything (`--dry-run`).

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use tokio::time::{Instant, sleep};

use super::request::{DataLocation, LaunchRequest, LinkMode};
use crate::model::defaults::{
    MAX_RELAYED_NODES, NODES, ORPHAN_EXIT_TIMEOUT, ORPHAN_RETRY_PAUSE, PORT_BASE,
};
use crate::model::{
    ClientListener, ClusterId, ClusterSpec, Engine, NodePorts, PortPlan, Service, Settings,
};
use crate::ports::{
    self, AcquiredPorts, BindError, LeaseError, LockError, PlanPolicy, PortLease, PortLocks,
    PortTaken, SearchPortUse,
};
use crate::supervisor::state_dir::name::ClusterName;
use crate::supervisor::state_dir::user_dirs::{UserDirError, UserDirs};
use crate::supervisor::state_dir::{
    ClaimResult, ClaimedDir, ClusterDir, DirectoryError, claim, find, list, spec_in,
};

/// Why a cluster cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another supervisor already runs this cluster. Send the request to that one.
    #[error("cluster {0} is already running")]
    Running(ClusterName),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The request contradicts the stored cluster.
    #[error("cluster {cluster} already exists with {stored}, but {asked} was requested")]
    Mismatch {
        cluster: String,
        /// What the stored cluster has, such as "3 nodes".
        stored: String,
        /// What the request wants instead, such as "5".
        asked: String,
    },
    /// The directory in the request belongs to another cluster.
    #[error("{} is the directory of cluster {found} (id {id}), not of {asked}", path.display())]
    WrongCluster {
        path: PathBuf,
        /// The name of the cluster in the directory.
        found: String,
        id: ClusterId,
        /// The name in the request.
        asked: ClusterName,
    },
    /// A port of the cluster is taken.
    #[error(transparent)]
    PortTaken(#[from] PortConflict),
    /// A port is taken that the engine uses in every plan.
    #[error("{0}; the engine cannot use another one")]
    FixedPortTaken(PortConflict),
    /// The ports cannot be leased, for another reason than [`Self::PortTaken`].
    #[error(transparent)]
    NodePorts(LeaseError),
    /// The relays for clients cannot get their ports.
    #[error(transparent)]
    ClientPorts(#[from] BindError),
    /// The directory of port locks cannot be used.
    #[error(transparent)]
    Locks(#[from] LockError),
    /// The directory of the control socket cannot be used.
    #[error(transparent)]
    Place(#[from] UserDirError),
    /// A system call failed.
    #[error("cannot {doing}")]
    System {
        /// The operation that failed, such as "bind the control socket".
        doing: &'static str,
        source: io::Error,
    },
    /// The cluster ran, but its ephemeral directory could not be removed.
    #[error("cannot remove the ephemeral cluster")]
    Remove(#[source] DirectoryError),
}

/// A port that a cluster needs and another process uses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{taken}{}", by(user.as_ref()))]
pub struct PortConflict {
    /// The port, and the process that uses it.
    pub taken: PortTaken,
    /// The running cluster of this user that uses the port; `None` if there is none.
    pub user: Option<ClusterName>,
    /// The stored cluster that needs the port. Its ports never change. `None` for a new cluster,
    /// which can use other ports.
    pub stored: Option<ClusterName>,
}

fn by(user: Option<&ClusterName>) -> String {
    user.map_or_else(String::new, |user| format!(" (cluster {user})"))
}

impl PortConflict {
    /// Finds the running cluster of this user that uses the port.
    pub fn new(user_dirs: &UserDirs, stored: Option<ClusterName>, taken: PortTaken) -> Self {
        // The result only adds detail to an error, so clusters that cannot be read are skipped.
        let clusters = list(user_dirs).unwrap_or_default().into_iter();
        // Skip the cluster that is being started: the caller holds its lock, so it would seem to be
        // running.
        let others = clusters.filter(|entry| Some(&entry.name) != stored.as_ref());
        let user = others.filter(|entry| entry.dir.is_locked()).find(|entry| {
            let spec = entry.dir.load_spec().ok().flatten();
            let plan = spec.map(|spec| spec.ports.0).unwrap_or_default();
            let mut ports = plan.iter().flat_map(NodePorts::services);
            ports.any(|(_, port)| port == taken.port)
        });
        Self {
            user: user.map(|entry| entry.name),
            taken,
            stored,
        }
    }
}

/// A cluster whose directory is locked and whose ports are leased by this process.
#[derive(Debug)]
pub struct PreparedCluster {
    pub claimed: ClaimedDir,
    pub spec: ClusterSpec,
    pub lease: PortLease,
    /// Messages for the user.
    pub notices: Vec<String>,
}

/// Claims the cluster's directory.
pub fn take(user_dirs: &UserDirs, request: &LaunchRequest) -> Result<ClaimedDir, StartError> {
    refuse_foreign(request)?;
    match claim(user_dirs, &request.cluster, &request.home)? {
        ClaimResult::Taken(claimed) => Ok(claimed),
        ClaimResult::Busy(_) => Err(StartError::Running(request.cluster.clone())),
    }
}

/// Rejects a chosen directory that belongs to another cluster. Call this before `claim`, which
/// would add a link to the directory under the requested name.
fn refuse_foreign(request: &LaunchRequest) -> Result<(), StartError> {
    match &request.home {
        // If the directory cannot be read or its spec is corrupt, `claim` reports that later.
        DataLocation::Chosen(path) => {
            spec_in(path).map_or(Ok(()), |spec| check_name(path, &spec, request))
        }
        DataLocation::Default | DataLocation::Ephemeral => Ok(()),
    }
}

fn check_name(path: &Path, spec: &ClusterSpec, request: &LaunchRequest) -> Result<(), StartError> {
    if spec.name == request.cluster.as_str() {
        return Ok(());
    }
    Err(StartError::WrongCluster {
        path: path.to_owned(),
        found: spec.name.clone(),
        id: spec.id,
        asked: request.cluster.clone(),
    })
}

/// Loads or creates the spec and leases the ports.
///
/// If this fails, a new directory that has no spec yet is removed again.
pub async fn prepare(
    user_dirs: &UserDirs,
    claimed: ClaimedDir,
    request: &LaunchRequest,
) -> Result<PreparedCluster, StartError> {
    match prepare_spec(user_dirs, claimed.dir(), request).await {
        Ok((spec, lease, notices)) => Ok(PreparedCluster {
            claimed,
            spec,
            lease,
            notices,
        }),
        // Keep the directory. A corrupt spec was renamed, so the check below would find no spec and
        // delete the directory with its data.
        Err(error @ StartError::Directory(_)) => Err(error),
        Err(error) => {
            if matches!(claimed.dir().load_spec(), Ok(None)) {
                claimed.wipe()?;
            }
            Err(error)
        }
    }
}

async fn prepare_spec(
    user_dirs: &UserDirs,
    dir: &ClusterDir,
    request: &LaunchRequest,
) -> Result<(ClusterSpec, PortLease, Vec<String>), StartError> {
    let locks = UserDirs::port_locks()?;
    let stored = dir.load_or_set_aside()?;
    let mut notices = Vec::new();
    let (mut spec, mut lease) = if let Some(spec) = stored.clone() {
        check_name(dir.path(), &spec, request)?;
        check(&spec, request)?;
        let lease = lease_again(&locks, &spec.ports).await;
        let lease = lease.map_err(|error| conflict(user_dirs, Some(&request.cluster), error))?;
        (spec, lease)
    } else {
        let acquired = acquire(user_dirs, &locks, request)?;
        notices.extend(moved(&acquired));
        (new_spec(request, acquired.lease.plan()), acquired.lease)
    };
    spec.settings.extend(&request.settings);
    if let Some(engine) = &request.engine {
        spec.engine = engine.clone();
    }
    if !spec.engine.is_own() {
        let doing = "release the ports to the engine";
        lease
            .allow_reuse()
            .map_err(|source| StartError::System { doing, source })?;
    }
    let many = spec.nodes() > MAX_RELAYED_NODES;
    if many && request.links == LinkMode::Relayed {
        notices.push(format!(
            "a cluster of {} nodes runs without relays (the limit is {MAX_RELAYED_NODES}), \
             so `net` cannot inject faults",
            spec.nodes()
        ));
    }
    if stored.is_none() {
        notices.extend(loss_of_one(spec.nodes()));
    }
    spec.direct =
        many || request.links == LinkMode::Direct || spec.engine.why_no_relays().is_some();
    let client_links = request
        .client_links
        .then(|| ClientListener::on(Ipv4Addr::LOCALHOST));
    (spec.client_links, spec.containers) = (client_links, request.containers.clone());
    for listener in spec.client_links.iter_mut().chain(&mut spec.containers) {
        listener.ports = lease.reserve_relays(listener.address)?;
    }
    notices.extend(
        spec.containers
            .iter()
            .map(|it| format!("containers connect to {}", it.bootstrap())),
    );
    if stored.as_ref() != Some(&spec) {
        dir.save_spec(&spec)?;
    }
    Ok((spec, lease, notices))
}

/// The notice for a cluster of two nodes.
fn loss_of_one(nodes: usize) -> Option<String> {
    let text = "a cluster of two nodes cannot be used while one of them is down; three nodes can";
    (nodes == 2).then(|| text.to_owned())
}

/// Leases the ports of a stored cluster.
///
/// If the cluster's supervisor was killed a moment ago, its nodes may still be exiting. So this
/// retries a taken port for [`ORPHAN_EXIT_TIMEOUT`].
async fn lease_again(locks: &PortLocks, plan: &PortPlan) -> Result<PortLease, LeaseError> {
    let deadline = Instant::now() + ORPHAN_EXIT_TIMEOUT;
    loop {
        match ports::lease(locks, plan.clone()) {
            Err(LeaseError::Taken(_)) if Instant::now() < deadline => {
                sleep(ORPHAN_RETRY_PAUSE).await;
            }
            other => return other,
        }
    }
}

fn nodes(request: &LaunchRequest) -> usize {
    usize::from(request.nodes.unwrap_or(NODES))
}

fn acquire(
    user_dirs: &UserDirs,
    locks: &PortLocks,
    request: &LaunchRequest,
) -> Result<AcquiredPorts, StartError> {
    let layout = request.layout();
    let acquired = ports::acquire(locks, nodes(request), &layout, request.ports);
    acquired.map_err(|error| match conflict(user_dirs, None, error) {
        StartError::PortTaken(it) if layout.fixed(it.taken.service).is_some() => {
            StartError::FixedPortTaken(it)
        }
        other => other,
    })
}

fn conflict(user_dirs: &UserDirs, stored: Option<&ClusterName>, error: LeaseError) -> StartError {
    match error {
        LeaseError::Taken(taken) => PortConflict::new(user_dirs, stored.cloned(), taken).into(),
        other => StartError::NodePorts(other),
    }
}

fn moved(acquired: &AcquiredPorts) -> Option<String> {
    let by = acquired.moved_by;
    (by > 0).then(|| format!("a default port is taken: all ports were moved up by {by}"))
}

fn new_spec(request: &LaunchRequest, plan: &PortPlan) -> ClusterSpec {
    // 32 random bytes in hex.
    let secret = format!(
        "{:032x}{:032x}",
        rand::random::<u128>(),
        rand::random::<u128>()
    );
    ClusterSpec {
        name: request.cluster.to_string(),
        id: ClusterId::random(),
        secret,
        ports: plan.clone(),
        settings: Settings::default(),
        direct: false,
        client_links: None,
        containers: None,
        engine: request.engine.clone().unwrap_or_default(),
        ephemeral: request.home == DataLocation::Ephemeral,
    }
}

/// Rejects a request that contradicts the stored cluster.
fn check(spec: &ClusterSpec, request: &LaunchRequest) -> Result<(), StartError> {
    let NodePorts { kafka, search, .. } = spec.ports.0[0];
    let nodes = request.nodes.map(usize::from);
    let engine = request.engine.as_ref().unwrap_or(&spec.engine);
    let (stored, asked) = match (nodes, request.ports) {
        _ if engine.name() != spec.engine.name() || engine.is_own() != spec.engine.is_own() => (
            format!("engine {}", spec.engine.name()),
            engine.name().to_owned(),
        ),
        _ if !has_ports_for(spec, engine) => {
            ("other ports".to_owned(), "a changed engine file".to_owned())
        }
        (Some(nodes), _) if nodes != spec.nodes() => {
            (format!("{} nodes", spec.nodes()), nodes.to_string())
        }
        (_, PlanPolicy::Asked(base)) if base != kafka => {
            (format!("port base {kafka}"), base.to_string())
        }
        _ if request.search == SearchPortUse::Off && search.is_some() => {
            ("search".to_owned(), "--no-search".to_owned())
        }
        _ if request.home == DataLocation::Ephemeral && !spec.ephemeral => {
            ("persistent data".to_owned(), "--ephemeral".to_owned())
        }
        _ => return Ok(()),
    };
    Err(StartError::Mismatch {
        cluster: spec.name.clone(),
        stored,
        asked,
    })
}

/// Whether an engine file that may have changed still needs the ports of the stored cluster.
fn has_ports_for(spec: &ClusterSpec, engine: &Engine) -> bool {
    spec.engine
        .file()
        .zip(engine.file())
        .is_none_or(|(old, new)| {
            let same = |service| old.has_port(service) == new.has_port(service);
            old.fixed_ports == new.fixed_ports && Service::ALL.into_iter().all(same)
        })
}

/// Rejects a request that contradicts the stored cluster. Does not check whether the cluster's
/// ports are free, because a running cluster uses them.
pub fn refuse_contradiction(
    user_dirs: &UserDirs,
    request: &LaunchRequest,
) -> Result<(), StartError> {
    stored(user_dirs, request).map(drop)
}

/// The stored cluster of this name. Fails if the request contradicts it.
fn stored(
    user_dirs: &UserDirs,
    request: &LaunchRequest,
) -> Result<(Option<ClusterDir>, Option<ClusterSpec>), StartError> {
    refuse_foreign(request)?;
    let Some(dir) = find(user_dirs, &request.cluster) else {
        return Ok((None, None));
    };
    if let DataLocation::Chosen(chosen) = &request.home
        && std::fs::canonicalize(chosen).ok().as_deref() != Some(dir.path())
    {
        return Err(DirectoryError::Elsewhere(dir.path().to_owned()).into());
    }
    let spec = dir.load_spec()?;
    if let Some(spec) = &spec {
        check(spec, request)?;
    }
    Ok((Some(dir), spec))
}

/// What a request would start.
#[derive(Debug, Clone, PartialEq)]
pub struct DryRun {
    pub ports: PortPlan,
    /// `None` if the cluster does not exist.
    pub directory: Option<ClusterDir>,
    /// Whether the cluster is stored already.
    pub stored: bool,
    pub links: LinkMode,
    /// Messages for the user.
    pub notices: Vec<String>,
}

/// Returns what a request would start, or why it could not, without starting anything.
pub fn dry_run(user_dirs: &UserDirs, request: &LaunchRequest) -> Result<DryRun, StartError> {
    let (directory, stored) = stored(user_dirs, request)?;
    let mut notices = Vec::new();
    // A running cluster holds its ports. Do not try to lease them, because that would fail.
    let runs = directory.as_ref().is_some_and(ClusterDir::is_locked);
    let ports = match &stored {
        Some(spec) => {
            if !runs {
                let lease = ports::lease(&UserDirs::port_locks()?, spec.ports.clone());
                lease.map_err(|error| conflict(user_dirs, Some(&request.cluster), error))?;
            }
            spec.ports.clone()
        }
        None if runs => planned(request)?,
        None => {
            let acquired = acquire(user_dirs, &UserDirs::port_locks()?, request)?;
            notices.extend(moved(&acquired));
            acquired.lease.plan().clone()
        }
    };
    if stored.is_none() {
        notices.extend(loss_of_one(ports.0.len()));
    }
    let many = ports.0.len() > MAX_RELAYED_NODES;
    let engine = request
        .engine
        .as_ref()
        .or(stored.as_ref().map(|spec| &spec.engine));
    Ok(DryRun {
        links: if many || engine.and_then(Engine::why_no_relays).is_some() {
            LinkMode::Direct
        } else {
            request.links
        },
        ports,
        directory,
        stored: stored.is_some(),
        notices,
    })
}

/// The ports that a dry run shows while another process creates the cluster. They are a guess,
/// because that process has not stored its choice yet.
fn planned(request: &LaunchRequest) -> Result<PortPlan, StartError> {
    let base = match request.ports {
        PlanPolicy::Asked(base) => base,
        PlanPolicy::Default | PlanPolicy::Random => PORT_BASE,
    };
    let plan = ports::plan(nodes(request), base, &request.layout());
    plan.map_err(|error| StartError::NodePorts(error.into()))
}
