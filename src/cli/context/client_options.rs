//! The options of `up` that decide how clients reach the cluster, and what they experience there.

use chronik_model::{Capability, Engine, defaults};

use super::container_options::ContainerArgs;
use crate::cli::output::printer::Printer;

#[derive(Debug, clap::Args)]
pub(crate) struct ClientArgs {
    /// Put relays (TCP proxies) between the clients and the nodes
    ///
    /// The relays record the clients' traffic for `verdict`, and let `net` inject faults for clients.
    #[arg(long, help_heading = "Clients")]
    pub client_links: bool,
    /// Make failovers as slow as those of another broker
    #[arg(long, value_name = "BROKER", help_heading = "Clients")]
    pub like: Option<Timing>,
    #[command(flatten)]
    pub containers: ContainerArgs,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Timing {
    /// Elect a new leader 9 s after a failure, as Apache Kafka does with its defaults
    Kafka,
}

impl Timing {
    /// Returns the `key=value` setting that implements `--like kafka`: it makes failovers as slow as in Apache Kafka.
    ///
    /// Only the built-in engine has this setting, so the result is `None` for the others. For those, also prints a
    /// warning, except for Apache Kafka, which already has that timing.
    pub(crate) fn setting(self, printer: &Printer, engine: &Engine) -> Option<&'static str> {
        let Self::Kafka = self;
        if !engine.has(Capability::OwnSettings) && engine.name() != "kafka" {
            printer.warn(format!("--like has no effect on engine {}", engine.name()));
        }
        engine
            .has(Capability::OwnSettings)
            .then_some(defaults::LIKE_KAFKA)
    }
}
