//! `supervise`: the supervisor process that `up -d` and `run` launch. The command is hidden,
//! because its stdin and stdout carry an internal protocol.

use chronik_client::BrokerProfile;
use chronik_client::admin::BrokerAddresses;
use chronik_model::ClusterSpec;
use chronik_ports::http::Router;
use chronik_registry::client::RegistryClient;
use chronik_supervisor::{
    ClusterEvent, ClusterName, ControlError, Spawner, SupervisorExit, SupervisorSetup,
    launcher_gone, read_request, supervise, write_events,
};

use crate::cli::context::cluster::user_dirs;
use crate::cli::context::{open_files, panics, project};
use crate::cli::output::advice::with_advice;
use crate::cli::output::outcome::{CommandResult, Failure, Outcome};
use crate::cli::output::printer::Printer;

/// Runs a supervisor. The process that launched it writes the request to stdin. Fails if the request is
/// unreadable, or the cluster fails.
pub(crate) fn run(_: &Printer) -> CommandResult {
    // In a new session, the supervisor gets no Ctrl-C from the launcher's terminal.
    nix::unistd::setsid()
        .map_err(|errno| Failure::system("cannot start a new session", &errno.into()))?;
    open_files::close_inherited();
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    let request = read_request()
        .map_err(|source| Failure::system("cannot read a request from stdin", &source))?;
    match supervise(
        setup(&request.cluster)?,
        &request,
        write_events,
        launcher_gone(),
    ) {
        Ok(SupervisorExit::Failed(error)) => Err(error.into()),
        Ok(SupervisorExit::Asked | SupervisorExit::Interrupted | SupervisorExit::Killed) => {
            Ok(Outcome::already_printed())
        }
        Err(error) => {
            let error = with_advice(&error, &request.cluster);
            report(error.clone());
            Err(error.into())
        }
    }
}

/// Prepares this process to be the supervisor of `cluster`: from now on, a panic ends it. Fails if the path of the
/// program is unknown.
pub(crate) fn setup(cluster: &ClusterName) -> Result<SupervisorSetup, Failure> {
    panics::exit_on_panic(cluster, None);
    let spawner = Spawner::for_current_exe()
        .map_err(|source| Failure::system("cannot find the chronik-dev executable", &source))?;
    Ok(SupervisorSetup {
        user_dirs: user_dirs(),
        spawner,
        page_routes,
        apply_project: |cluster, document| Box::pin(project::apply(cluster, document)),
    })
}

fn page_routes(spec: &ClusterSpec) -> Router {
    let brokers = BrokerAddresses::direct(&spec.ports.nodes, &BrokerProfile::of(spec));
    let registry = RegistryClient::of(&spec.ports.nodes, &spec.security);
    let search = if spec.has_search {
        chronik_search::router(
            &spec.name,
            brokers.clone(),
            registry.clone(),
            &spec.settings,
        )
    } else {
        chronik_search::disabled_router()
    };
    let advertised = spec.node_ids().map(|node| spec.advertised_port(node));
    let page = chronik_browser::router(&spec.name, brokers, advertised, registry);
    search.merge(page).merge(panics::routes_for_tests())
}

/// Reports on stdout, to the process that launched the supervisor, why the cluster cannot start.
fn report(error: ControlError) {
    let event = ClusterEvent::Failed { trouble: error };
    let line = serde_json::to_string(&event).expect("an event is plain data");
    drop(Printer::raw(&line));
}
