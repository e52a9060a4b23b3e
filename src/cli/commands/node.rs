//! `node --spec FILE`: runs one node in the foreground. All other commands use nodes only as
//! separate processes, so only this file may import `chronik_node`.

use std::path::PathBuf;

use chronik_client::BrokerProfile;
use chronik_client::admin::BrokerAddresses;
use chronik_model::{NodeExit, NodeSpec, unseal};
use chronik_registry::client::RegistryClient;

use crate::cli::context::panics;
use crate::cli::output::outcome::{CommandResult, Exit, Failure, Outcome};
use crate::cli::output::printer::Printer;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev node --spec ~/.local/share/chronik-dev/clusters/dev/node-1/node.json",
    after_long_help = "\
The supervisor runs this command. To run node 2 in a debugger, stop it with chronik-dev stop 2,
then run this command with --by-hand and the spec file of node 2. The log goes to stderr, and
Ctrl-C stops the node.

Exit codes:
  0   stopped as requested
  2   invalid spec file
  5   a port, the data directory or another precondition
  9   the disk failed or data is damaged
  70  bug in chronik-dev

Example:
  chronik-dev node --spec ~/.local/share/chronik-dev/clusters/dev/node-1/node.json"
)]
pub(crate) struct Args {
    /// Spec file of the node
    #[arg(long, value_name = "FILE")]
    spec: PathBuf,
    /// Run without a supervisor
    #[arg(long)]
    by_hand: bool,
}

/// Runs a node in this process until it exits. Fails if its spec file is unreadable or invalid.
pub(crate) fn run(_: &Printer, args: &Args) -> CommandResult {
    let path = args.spec.display();
    let text = std::fs::read_to_string(&args.spec)
        .map_err(|source| wrong_spec(format!("cannot read {path}: {source}")))?;
    let mut spec: NodeSpec =
        unseal(&text).map_err(|error| wrong_spec(format!("{path}: {error}")))?;
    if args.by_hand {
        spec.parent_pid = None;
    }
    let cluster = spec.cluster_name.parse();
    let cluster = cluster.map_err(|error| wrong_spec(format!("{path}: {error}")))?;
    panics::exit_on_panic(&cluster, Some(spec.node));
    let exit = run_with_search_and_page(&spec);
    let outcome = Outcome::already_printed();
    Ok(match exit {
        NodeExit::Left => outcome,
        other => outcome.with_exit(Exit::Child(other.code())),
    })
}

/// Search and the browser page are Kafka clients. The node only lends them its search port.
fn run_with_search_and_page(spec: &NodeSpec) -> NodeExit {
    let name = &spec.cluster_name;
    let brokers = BrokerAddresses::direct(
        &spec.all_ports,
        &BrokerProfile::of_node(&spec.security, &spec.settings),
    );
    let registry = RegistryClient::of(&spec.all_ports, &spec.security);
    let page = chronik_browser::router(
        name,
        brokers.clone(),
        spec.client_ports.clone(),
        registry.clone(),
    );
    let search = chronik_search::router(name, brokers, registry, &spec.settings);
    chronik_node::run(spec, search.merge(page).merge(panics::routes_for_tests()))
}

fn wrong_spec(message: String) -> Failure {
    Failure::usage(message)
        .hint("chronik-dev up writes the spec of each node to node-N/node.json in the cluster directory")
        .hint("chronik-dev ls shows the cluster directories")
}
