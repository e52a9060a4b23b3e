//! Records the delays of this machine. They extend the timeouts of clients, and the checker finds out whether they
//! explain a missed time limit.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chronik_platform::host::thread;
use chronik_platform::sync_time;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::RunPlan;
use super::thread_waits::WaitCounters;
use crate::history::{DelaySource, Event, MachineDelay, Micros, time_limit_extension};
use crate::workload::Recorder;

/// Length of the timer that is started again and again, to measure how late it fires.
const TIMER: Duration = Duration::from_millis(2);
/// Pause between two synced writes that are measured.
const SYNC_PAUSE: Duration = Duration::from_millis(50);
/// Interval at which the waits of all threads are read. A JVM has about a hundred threads.
const SAMPLE_EVERY: Duration = Duration::from_millis(200);
/// Shorter delays are not recorded. Timers have a resolution of 1 ms, so most are that late.
const SHORTEST: Duration = Duration::from_millis(2);

/// Interval at which the timeouts of clients follow the delays.
const ADJUST_EVERY: Duration = Duration::from_millis(50);
/// The most that is added to a timeout. A client must still notice a paused broker within its limit.
const LARGEST_SLOWDOWN: Duration = Duration::from_millis(700);

/// Starts tasks that record this machine's delays until they are aborted. A simulation has no such delays.
pub(super) fn start_recording(recorder: &Recorder, plan: &RunPlan) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    if plan.simulation.is_some() {
        return tasks;
    }
    tasks.spawn(watch_timers(recorder.clone()));
    tasks.spawn(watch_threads(recorder.clone()));
    tasks.spawn(adjust_timeouts(recorder.clone()));
    if let Some(directory) = plan.synced_directory() {
        tasks.spawn(watch_syncs(recorder.clone(), directory));
    }
    tasks
}

async fn adjust_timeouts(recorder: Recorder) {
    loop {
        tokio::time::sleep(ADJUST_EVERY).await;
        let now = recorder.now();
        let current =
            recorder.with_history(|history| time_limit_extension(&history.delays, &(now..now)));
        // A limit allows for two attempts, so each gets half of its extension.
        recorder.set_slowdown((current / 2).min(LARGEST_SLOWDOWN));
    }
}

async fn watch_timers(recorder: Recorder) {
    let mut set = Instant::now();
    loop {
        tokio::time::sleep(TIMER).await;
        let before = std::mem::replace(&mut set, Instant::now());
        record(
            &recorder,
            DelaySource::Timer,
            (set - before).saturating_sub(TIMER),
        );
    }
}

async fn watch_threads(recorder: Recorder) {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    let mut before = None;
    loop {
        let processes = recorder.processes();
        let Ok(now) = thread::spawn_blocking(move || WaitCounters::read(&processes)).await else {
            return;
        };
        for lost in before
            .iter()
            .flat_map(|before| now.waits_since(before, cores))
        {
            record(&recorder, lost.source, lost.length);
        }
        before = Some(now);
        tokio::time::sleep(SAMPLE_EVERY).await;
    }
}

/// Stops at the first error: later delays of the disk then do not extend the time limits.
async fn watch_syncs(recorder: Recorder, disk: PathBuf) {
    let Ok(file) = sync_time::unnamed_file(&disk).map(Arc::new) else {
        return;
    };
    loop {
        let file = Arc::clone(&file);
        let took = thread::spawn_blocking(move || sync_time::measure_sync_latency(&file));
        let Ok(Ok(took)) = took.await else { return };
        record(&recorder, DelaySource::Sync, took);
        tokio::time::sleep(SYNC_PAUSE).await;
    }
}

fn record(recorder: &Recorder, of: DelaySource, length: Duration) {
    if length >= SHORTEST {
        let at = recorder.now();
        let length = Micros::of(length);
        recorder.record(Event::MachineDelay(MachineDelay { at, of, length }));
    }
}
