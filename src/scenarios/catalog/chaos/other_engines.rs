//! `chaos` on another engine: the kills, pauses, cuts and slow links of each round, under producers, consumers, a
//! group and transactions. The other faults and operations need the files or the timers of our own node.

use std::time::Duration;

use chronik_supervisor::HealScope;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::round::ChaosRound;
use super::{NAME, OVERLAPPING_FAULTS, REQUIREMENT, SUMMARY, inject_and_revert, start_load};
use crate::catalog::PARTITIONS;
use crate::error::ScenarioError;
use crate::history::{ClientKind, FaultKind, MinimumEvidence};
use crate::runner::{Majority, Need, Scenario, ScenarioRun};
use crate::workload::LoadProfile;

pub(super) const SCENARIO: Scenario = Scenario {
    faults: &[FaultKind::Kill, FaultKind::Pause],
    needs: &[Need::NewCluster],
    clients: &[
        (ClientKind::PlainProducer, 0),
        (ClientKind::Consumer, 0),
        (ClientKind::GroupReads, 0),
        (ClientKind::GroupCommits, 0),
        (ClientKind::ReadCommitted, 1),
        (ClientKind::GroupReads, 2),
        (ClientKind::GroupCommits, 2),
    ],
    evidence: |_, _| MinimumEvidence::with_faults(MIN_FAULTS),
    ..Scenario::new(NAME, SUMMARY, REQUIREMENT, |run| Box::pin(execute(run)))
};

const MIN_FAULTS: u32 = 2;
/// The length of a round on our own node. On another engine it is the limit of a gap, so that some faults outlast an
/// election there, too.
const OWN_ROUND: Duration = Duration::from_millis(3500);

async fn execute(run: &mut ScenarioRun) -> Result<(), ScenarioError> {
    let orders = run.create_topic("orders", PARTITIONS, &[]).await?;
    let invoices = run.create_topic("invoices", 2, &[]).await?;
    let payments = run.create_topic("payments", 1, &[]).await?;
    match start_load(run, &orders, &payments, &invoices).await {
        Err(ScenarioError::Unsupported(why)) => {
            run.record_unchecked("transactions survive the faults", why);
            run.start_load(&orders, LoadProfile::ReducedLoad).await?;
        }
        started => started?,
    }
    run.begin_initial_phase().await?;

    let began = run.now();
    let mut rng = StdRng::seed_from_u64(run.plan.seed);
    let mut faults = 0;
    while run.now().since(began) < run.plan.lasting || faults < MIN_FAULTS {
        let round = allowed_round(run, &mut rng);
        faults += round.acts.len() as u32;
        run_round(run, &round).await?;
        run.wait_for_acks("load between two rounds").await?;
    }

    run.finish().await?;
    run.read_committed_records(&invoices).await
}

fn allowed_round(run: &ScenarioRun, rng: &mut StdRng) -> ChaosRound {
    let engine = &run.plan.engine;
    let stretch = engine.max_outage(OWN_ROUND).div_duration_f64(OWN_ROUND);
    let mut round = ChaosRound::random(rng, &run.nodes());
    round
        .acts
        .retain(|timed| !timed.act.is_network() || engine.why_no_relays().is_none());
    for timed in &mut round.acts {
        timed.begins = timed.begins.mul_f64(stretch);
        timed.ends = timed.ends.mul_f64(stretch);
    }
    round
}

async fn run_round(run: &mut ScenarioRun, round: &ChaosRound) -> Result<(), ScenarioError> {
    run.enter_fault_phase(Majority::Lost);
    let overlapping = run.allow_stalls(OVERLAPPING_FAULTS);
    inject_and_revert(run, round).await?;
    run.step("waiting until all nodes are ready");
    run.nemesis()?.handle()?.heal(HealScope::All).await?;
    drop(overlapping);
    run.enter_fault_phase(Majority::Kept);
    for topic in &run.topics {
        run.wait_poll_until_synced(&topic.name, topic.partitions)
            .await?;
    }
    Ok(())
}
