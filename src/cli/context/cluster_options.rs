//! The options that describe a cluster. `up`, `run` and `scenario` share them and their variables.

use std::num::NonZeroU16;
use std::path::PathBuf;

use chronik_model::security::Mechanism;
use chronik_model::{Capability, ClusterSpec, Engine, Settings, defaults};
use chronik_ports::{PlanPolicy, RegistryPort};
use chronik_project::Project;
use chronik_supervisor::{ClusterName, Features, LaunchRequest};
use clap::builder::FalseyValueParser;

use super::cluster::Cluster;
use super::engine::EngineArgs;
use super::project;
use crate::cli::output::environment;
use crate::cli::output::outcome::Failure;
use crate::cli::output::printer::Printer;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct ClusterOptions {
    /// Number of nodes of a new cluster [default: 3]
    #[arg(long, env = "CHRONIK_NODES", value_name = "N",
          value_parser = clap::value_parser!(u16).range(1..=i64::from(defaults::MAX_NODES)))]
    pub nodes: Option<u16>,
    /// Bootstrap port of the cluster [default: 9092 or the next free one; for tests a random one]
    #[arg(long, env = "CHRONIK_PORT_BASE", value_name = "PORT")]
    pub port_base: Option<NonZeroU16>,
    /// Set a Kafka broker setting; can be repeated
    ///
    /// For example, --set num.partitions=6. The names are those of server.properties.
    #[arg(
        long,
        env = "CHRONIK_SET",
        value_name = "KEY=VALUE",
        value_delimiter = ','
    )]
    pub set: Vec<String>,
    /// Serve a Schema Registry, on this port if one is given
    #[arg(long, env = "CHRONIK_SCHEMA_REGISTRY", value_name = "PORT", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = registry_port)]
    schema_registry: Option<RegistryPort>,
    /// Require a SASL login; `env` prints the password
    #[arg(long, env = "CHRONIK_SASL", value_parser = FalseyValueParser::new())]
    sasl: bool,
    /// Encrypt the connections of clients with TLS
    #[arg(long, env = "CHRONIK_TLS", value_parser = FalseyValueParser::new())]
    tls: bool,
    #[command(flatten)]
    pub engine: EngineArgs,
    /// From the project file.
    #[arg(skip)]
    pub kafka_ports: Vec<u16>,
    #[arg(skip)]
    file_settings: Vec<String>,
    #[arg(skip)]
    file_features: Features,
}

fn key_of(setting: &str) -> Option<&str> {
    setting.split_once('=').map(|(key, _)| key.trim())
}

fn registry_port(text: &str) -> Result<RegistryPort, &'static str> {
    match text {
        "true" | "1" => Ok(RegistryPort::Planned),
        "false" | "0" => Ok(RegistryPort::Off),
        port => port
            .parse()
            .map(|port: NonZeroU16| RegistryPort::Fixed(port.get()))
            .map_err(|_| "expected a port, true or false"),
    }
}

impl ClusterOptions {
    /// Builds the request to launch the temporary cluster of `run` or `crash-test`. The caller must still add the
    /// broker settings from [`Self::settings`]. Fails if the engine lacks a feature.
    pub(crate) fn temporary_launch_request(
        &self,
        engine: Engine,
    ) -> Result<LaunchRequest, Failure> {
        Ok(LaunchRequest {
            nodes: Some(self.nodes.unwrap_or_else(|| engine.default_nodes())),
            ports: self.ports(PlanPolicy::Random),
            kafka_ports: self.kafka_ports.clone(),
            features: self.features(&engine)?,
            timeout: engine.ready_timeout(),
            engine: Some(engine),
            ..LaunchRequest::ephemeral(ClusterName::unique("run"))
        })
    }

    /// Gives the cluster of a fault test enough nodes and replicas for a failover, unless `--nodes` asks for fewer.
    pub(crate) fn allow_failover(&self, printer: &Printer, project: &mut Project) {
        if self.nodes.is_none_or(|nodes| nodes >= defaults::NODES) && project.allow_failover() {
            printer.print_progress("a failover needs 3 nodes and 3 replicas, so this test uses 3, although chronik.toml sets fewer; to test with one node, add --nodes 1");
        }
    }

    /// Moves a temporary cluster to other ports while the project's `up` has those of the file.
    pub(crate) fn avoid_running_cluster(&self, printer: &Printer, project: &mut Project) {
        // If the file's name is unusable, this project has no running cluster.
        let own = project::cluster_name()
            .ok()
            .flatten()
            .map(|name| Cluster { name });
        if let Some(own) = own.filter(|own| self.port_base.is_none() && !own.is_stopped())
            && project.drop_fixed_ports()
        {
            printer.warn(format!(
                "warning: the ports of chronik.toml lead to the running cluster {}, so this cluster has others; \
                 your command must read KAFKA_BOOTSTRAP_SERVERS (in a container, CONTAINER_BOOTSTRAP_SERVERS), or run `{}` first",
                own.name,
                own.command_line("down")
            ));
        }
    }

    /// Loads the project file (`chronik.toml`), or returns an empty project if there is none. Fails if the file is
    /// unreadable or invalid. `--port-base` replaces all ports of the file.
    pub(crate) fn load_project(&self) -> Result<Project, Failure> {
        self.load_project_from(environment::project_file())
    }

    /// Like [`Self::load_project`], for the file at `path`.
    pub(crate) fn load_project_from(&self, path: Option<PathBuf>) -> Result<Project, Failure> {
        // Invalid settings are reported later, when the engine is known.
        let overrides = self.settings(&Engine::Own, None).unwrap_or_default();
        let mut project = Project::load(path, self.engine.engine.as_deref(), &overrides)?;
        if self.port_base.is_some() {
            project.drop_fixed_ports();
        }
        Ok(project)
    }

