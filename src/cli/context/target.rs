//! The cluster of a client command: a chronik-dev cluster by name, or any cluster by its addresses.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use chronik_client::admin::{BrokerAddresses, ClusterAdmin};
use chronik_client::bootstrap::{self, BootstrapError};
use chronik_client::{
    ADMIN_CLIENT_ID, BrokerAddress, BrokerProfile, CallError, ClientError, LeaderlessPartition,
    leaderless_partitions,
};
use chronik_model::defaults::ADMIN_TIMEOUT;
use chronik_model::{Capability, ClusterSpec, NodeId, closest_match};
use chronik_registry::client::{RegistryCallError, RegistryClient};
use chronik_supervisor::find;

use super::cluster::{Cluster, ClusterNameArgs, user_dirs};
use crate::cli::output::environment;
use crate::cli::output::outcome::{Exit, Failure, FailureCode};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::first_few;

/// After this time without a leader, a partition is reported as unavailable. An election takes less
/// than a second, so the partition will not get a leader by itself.
const LEADERLESS_AFTER: Duration = Duration::from_secs(10);
/// Interval between two checks for leaders, and the timeout of a request for metadata.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub(crate) struct TargetArgs {
    #[command(flatten)]
    cluster: ClusterNameArgs,
    /// Brokers of any Kafka-compatible cluster; overrides --cluster
    #[arg(short, long, aliases = ["bootstrap-server", "broker-list", "brokers"], value_name = "HOST:PORT,...")]
    bootstrap: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Target {
    pub brokers: Vec<BrokerAddress>,
    addresses: BrokerAddresses,
    /// A directory on the disk of the nodes, for measuring how long a sync takes. The temporary
    /// directory if the disk of the nodes is unknown.
    pub disk: PathBuf,
    /// See [`Capability::ReadyTopics`]. False with `--bootstrap`.
    pub has_ready_topics: bool,
    /// See [`Capability::OwnSettings`]. False with `--bootstrap`.
    pub has_own_settings: bool,
    pub registry: Option<RegistryClient>,
    /// `None` with `--bootstrap`.
    pub(super) cluster: Option<Cluster>,
}

impl TargetArgs {
    /// Returns the broker addresses given by `--bootstrap`, or else those of the cluster named by `--cluster` (default
    /// `dev`). Fails if `--bootstrap` is invalid or that cluster is not running.
    ///
    /// Use it for commands that delete records or offsets. Unlike [`Self::resolve`], it never falls back to another
    /// cluster. Its requests pass the cluster's relays, so that a verdict does not blame the application for the change.
    pub(crate) async fn resolve_for_change(&self) -> Result<Target, Failure> {
        if let Some(list) = &self.bootstrap {
            let mut profile = BrokerProfile::anonymous();
            profile.client_id = ADMIN_CLIENT_ID;
            return Target::from_addresses(list, &profile).await;
        }
        let cluster = self.cluster.cluster_for_deletion()?;
        let mut target = Target::from_cluster(cluster.clone()).await?;
        let spec = cluster.spec()?;
        let ports = spec.node_ids().map(|node| spec.advertised_port(node));
        target.addresses = target.addresses.recorded_as(ADMIN_CLIENT_ID, ports);
        target.brokers = target.addresses.all().to_vec();
        Ok(target)
    }

    /// Returns the broker addresses given by `--bootstrap`, or else those of the cluster named by `--cluster`. Fails if
    /// `--bootstrap` is invalid or the cluster is not running.
    ///
    /// The default cluster is `dev`. If `dev` does not exist and exactly one cluster is running, uses that one.
    pub(crate) async fn resolve(&self, printer: &Printer) -> Result<Target, Failure> {
        match &self.bootstrap {
            Some(list) => Target::from_addresses(list, &BrokerProfile::anonymous()).await,
            None => Target::from_cluster(self.cluster.choose(printer)?).await,
        }
    }
}

