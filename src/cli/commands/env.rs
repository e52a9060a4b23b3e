//! `env`: prints the environment variables that clients need, in the syntax of the user's shell.

use chronik_model::ClusterSpec;
use serde_json::{Value, json};

use crate::cli::context::cluster::{ClusterNameArgs, clusters, exported_name};
use crate::cli::output::environment;
use crate::cli::output::outcome::{CommandResult, Outcome};
use crate::cli::output::printer::{Format, Printer};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  eval \"$(chronik-dev env)\"",
    after_long_help = "\
The output is for fish if $SHELL names fish, and otherwise for sh, bash and zsh.

Exit codes:
  0  ok
  6  no such cluster

Examples:
  eval \"$(chronik-dev env)\"
  eval \"$(SHELL=sh chronik-dev env)\"    # in a script that users of fish run too
  chronik-dev env | source    # in fish"
)]
pub(crate) struct Args {
    #[command(flatten)]
    cluster: ClusterNameArgs,
}

#[derive(Debug, Clone, Copy)]
enum Shell {
    Posix,
    Fish,
}

/// Prints a shell script that sets the environment variables with which clients connect to the cluster. Fails if the
/// cluster's saved configuration cannot be loaded.
pub(crate) fn run(printer: &Printer, args: &Args) -> CommandResult {
    let cluster = args.cluster.choose_for_export(printer)?;
    let spec = cluster.spec()?;
    let variables = variables(&spec);
    let stopped = cluster.is_stopped().then(|| {
        let up = cluster.command_line("up -d");
        format!(
            "cluster {} is not running, so these addresses may reach another program; {up}",
            cluster.name
        )
    });
    let shell = match environment::shell().as_deref() {
        Some("fish") => Shell::Fish,
        _ => Shell::Posix,
    };
    let is_evaluated = printer.format == Format::Text;
    let stale = stale_names(&spec).into_iter().filter(|_| is_evaluated);
    let variables: Vec<Variable> = variables
        .into_iter()
        .map(|(name, value)| (name, Some(value)))
        .chain(stale.map(|name| (name, None)))
        .collect();
    let data: Value = variables
        .iter()
        .map(|(name, value)| json!({ "name": name, "value": value }))
        .collect();
    Ok(Outcome::new(data)
        .with_text(script(shell, &variables))
        .with_warnings(stopped.into_iter().collect()))
}

/// Returns the names and values of the environment variables that point clients to this cluster, such as
/// `BOOTSTRAP_SERVERS`. `CHRONIK_CLUSTER` is for chronik-dev's own commands; the rest are for the user's programs.
pub(crate) fn variables(spec: &ClusterSpec) -> Vec<(String, String)> {
    let bootstrap = spec.bootstrap();
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    let mut variables = vec![
        ("CHRONIK_CLUSTER", spec.name.clone()),
        ("BOOTSTRAP_SERVERS", bootstrap.clone()),
        ("KAFKA_BOOTSTRAP_SERVERS", bootstrap),
    ];
    if let Some(listener) = spec.containers.first() {
        variables.push(("CONTAINER_BOOTSTRAP_SERVERS", listener.bootstrap()));
        variables.extend(
            spec.registry_url(listener)
                .map(|url| ("CONTAINER_SCHEMA_REGISTRY_URL", url)),
        );
    }
    variables.extend(
        spec.has_search
            .then(|| ("CHRONIK_SEARCH_URL", url(spec.ports.page))),
    );
    variables
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .chain(spec.feature_variables())
        .collect()
}

/// The inherited variables of another cluster that those of `spec` do not replace, such as the URL of its registry.
pub(crate) fn stale_names(spec: &ClusterSpec) -> Vec<String> {
    let own = variables(spec);
    // The user may have unset CHRONIK_CLUSTER alone, so the addresses identify the cluster.
    let Some(exported) = environment::variable("BOOTSTRAP_SERVERS") else {
        return Vec::new();
    };
    let specs = clusters()
        .unwrap_or_default()
        .into_iter()
        .filter_map(|entry| entry.dir.load_spec().ok().flatten());
    let name = exported_name().map(|name| name.to_string());
    let other: Vec<_> = specs
        .filter(|other| other.bootstrap() == exported || Some(&other.name) == name.as_ref())
        .collect();
    other
        .iter()
        .flat_map(variables)
        .filter(|(name, value)| environment::variable(name).as_ref() == Some(value))
        .map(|(name, _)| name)
        .filter(|name| own.iter().all(|(own, _)| own != name))
        .collect()
}

/// Name and value of an environment variable. Without a value, the variable is unset.
type Variable = (String, Option<String>);

fn script(shell: Shell, variables: &[Variable]) -> String {
    let line = |(name, value): &Variable| match (shell, value) {
        (Shell::Posix, Some(value)) => format!("export {name}='{}'", value.replace('\'', r"'\''")),
        (Shell::Posix, None) => format!("unset {name}"),
        (Shell::Fish, Some(value)) => format!(
            "set -gx {name} '{}'",
            value.replace('\\', r"\\").replace('\'', r"\'")
        ),
        (Shell::Fish, None) => format!("set -e {name}"),
    };
    variables.iter().map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shell_gets_its_own_export_syntax() {
        let set = |shell| script(shell, &[("A".into(), Some(String::from("b:1")))]);
        let unset = |shell| script(shell, &[("A".into(), None)]);
        assert_eq!(set(Shell::Posix), "export A='b:1'");
        assert_eq!(set(Shell::Fish), "set -gx A 'b:1'");
        assert_eq!(unset(Shell::Posix), "unset A");
        assert_eq!(unset(Shell::Fish), "set -e A");
    }
}