    /// Returns a copy of these options in which unset values come from the project file. Command-line options and
    /// environment variables take precedence over the file.
    pub(crate) fn or_from(&self, project: &Project) -> Self {
        let mut options = self.clone();
        options.nodes = self.nodes.or(project.nodes);
        options.file_features = project.features.clone();
        options.file_settings.clone_from(&project.settings);
        options.port_base = self.port_base.or(project.port_base);
        options.kafka_ports.clone_from(&project.ports);
        let EngineArgs { engine, paths } = &mut options.engine;
        if engine.is_none() || *engine == project.engine {
            engine.clone_from(&project.engine);
            paths.engine_home = paths.engine_home.take().or(project.engine_home.clone());
        }
        options
    }

    /// `--sasl` and `--tls` for a command line, as far as they are given.
    pub(crate) fn security_flags(&self) -> String {
        [self.sasl.then_some(" --sasl"), self.tls.then_some(" --tls")]
            .into_iter()
            .flatten()
            .collect()
    }

    /// The Schema Registry, SASL and TLS, from the options and the project file. Fails if the engine lacks one of them.
    pub(crate) fn features(&self, engine: &Engine) -> Result<Features, Failure> {
        let Features {
            mut security,
            registry,
            is_from_project_file,
        } = self.file_features.clone();
        if self.sasl || self.tls {
            let options = &mut security.get_or_insert_default().main;
            options.tls |= self.tls;
            if self.sasl && !options.has_sasl() {
                options.mechanisms = Mechanism::ALL.into();
            }
        }
        if security.as_ref().is_some_and(|options| !options.is_off())
            && !engine.has(Capability::Security)
        {
            return Err(Failure::usage(format!(
                "engine {} cannot be started with SASL, TLS, ACLs or further listeners",
                engine.name()
            ))
            .hint("leave out --engine, or --sasl, --tls, [security] and [listeners]"));
        }
        Ok(Features {
            security,
            registry: self.schema_registry.or(registry),
            is_from_project_file,
        })
    }

    /// How to choose ports: from `--port-base` if it is given, otherwise by `default`.
    pub(crate) fn ports(&self, default: PlanPolicy) -> PlanPolicy {
        match self.port_base {
            Some(base) => PlanPolicy::Asked(base.get()),
            None if self.kafka_ports.is_empty() => default,
            // The default ports of the other services, such as 9093, are often among those that projects choose for Kafka.
            None if default == PlanPolicy::Default => PlanPolicy::RandomExceptPage,
            None => default,
        }
    }

    /// Adds a `key=value` setting that each other source overrides.
    pub(crate) fn set_default(&mut self, setting: String) {
        self.file_settings.insert(0, setting);
    }

    /// Merges the settings from the project file, `CHRONIK_SET`, `extra_setting` and `--set`; later sources win.
    /// `extra_setting` is a `key=value` setting that stands for another option, such as `--like`. Fails if the engine
    /// does not accept a key or value.
    pub(crate) fn settings(
        &self,
        engine: &Engine,
        extra_setting: Option<&str>,
    ) -> Result<Settings, Failure> {
        // clap reads the variable only if the option is absent.
        let variable = environment::settings();
        // `extra_setting` is parsed last, because a word without `=` continues the value before it.
        let extra_setting =
            extra_setting.filter(|extra| self.set.iter().all(|word| key_of(word) != key_of(extra)));
        let words = self
            .file_settings
            .iter()
            .map(String::as_str)
            .chain(variable.split_terminator(','))
            .chain(self.set.iter().map(String::as_str))
            .chain(extra_setting);
        Settings::parse_for(engine, words).map_err(|error| {
            let failure = Failure::usage(format!("--set: {error}"));
            if engine.has(Capability::OwnSettings) {
                return failure.hint("for example: --set num.partitions=6");
            }
            failure
        })
    }

    /// Checks that `--nodes`, `--port-base` and `--set` match `spec`, the configuration of the running cluster. Fails
    /// if one of them differs. If the configuration is unknown (`None`), they cannot be compared, so giving any of them
    /// is an error.
    pub(crate) fn check_against(&self, spec: Option<&ClusterSpec>) -> Result<(), Failure> {
        let has_settings = |spec: &ClusterSpec| {
            let asked = self.settings(&spec.engine, None);
            asked.is_ok_and(|asked| asked.missing_in(&spec.settings).next().is_none())
        };
        let nodes = self.nodes.map(usize::from);
        let base = self.port_base.map(NonZeroU16::get);
        let features = self.features(&Engine::Own)?;
        let option = if nodes.is_some() && nodes != spec.map(ClusterSpec::node_count) {
            "--nodes or CHRONIK_NODES"
        } else if base.is_some() && base != spec.map(|spec| spec.ports.bootstrap) {
            "--port-base or CHRONIK_PORT_BASE"
        } else if !self.set.is_empty() && !spec.is_some_and(has_settings) {
            "--set or CHRONIK_SET"
        } else if features != Features::default() && !spec.is_some_and(|spec| features.are_in(spec))
        {
            "--schema-registry, --sasl or --tls"
        } else {
            return Ok(());
        };
        Err(
            Failure::usage(format!("{option} cannot change a cluster that is running"))
                .hint("leave it out, or leave out --cluster and --bootstrap to test a new cluster"),
        )
    }
}
