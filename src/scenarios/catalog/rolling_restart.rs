//! `rolling-restart`: stops each node in turn with SIGTERM and starts it again, under load.
//!
//! No producer may give up on a record, and each outage must stay within the limit.

use super::load_orders;
use crate::scenarios::error::ScenarioError;
use crate::scenarios::history::Phase;
use crate::scenarios::runner::ScenarioRun;
use crate::scenarios::workload::LoadProfile;

pub async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = load_orders(run, LoadProfile::FullLoad).await?;

    run.phase(Phase::During, true);
    for node in run.nodes() {
        run.step(&format!("restarting {node}"));
        let stop = run.nemesis()?.stop(&[node]).await?;
        run.replaced(&orders, &[node]).await?;
        run.end(stop).await?;
        run.rejoined(node).await?;
        run.in_sync(&orders.name, orders.partitions).await?;
    }
    run.acks("load after the last restart").await?;

    run.finish().await
}