impl Target {
    /// Fails if `list` is not a valid value of `--bootstrap`.
    async fn from_addresses(list: &str, profile: &BrokerProfile) -> Result<Self, Failure> {
        let brokers = bootstrap::parse(list, profile).await.map_err(|error| {
            Failure::usage(format!("--bootstrap: {error}"))
                .hint("for example: --bootstrap 127.0.0.1:9092")
        })?;
        Ok(Self {
            addresses: BrokerAddresses::Bootstrap(brokers.clone()),
            brokers,
            disk: environment::temp_dir(),
            has_ready_topics: false,
            has_own_settings: false,
            registry: None,
            cluster: None,
        })
    }

    /// Finds the broker addresses of a local cluster. Fails if its saved configuration cannot be loaded. Also fails if
    /// the cluster is not running, because another program may then be using its ports.
    pub(crate) async fn from_cluster(cluster: Cluster) -> Result<Self, Failure> {
        cluster.spec()?;
        if cluster.is_stopped() {
            return Err(cluster.not_running());
        }
        // A supervisor that is starting answers when it has stored the ports.
        let supervisor = cluster.connect().await?;
        drop(supervisor.quick_status().await);
        let spec = cluster.spec()?;
        let profile = supervisor.broker_profile(&spec);
        // Under `crash-test` only the service passes the relays, and not the commands of its feed and rules.
        let port = if environment::is_cluster_of_run(&cluster.name) {
            ClusterSpec::advertised_port
        } else {
            ClusterSpec::port_in_metadata
        };
        let address = |node| profile.on_loopback(port(&spec, node));
        let data =
            find(&user_dirs(), &cluster.name).map(|directory| directory.node_data(NodeId(1)));
        Ok(Self {
            addresses: BrokerAddresses::direct(&spec.ports.nodes, &profile),
            brokers: spec.node_ids().map(address).collect(),
            disk: data
                .filter(|data| data.is_dir())
                .unwrap_or_else(environment::temp_dir),
            has_ready_topics: spec.engine.has(Capability::ReadyTopics),
            has_own_settings: spec.engine.has(Capability::OwnSettings),
            registry: RegistryClient::of(&spec.ports.nodes, &spec.security),
            cluster: Some(cluster),
        })
    }

    /// Runs `work`, which sends admin requests, and retries it after temporary errors such as a leader change. Fails
    /// with the message "cannot {action}" if a broker rejects a request, or after [`ADMIN_TIMEOUT`].
    pub(crate) async fn run_admin<T>(
        &self,
        action: &str,
        work: impl AsyncFn(&ClusterAdmin) -> Result<T, CallError>,
    ) -> Result<T, Failure> {
        let result = self.addresses.retry(ADMIN_TIMEOUT, work).await;
        result.map_err(|error| self.admin_failure(action, error))
    }

    /// Like [`Self::request_failure`], but a refused connection means that no broker answers.
    pub(crate) fn admin_failure(&self, action: &str, error: CallError) -> Failure {
        match error {
            CallError::Client(ClientError::Refused { .. }) => self.no_response_error(&[error]),
            _ => self.request_failure(action, &error),
        }
    }

    /// Fails if the topic does not exist, or no broker answers.
    pub(crate) async fn require_topic(&self, name: &str) -> Result<(), Failure> {
        let exists = self
            .run_admin("list the topics", async |admin| {
                Ok(admin.topic(name).is_ok())
            })
            .await?;
        exists.then_some(()).ok_or_else(|| self.no_topic(name))
    }

    /// Converts a bootstrap error into the CLI error that no broker answers.
    pub(crate) fn unreachable(&self, error: &BootstrapError) -> Failure {
        match error {
            BootstrapError::Unreachable(reasons) => self.no_response_error(reasons),
            other => self.no_response_error(&[]).fact(other.to_string()),
        }
    }

