//! Prepares a cluster before its first process starts: loads or creates its spec, and leases its
//! ports.
//!
//! A stored cluster keeps its nodes, and its ports unless it is stopped and the request names others.
//! A request that contradicts it is rejected.

use std::collections::BTreeMap;
use std::path::Path;

use chronik_model::defaults::{
    FIRST_WAL_BYTES, LOW_DISK_SPACE, MAX_RELAYED_NODES, NODES, ORPHAN_EXIT_TIMEOUT,
    ORPHAN_RETRY_PAUSE, PORT_BASE, PORT_STRIDE, WAL_BYTES,
};
use chronik_model::security::Security;
use chronik_model::{Capability, ClusterId, ClusterSpec, Engine, PortPlan, Service, Settings};
use chronik_ports::{
    AcquiredPorts, LeaseError, PlanPolicy, PortLayout, PortLease, PortLocks, RegistryPort,
    SearchPortUse,
};
use tokio::time::{Instant, sleep};

use super::error::{PortConflict, StartError};
use super::notices::{loss_of_one, open_ports};
use super::{client_ports, security};
use crate::api::{ClusterName, DataLocation, LaunchRequest};
use crate::state_dir::user_dirs::UserDirs;
use crate::state_dir::{
    ClaimResult, ClaimedDir, ClusterDir, DirectoryError, claim, find, list, read_identity,
};

/// A cluster whose directory is locked and whose ports are leased by this process.
#[derive(Debug)]
pub(crate) struct PreparedCluster {
    pub claimed: ClaimedDir,
    pub spec: ClusterSpec,
    pub lease: PortLease,
    /// Messages for the user.
    pub notices: Vec<String>,
}

/// Finds or creates the requested cluster's directory, and locks it for this process. Fails if the cluster is already
/// running, or has more nodes than its engine supports. Also fails if the directory is unusable or belongs to another
/// cluster.
pub(crate) fn claim_directory(
    user_dirs: &UserDirs,
    request: &LaunchRequest,
) -> Result<ClaimedDir, StartError> {
    refuse_foreign(request)?;
    refuse_too_many_nodes(request)?;
    match claim(user_dirs, &request.cluster, &request.home)? {
        // Not even the path of the control socket is written into a directory of another format.
        ClaimResult::Taken(claimed) => match claimed.dir().load_spec() {
            Err(error @ DirectoryError::Version { .. }) => Err(error.into()),
            _ => Ok(claimed),
        },
        ClaimResult::Busy(_) => Err(StartError::Running(request.cluster.clone())),
    }
}

/// Rejects a chosen directory that belongs to another cluster. Call this before `claim`, which
/// would add a link to the directory under the requested name.
fn refuse_foreign(request: &LaunchRequest) -> Result<(), StartError> {
    match &request.home {
        // If the directory cannot be read or its spec is corrupt, `claim` reports that later.
        DataLocation::Chosen(path) => check_name(path, request),
        DataLocation::Default | DataLocation::Ephemeral => Ok(()),
    }
}

fn check_name(path: &Path, request: &LaunchRequest) -> Result<(), StartError> {
    match read_identity(path) {
        Some(found) if found.name != request.cluster.as_str() => Err(StartError::WrongCluster {
            path: path.to_owned(),
            found: found.name,
            id: found.id,
            asked: request.cluster.clone(),
        }),
        _ => Ok(()),
    }
}

/// Prepares a cluster's start: loads or creates its configuration file, and reserves its ports. `cluster_dir` is the
/// cluster's directory, locked by this process.
///
/// Fails if the file is unusable or contradicts `request`, or if a port is taken. A new directory without a
/// configuration file is then removed.
pub(crate) async fn prepare(
    user_dirs: &UserDirs,
    cluster_dir: ClaimedDir,
    request: &LaunchRequest,
) -> Result<PreparedCluster, StartError> {
    let lost = cluster_dir
        .lost
        .as_ref()
        .filter(|lost| *lost != cluster_dir.dir().path());
    let lost = lost.map(|lost| {
        format!(
            "cluster {} is no longer in {}, so this is another one",
            request.cluster,
            lost.display()
        )
    });
    match prepare_spec(user_dirs, cluster_dir.dir(), request).await {
        Ok((spec, lease, notices)) => {
            cluster_dir.store_id()?;
            Ok(PreparedCluster {
                claimed: cluster_dir,
                spec,
                lease,
                notices: lost.into_iter().chain(notices).collect(),
            })
        }
        Err(error) => Err(remove_if_new(cluster_dir, error)),
    }
}

