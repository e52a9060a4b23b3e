//! The progress of a scenario: one live line on a terminal, otherwise one line for each step.

use std::time::Duration;

use chronik_scenarios::workload::ProgressSnapshot;
use indicatif::ProgressBar;

use crate::cli::output::printer::Printer;
use crate::cli::output::render::progress::spinner;

/// Interval at which the live line is redrawn and the scenario's current step is read.
const FRAME: Duration = Duration::from_millis(50);
/// Period over which the ack rate is computed.
const RATE_OVER: Duration = Duration::from_millis(500);

pub(super) struct ProgressLine {
    printer: Printer,
    live: Option<ProgressBar>,
    title: String,
    step: String,
    counted: (Duration, u64),
    rate: f64,
}

impl ProgressLine {
    /// Creates the status line that shows a running scenario's current step and ack rate.
    pub(super) fn new(printer: &Printer) -> Self {
        Self {
            printer: printer.clone(),
            live: printer.draws_progress().then(spinner),
            title: String::new(),
            step: String::new(),
            counted: (Duration::ZERO, 0),
            rate: 0.0,
        }
    }

    /// Resets the progress line for a new scenario run, and sets its title.
    pub(super) fn reset(&mut self, title: String) {
        self.title = title;
        self.step.clear();
        self.counted = (Duration::ZERO, 0);
        self.rate = 0.0;
    }

    /// Waits until the next [`show`](Self::show) is due.
    pub(super) async fn tick() {
        tokio::time::sleep(FRAME).await;
    }

    /// Redraws the progress line with the scenario's current step, elapsed time and ack rate. If live updates are off,
    /// as when the output is not a terminal, prints each of the `new_steps` as plain text instead.
    pub(super) fn show(&mut self, snapshot: &ProgressSnapshot, new_steps: &[ProgressSnapshot]) {
        self.count(snapshot);
        let Some(live) = &self.live else {
            return new_steps.iter().for_each(|step| self.say_step(step));
        };
        let elapsed = snapshot.elapsed.as_secs_f64();
        live.set_message(format!(
            "{}  {}  {elapsed:.1}s  {:.0} acks/s",
            self.printer.stderr.cyan(&self.title),
            snapshot.step,
            self.rate,
        ));
        live.tick();
    }

    fn count(&mut self, snapshot: &ProgressSnapshot) {
        let (at, acked) = self.counted;
        let over = snapshot.elapsed.saturating_sub(at);
        if over >= RATE_OVER {
            self.rate = snapshot.acked.saturating_sub(acked) as f64 / over.as_secs_f64();
            self.counted = (snapshot.elapsed, snapshot.acked);
        }
    }

    fn say_step(&mut self, snapshot: &ProgressSnapshot) {
        if snapshot.step == self.step {
            return;
        }
        self.step.clone_from(&snapshot.step);
        let line = format!(
            "{}: {} (+{:.2}s, {} acked)",
            self.title,
            snapshot.step,
            snapshot.elapsed.as_secs_f64(),
            snapshot.acked
        );
        self.printer.print_progress(self.printer.event_line(&line));
    }

    /// Prints a permanent line of text above the progress indicator.
    pub(super) fn print_above(&self, text: &str) {
        match &self.live {
            Some(live) => live.suspend(|| self.printer.print_progress(text)),
            None => self.printer.print_progress(text),
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if let Some(live) = &self.live {
            live.finish_and_clear();
        }
    }
}