    /// Builds the error to show when no broker responds, with `call_errors` as details. For a stopped cluster, returns
    /// the plain "not running" error instead.
    pub(crate) fn no_response_error(&self, call_errors: &[CallError]) -> Failure {
        let Some(cluster) = &self.cluster else {
            let failure = Failure::new(
                Exit::NoCluster,
                FailureCode::NotRunning,
                "no broker answers",
            )
            .hint("check the addresses in --bootstrap, and that the brokers run");
            return with_facts(failure, call_errors);
        };
        if self.is_stopped() {
            return cluster.not_running();
        }
        let message = format!("no broker of cluster {:?} answers", cluster.name.as_str());
        let failure = Failure::new(Exit::NoCluster, FailureCode::NotRunning, message)
            .hint(self.status_hint());
        with_facts(failure, call_errors).hint(self.start_hint(call_errors))
    }

    /// Whether the target is a chronik-dev cluster whose supervisor is not running. Returns false while the supervisor
    /// runs, even if all nodes are down.
    pub(crate) fn is_stopped(&self) -> bool {
        self.cluster.as_ref().is_some_and(Cluster::is_stopped)
    }

    /// The command that makes the nodes answer again. Nodes that are down refuse connections and
    /// need `start all`. Paused nodes accept connections but do not respond, and need `resume all`.
    fn start_hint(&self, reasons: &[CallError]) -> String {
        let down =
            |reason: &CallError| matches!(reason, CallError::Client(ClientError::Refused { .. }));
        if reasons.is_empty() || reasons.iter().any(down) {
            self.command_line("start all")
        } else {
            format!("{} if nodes are paused", self.command_line("resume all"))
        }
    }

    /// Converts a failed broker request into a CLI error with the message "cannot {action}", and a hint if one applies.
    pub(crate) fn request_failure(&self, action: &str, error: &CallError) -> Failure {
        let (code, hint) = match error.code().map(|code| code.0) {
            Some(3) => (FailureCode::NoTopic, Some(self.command_line("topic list"))),
            Some(36) => (
                FailureCode::TopicExists,
                Some(self.command_line("topic list")),
            ),
            // The request is invalid: topic name, partitions, replicas or configuration.
            Some(17 | 37 | 38 | 40) => {
                let help = "--help shows the options of the command";
                (FailureCode::Refused, Some(help.to_owned()))
            }
            // Not retriable, so there is no hint besides the broker's message.
            Some(_) if !error.is_retriable() => (FailureCode::Refused, None),
            Some(_) => (FailureCode::Refused, Some(self.status_hint())),
            None if matches!(error, CallError::Client(ClientError::Malformed { .. })) => {
                let cap = "if the broker cannot parse this version, lower it in [max_versions] of its engine file";
                (FailureCode::NoAnswer, Some(cap.to_owned()))
            }
            None => (FailureCode::NoAnswer, Some(self.status_hint())),
        };
        let failure = Failure::new(Exit::Precondition, code, format!("cannot {action}"))
            .fact(format!("caused by: {error}"));
        hint.into_iter().fold(failure, Failure::hint)
    }

    /// Builds the error for a missing topic, with hints on how to create and list topics.
    pub(crate) fn no_topic(&self, topic: &str) -> Failure {
        let message = format!("there is no topic {topic:?}");
        Failure::new(Exit::Precondition, FailureCode::NoTopic, message)
            .hint(self.command_line(&format!("topic create {topic}")))
            .hint(self.command_line("topic list"))
    }

    /// Adds a "did you mean" hint to `result` if it failed because `topic` does not exist. Asks the brokers for a topic
    /// with a similar name. Returns `result` unchanged if there is none, or if no broker responds.
    pub(crate) async fn suggest_topic<T>(
        &self,
        topic: &str,
        result: Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut failure = match result {
            Err(failure) if failure.code == FailureCode::NoTopic => failure,
            other => return other,
        };
        if let Ok((admin, _)) = bootstrap::connect_any(&self.brokers, ANSWER_TIMEOUT).await
            && let Ok(view) = admin.metadata(None).await
            && let Some(name) = closest_match(topic, view.topics.iter().map(|topic| &*topic.name))
        {
            failure.hints.insert(0, format!("did you mean {name}?"));
        }
        Err(failure)
    }