/// Cleans up after a failed start: removes the cluster's directory if no cluster configuration was stored in it yet.
/// Returns `error` unchanged.
pub(crate) fn remove_if_new(directory: ClaimedDir, error: StartError) -> StartError {
    // A corrupt spec was renamed, so the directory has no spec, but it has data.
    let is_set_aside = matches!(
        error,
        StartError::Directory(DirectoryError::SetAside { .. })
    );
    if !is_set_aside && matches!(directory.dir().load_spec(), Ok(None)) {
        // A failed removal is ignored, so that the cause is reported.
        drop(directory.wipe());
    }
    error
}

/// Loads or creates the spec, and leases its ports.
async fn spec_with_ports(
    user_dirs: &UserDirs,
    dir: &ClusterDir,
    request: &LaunchRequest,
    notices: &mut Vec<String>,
) -> Result<(ClusterSpec, PortLease), StartError> {
    let locks = user_dirs.port_locks()?;
    let Some(mut spec) = dir.load_or_set_aside()? else {
        dir.check_space(LOW_DISK_SPACE + nodes(request) as u64 * (FIRST_WAL_BYTES + WAL_BYTES))?;
        let acquired = acquire(user_dirs, &locks, request)?;
        notices.extend(
            moved(&acquired)
                .filter(|_| request.published_bases().next().is_none())
                .into_iter()
                .chain(loss_of_one(nodes(request))),
        );
        return Ok((new_spec(request, acquired.lease.plan()), acquired.lease));
    };
    check_name(dir.path(), request)?;
    check(&spec, request)?;
    // A stored cluster starts anyway, so that topics can be deleted.
    notices.extend(
        dir.check_space(LOW_DISK_SPACE)
            .err()
            .map(|low| low.to_string()),
    );
    notices.extend(dir.data_loss_warning());
    let mut plan = next_ports(&spec, request)?;
    if plan != spec.ports {
        let from = spec.ports.bootstrap;
        let to = plan.bootstrap;
        notices.push(format!("the cluster moves from port {from} to port {to}"));
    }
    if let Some(registry) = request.features.registry {
        plan.nodes[0].registry = registry.resolve(&plan.nodes[0]);
    }
    let lease = lease_again(&locks, &plan)
        .await
        .map_err(|error| conflict(user_dirs, Some(&request.cluster), error))?;
    spec.ports = plan;
    Ok((spec, lease))
}

/// The ports with which a stored cluster starts.
pub(super) fn next_ports(
    spec: &ClusterSpec,
    request: &LaunchRequest,
) -> Result<PortPlan, StartError> {
    let of_later_nodes = spec.ports.nodes[1..].iter().map(|node| node.kafka);
    let first = if request.kafka_ports_on_loopback().len() >= spec.node_count() {
        spec.ports.nodes[0].kafka
    } else {
        spec.ports.bootstrap
    };
    let has_kafka_ports = std::iter::once(first)
        .chain(of_later_nodes)
        .zip(request.kafka_ports_on_loopback())
        .all(|(stored, asked)| stored == *asked);
    let search = if spec.has_search {
        SearchPortUse::On
    } else {
        SearchPortUse::Off
    };
    let layout = PortLayout {
        engine: spec.engine.clone(),
        kafka: request.kafka_ports_on_loopback().to_vec(),
        page: Some(spec.ports.page).filter(|page| {
            request.ports == PlanPolicy::RandomExceptPage && !request.kafka_ports.contains(page)
        }),
        registry: RegistryPort::of(&spec.ports.nodes[0]),
        ..search.into()
    };
    let plan = |base| chronik_ports::plan(spec.node_count(), base, &layout);
    let plan = match request.ports {
        PlanPolicy::Asked(base) => plan(base),
        _ if has_kafka_ports => Ok(spec.ports.clone()),
        // The other ports stay, unless Kafka now needs one of them.
        _ => {
            let base = chronik_ports::base_port(&spec.ports.nodes[0]);
            plan(base).or_else(|_| plan(base + PORT_STRIDE / 2))
        }
    };
    plan.map_err(|error| StartError::NodePorts(error.into()))
}

