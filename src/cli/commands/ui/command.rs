//! The commands that the dashboard's keys run, and the equivalent command lines.

use chronik_model::NodeId;
use chronik_scenarios::runner::Scenario;
use chronik_supervisor::NodeAction;

use crate::cli::output::advice::command;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DashboardCommand {
    Act(NodeAction, NodeId),
    /// A network partition between one node and all others.
    Isolate(NodeId),
    Heal,
    Run(Scenario),
}

impl DashboardCommand {
    /// The arguments of the equivalent `chronik-dev` command, without `--cluster`.
    pub(crate) fn cli_arguments(&self) -> String {
        match self {
            Self::Act(action, node) => format!("{action} {}", node.0),
            Self::Isolate(node) => format!("net partition {}", node.0),
            Self::Heal => String::from("heal"),
            Self::Run(scenario) => format!("scenario {}", scenario.name),
        }
    }

    /// The equivalent `chronik-dev` command line.
    pub(crate) fn command_line(&self, cluster: &str) -> String {
        match self {
            // Without `--cluster`, `chronik-dev scenario` starts a new cluster. So the option is
            // needed even for `dev`.
            Self::Run(_) => format!("chronik-dev {} --cluster {cluster}", self.cli_arguments()),
            _ => command(cluster, &self.cli_arguments()),
        }
    }
}

#[cfg(test)]
mod tests {
    use chronik_scenarios::catalog;

    use super::*;

    #[test]
    fn a_dashboard_action_shows_its_equivalent_cli_command() {
        let isolate = DashboardCommand::Isolate(NodeId(2));
        let kill = DashboardCommand::Act(NodeAction::Kill, NodeId(2));
        let scenario = DashboardCommand::Run(catalog::leader_failover::SCENARIO);
        for (command, cluster, line) in [
            (&kill, "dev", "chronik-dev kill 2"),
            (&kill, "orders", "chronik-dev kill 2 --cluster orders"),
            (&isolate, "dev", "chronik-dev net partition 2"),
            (&DashboardCommand::Heal, "dev", "chronik-dev heal"),
            (
                &scenario,
                "dev",
                "chronik-dev scenario leader-failover --cluster dev",
            ),
        ] {
            assert_eq!(command.command_line(cluster), line);
        }
    }
}
