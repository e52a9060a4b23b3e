//! A run of a scenario on a thread of its own, so that the checker of one run does not delay the clients of another.

use std::thread::JoinHandle;

use chronik_scenarios::runner::{CurrentRecorder, RunPlan, RunResult, Scenario, run};
use chronik_supervisor::TerminationSignals;
use tokio::sync::{oneshot, watch};

use super::bar::ProgressLine;
use super::drive::to_failure;
use super::result_collector::result_line;
use crate::cli::context::runtime::block_on;
use crate::cli::output::outcome::{Exit, Failure, FailureCode};

/// As much as a main thread has.
const STACK_BYTES: usize = 8 << 20;

/// Dropping it before its end interrupts all runs, and blocks until this one has cleaned up.
pub(super) struct RunThread {
    stop: watch::Sender<bool>,
    recorder: CurrentRecorder,
    result: oneshot::Receiver<Result<RunResult, Failure>>,
    thread: Option<JoinHandle<()>>,
}

impl RunThread {
    /// All runs share `stop`, which interrupts them. Fails if no thread can be started.
    pub(super) fn start(
        plan: RunPlan,
        scenario: Scenario,
        stop: watch::Sender<bool>,
    ) -> Result<Self, Failure> {
        let stopped = stop.subscribe();
        let (ended, result) = oneshot::channel();
        let recorder = CurrentRecorder::new(None);
        let shared = recorder.clone();
        let thread = std::thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn(move || {
                let running = async {
                    Box::pin(run(&plan, scenario, stopped, &shared))
                        .await
                        .map_err(|error| to_failure(&plan.target, error))
                };
                drop(ended.send(block_on(running)));
            })
            .map_err(|error| Failure::system("cannot start a thread", &error))?;
        Ok(Self {
            stop,
            recorder,
            result,
            thread: Some(thread),
        })
    }

    pub(super) fn has_ended(&self) -> bool {
        !self.result.is_empty()
    }

    fn interrupt(&self) {
        self.stop.send_replace(true);
    }

    /// Shows the progress in `bar` under `title` until the run ends. Calls `on_tick` with each update.
    /// Fails if the run cannot be set up or recorded.
    pub(super) async fn finish(
        mut self,
        title: &str,
        bar: &mut ProgressLine,
        signals: &mut TerminationSignals,
        mut on_tick: impl FnMut() -> Result<(), Failure>,
    ) -> Result<RunResult, Failure> {
        bar.reset(title.to_owned());
        let ended = loop {
            tokio::select! {
                ended = &mut self.result => break ended,
                () = signals.next() => self.interrupt(),
                () = ProgressLine::tick() => on_tick()?,
            }
            self.show_progress(bar);
        };
        self.show_progress(bar);
        let ran = ended.map_err(|_| {
            Failure::new(Exit::Bug, FailureCode::Bug, format!("{title} panicked"))
        })??;
        bar.print_above(&result_line(title, &ran.report));
        Ok(ran)
    }

    fn show_progress(&self, bar: &mut ProgressLine) {
        if let Some(recorder) = &*self.recorder.borrow() {
            bar.show(&recorder.progress_snapshot(), &recorder.take_new_steps());
        }
    }
}

impl Drop for RunThread {
    fn drop(&mut self) {
        if !self.result.is_terminated() {
            self.interrupt();
        }
        drop(self.thread.take().map(JoinHandle::join));
    }
}