async fn prepare_spec(
    user_dirs: &UserDirs,
    dir: &ClusterDir,
    request: &LaunchRequest,
) -> Result<(ClusterSpec, PortLease, Vec<String>), StartError> {
    let mut notices = Vec::new();
    let (mut spec, mut lease) = spec_with_ports(user_dirs, dir, request, &mut notices).await?;
    if request.features.is_from_project_file {
        let dropped = request.dropped_settings(&spec.settings).into_iter();
        notices.extend(
            dropped.map(|key| format!("{key} is not in chronik.toml, so it no longer applies")),
        );
        spec.settings.reset_authorizer();
    }
    spec.settings.extend(&request.settings);
    if let Some(engine) = &request.engine {
        spec.engine = engine.clone();
    }

    if spec.ephemeral {
        spec.settings.add_temporary_defaults(&spec.engine);
    }
    notices.extend(request.settings.notes(&spec.engine));
    let many = spec.node_count() > MAX_RELAYED_NODES;
    if many {
        notices.push(format!(
            "a cluster of {} nodes runs without relays (the limit is {MAX_RELAYED_NODES}), \
             so `net` cannot inject faults",
            spec.node_count()
        ));
    }
    spec.direct = many || spec.engine.why_no_relays().is_some();
    let options = request
        .features
        .security
        .as_ref()
        .unwrap_or(&spec.security.options)
        .clone();
    notices.extend(client_ports::reserve(
        &mut spec, request, &options, &mut lease,
    )?);
    if !spec.engine.has(Capability::ReservedPorts) {
        let doing = "release the ports to the engine";
        lease
            .allow_reuse()
            .map_err(|source| StartError::System { doing, source })?;
    }
    notices.extend(open_ports(&spec));
    notices.extend(security::apply(&mut spec, options, dir)?);
    if dir.load_spec()?.as_ref() != Some(&spec) {
        dir.save_spec(&spec)?;
    }
    Ok((spec, lease, notices))
}

/// Leases the ports of a stored cluster.
///
/// If the cluster's supervisor was killed a moment ago, its nodes may still be exiting. So this
/// retries a taken port for [`ORPHAN_EXIT_TIMEOUT`].
async fn lease_again(locks: &PortLocks, plan: &PortPlan) -> Result<PortLease, LeaseError> {
    let deadline = Instant::now() + ORPHAN_EXIT_TIMEOUT;
    loop {
        match chronik_ports::lease(locks, plan.clone()) {
            Err(LeaseError::Taken(_)) if Instant::now() < deadline => {
                sleep(ORPHAN_RETRY_PAUSE).await;
            }
            other => return other,
        }
    }
}

fn refuse_too_many_nodes(request: &LaunchRequest) -> Result<(), StartError> {
    let file = request.engine.as_ref().and_then(Engine::file);
    match file.and_then(|file| Some((file.name.clone(), file.max_nodes?.get()))) {
        Some((engine, most)) if nodes(request) > most.into() => {
            Err(StartError::TooManyNodes { engine, most })
        }
        _ => Ok(()),
    }
}

pub(super) fn nodes(request: &LaunchRequest) -> usize {
    let default = request.engine.as_ref().map_or(NODES, Engine::default_nodes);
    usize::from(request.nodes.unwrap_or(default))
}

pub(super) fn acquire(
    user_dirs: &UserDirs,
    locks: &PortLocks,
    request: &LaunchRequest,
) -> Result<AcquiredPorts, StartError> {
    // A cluster that cannot be read cannot start either.
    let plans: Vec<PortPlan> = list(user_dirs)
        .unwrap_or_default()
        .into_iter()
        .filter(|entry| !entry.dir.is_locked())
        .filter_map(|entry| entry.dir.load_spec().ok().flatten())
        .filter(|spec| !spec.ephemeral)
        .map(|spec| spec.ports)
        .collect();
    let layout = PortLayout {
        avoided: plans
            .iter()
            .flat_map(PortPlan::all)
            .map(|planned| planned.port)
            .chain(client_ports::needed_on_loopback(request, nodes(request)))
            .collect(),
        ..request.layout()
    };
    let policy = match request.ports {
        PlanPolicy::RandomExceptPage if layout.page.is_some() => PlanPolicy::Random,
        policy => policy,
    };
    let acquired = chronik_ports::acquire(locks, nodes(request), &layout, policy);
    acquired.map_err(|error| match conflict(user_dirs, None, error) {
        StartError::PortTaken(it) if layout.fixed_base_port(it.taken.service).is_some() => {
            StartError::FixedPortTaken(it)
        }
        other => other,
    })
}

