//! `ls`: lists all clusters of this user, running or stopped.

use chronik_model::ClusterSpec;
use chronik_supervisor::{
    ClusterEntry, ClusterHandle, ClusterStatus, ControlError, ControlErrorCode, DirectoryError,
    PanicLog, remove_abandoned,
};
use futures::future::join_all;
use serde_json::{Value, json};

use crate::cli::context::cluster::{clusters, user_dirs};
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{CommandResult, Outcome};
use crate::cli::output::printer::Printer;
use crate::cli::output::render::Table;
use crate::cli::output::render::tables::or_dash;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev ls",
    after_long_help = "Exit codes:\n  0  ok\n  5  the cluster directories cannot be read\n\nExample:\n  chronik-dev ls --json"
)]
pub(crate) struct Args {}

struct Row {
    entry: ClusterEntry,
    spec: Option<ClusterSpec>,
    status: Option<ClusterStatus>,
}

/// Removes abandoned ephemeral clusters and lists the rest. Fails if a directory cannot be read or removed.
pub(crate) fn run(printer: &Printer, _: &Args) -> CommandResult {
    // This is the last chance to say why a temporary cluster has ended.
    let panics = clusters()?.into_iter().filter_map(|entry| {
        let panic = PanicLog::of(&user_dirs(), &entry.name).supervisor_exit()?;
        Some(format!("in cluster {}, {panic}", entry.name))
    });
    let panics = panics.collect();
    let swept = remove_abandoned(&user_dirs());
    swept.map_err(|error| ControlError::from_error(ControlErrorCode::Precondition, &error))?;
    let rows = clusters()?.into_iter().map(row);
    let rows = block_on(async { Ok(join_all(rows).await) })?;
    let mut table = Table::new(&["CLUSTER", "STATE", "NODES", "BOOTSTRAP", "DIRECTORY"]);
    for row in &rows {
        table.add_row([
            row.entry.name.to_string(),
            row.symbol_and_state(),
            or_dash(row.nodes()),
            or_dash(row.bootstrap()),
            row.entry.dir.path().display().to_string(),
        ]);
    }
    let data: Value = rows.iter().map(Row::json).collect();
    let outcome = Outcome::new(data).with_warnings(panics);
    if rows.is_empty() {
        printer.print_progress("no clusters; chronik-dev up starts one");
        return Ok(outcome);
    }
    Ok(outcome.with_text(table.text()))
}

async fn row(entry: ClusterEntry) -> Row {
    // There is no status if the cluster is stopped or its supervisor does not answer.
    let status = match ClusterHandle::connect(&user_dirs(), &entry.name).await {
        Ok(handle) => handle.status().await.ok(),
        Err(_) => None,
    };
    // A damaged spec file leaves cells of the table empty. Commands that need the file report the
    // damage.
    let spec = entry.dir.load_spec().ok().flatten();
    Row {
        entry,
        spec,
        status,
    }
}

impl Row {
    fn state(&self) -> &'static str {
        match &self.status {
            Some(status) => status.state.as_str(),
            None if self.entry.dir.is_locked() => "locked",
            None if self.has_other_format() => "incompatible",
            None if self.spec.is_none() => "damaged",
            None => "stopped",
        }
    }

    fn has_other_format(&self) -> bool {
        matches!(
            self.entry.dir.load_spec(),
            Err(DirectoryError::Version { .. })
        )
    }

    fn symbol_and_state(&self) -> String {
        let state = self.state();
        let symbol = match state {
            "ready" => "●",
            "degraded" => "◐",
            "stopped" => "○",
            "locked" | "damaged" | "incompatible" => "✗",
            _ => "◌",
        };
        format!("{symbol} {state}")
    }

    fn nodes(&self) -> Option<usize> {
        let running = self.status.as_ref().map(|status| status.nodes.len());
        running.or_else(|| self.spec.as_ref().map(ClusterSpec::node_count))
    }

    fn bootstrap(&self) -> Option<String> {
        let running = self.status.as_ref().map(|status| status.bootstrap.clone());
        running.or_else(|| self.spec.as_ref().map(ClusterSpec::bootstrap))
    }

    fn json(&self) -> Value {
        json!({
            "cluster": self.entry.name,
            "state": self.state(),
            "nodes": self.nodes(),
            "bootstrap": self.bootstrap(),
            "directory": self.entry.dir.path(),
            "ephemeral": self.spec.as_ref().map(|spec| spec.ephemeral),
            "supervisor_pid": self.status.as_ref().map(|status| status.supervisor_pid),
        })
    }
}