    /// Polls the brokers until some partitions of `topic` have had no leader for 10 seconds, and returns those
    /// partitions. Waits forever if that never happens.
    pub(crate) async fn wait_for_leaderless(&self, topic: &str) -> Vec<LeaderlessPartition> {
        let mut since: BTreeMap<u32, Instant> = BTreeMap::new();
        loop {
            tokio::time::sleep(ANSWER_TIMEOUT).await;
            let mut found = leaderless_partitions(&self.brokers, Some(topic), ANSWER_TIMEOUT).await;
            since.retain(|index, _| {
                found
                    .iter()
                    .any(|leaderless| leaderless.partition == *index)
            });
            found.retain(|leaderless| {
                let since = since
                    .entry(leaderless.partition)
                    .or_insert_with(Instant::now);
                since.elapsed() >= LEADERLESS_AFTER
            });
            if !found.is_empty() {
                return found;
            }
        }
    }

    /// Builds the error for a missing partition of `topic`, with a hint to run `topic describe`.
    pub(crate) fn no_partition(&self, topic: &str, message: String) -> Failure {
        Failure::new(Exit::Precondition, FailureCode::NoPartition, message)
            .hint(self.command_line(&format!("topic describe {topic}")))
    }

    /// Returns the advice to show when brokers do not answer. For a chronik-dev cluster, it suggests the `status`
    /// command. For other brokers, it suggests checking that they are running.
    pub(crate) fn status_hint(&self) -> String {
        match &self.cluster {
            Some(cluster) => {
                let status = cluster.command_line("status");
                format!("{status} shows whether a majority of the nodes runs")
            }
            None => String::from("check that the brokers in --bootstrap run"),
        }
    }

    /// Returns the hint for the error that a partition's replicas are down. It tells the user to start their nodes.
    pub(crate) fn replicas_down_hint(&self) -> String {
        match &self.cluster {
            Some(cluster) => {
                let start = cluster.command_line("start all");
                format!("{start} starts nodes that are down")
            }
            None => String::from("start the brokers that have the replicas"),
        }
    }

    /// Returns the `chronik-dev` command line that runs `subcommand`, such as `topic list`, on this cluster. The
    /// subcommand must accept `--bootstrap`, which is appended if the cluster is known only by its addresses.
    pub(crate) fn command_line(&self, subcommand: &str) -> String {
        if let Some(cluster) = &self.cluster {
            return cluster.command_line(subcommand);
        }
        let brokers: Vec<String> = self.brokers.iter().map(ToString::to_string).collect();
        format!("chronik-dev {subcommand} --bootstrap {}", brokers.join(","))
    }
}

/// A message such as `no leader for orders/0, orders/1`.
pub(crate) fn no_leader_message(partitions: &[LeaderlessPartition]) -> String {
    format!("no leader for {}", first_few(partitions).join(", "))
}

fn with_facts(failure: Failure, reasons: &[CallError]) -> Failure {
    reasons
        .iter()
        .map(ToString::to_string)
        .fold(failure, Failure::fact)
}

impl From<RegistryCallError> for Failure {
    fn from(error: RegistryCallError) -> Self {
        let hint = match error {
            RegistryCallError::Refused { status: 501, .. } => {
                "use that version, or delete the cluster's data with `chronik-dev down --wipe`"
            }
            _ => "`chronik-dev status` shows whether a majority of the nodes runs",
        };
        Self::new(
            Exit::Precondition,
            FailureCode::Refused,
            "a request to the Schema Registry failed",
        )
        .fact(format!("caused by: {error}"))
        .hint(hint)
    }
}