pub(super) fn conflict(
    user_dirs: &UserDirs,
    stored: Option<&ClusterName>,
    error: LeaseError,
) -> StartError {
    match error {
        LeaseError::Taken(taken) => PortConflict::new(user_dirs, stored.cloned(), taken).into(),
        other => StartError::NodePorts(other),
    }
}

pub(super) fn moved(acquired: &AcquiredPorts) -> Option<String> {
    let first = PORT_BASE + acquired.moved_by;
    (first > PORT_BASE).then(|| {
        format!(
            "the ports of this cluster begin at {first} instead of {PORT_BASE}, because another cluster or program has one of the usual ports"
        )
    })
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
        has_search: request.search == SearchPortUse::On,
        settings: Settings::default(),
        direct: false,
        client_links: None,
        containers: Vec::new(),
        listeners: BTreeMap::new(),
        security: Security::default(),
        engine: request.engine.clone().unwrap_or_default(),
        ephemeral: request.home == DataLocation::Ephemeral,
    }
}

/// Rejects a request that contradicts the stored cluster.
fn check(spec: &ClusterSpec, request: &LaunchRequest) -> Result<(), StartError> {
    let nodes = request.nodes.map(usize::from);
    let engine = request.engine.as_ref().unwrap_or(&spec.engine);
    let (stored, asked) = match nodes {
        _ if engine.name() != spec.engine.name()
            || engine.is_built_in() != spec.engine.is_built_in() =>
        {
            (
                format!("engine {}", spec.engine.name()),
                engine.name().to_owned(),
            )
        }
        _ if !has_ports_for(spec, engine) => {
            ("other ports".to_owned(), "a changed engine file".to_owned())
        }
        Some(nodes) if nodes != spec.node_count() => {
            (format!("{} nodes", spec.node_count()), nodes.to_string())
        }
        _ if request.search == SearchPortUse::Off && spec.has_search => {
            ("search".to_owned(), "--no-search".to_owned())
        }
        _ if request.home == DataLocation::Ephemeral && !spec.ephemeral => {
            ("stored data".to_owned(), "--ephemeral".to_owned())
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

/// Fails if the launch options conflict with the saved configuration of the existing cluster. Does not check whether
/// the cluster's ports are free, because the cluster may be running and using them.
pub fn check_option_conflicts(
    user_dirs: &UserDirs,
    request: &LaunchRequest,
) -> Result<(), StartError> {
    stored(user_dirs, request).map(drop)
}

/// The stored cluster of this name. Fails if the request contradicts it.
pub(super) fn stored(
    user_dirs: &UserDirs,
    request: &LaunchRequest,
) -> Result<(Option<ClusterDir>, Option<ClusterSpec>), StartError> {
    refuse_foreign(request)?;
    refuse_too_many_nodes(request)?;
    let Some(dir) = find(user_dirs, &request.cluster) else {
        return Ok((None, None));
    };
    if let DataLocation::Chosen(chosen) = &request.home
        && std::fs::canonicalize(chosen).ok().as_deref() != Some(dir.path())
    {
        return Err(DirectoryError::Elsewhere(dir.path().to_owned()).into());
    }
    let spec = checked_spec(&dir, request)?;
    Ok((Some(dir), spec))
}

/// The spec in `dir`. Fails if it cannot be read, or if the request contradicts it.
pub(super) fn checked_spec(
    dir: &ClusterDir,
    request: &LaunchRequest,
) -> Result<Option<ClusterSpec>, StartError> {
    let spec = dir.load_spec()?;
    if let Some(spec) = &spec {
        check(spec, request)?;
        if dir.is_locked() && next_ports(spec, request)? != spec.ports {
            let base = spec.ports.bootstrap;
            return Err(StartError::RunsElsewhere {
                cluster: request.cluster.clone(),
                base,
            });
        }
    }
    Ok(spec)
}
