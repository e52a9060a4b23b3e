//! The terminal, the tasks and the channel between them: the part of the dashboard that is not
//! pure.
//!
//! ```text
//!  control socket ─ status_feed ─┐
//!  nodes' HTTP ──── sampler ─────┤
//!  coordinators ─── groups ──────┤
//!  log files ────── tail ────────┼─▶ one bounded channel ─▶ model ─▶ screen, after a change
//!  commands ─────── commands ────┤                            ▲
//!  load ─────────── load ────────┘          keys, signals ────┘
//! ```
//! All tasks belong to one set and end with the dashboard. A panic in a task ends the dashboard.

mod commands;
mod groups;
mod load;
mod sampler;
mod status_feed;
mod tail;
mod usage;

use chronik_scenarios::runner::Scenario;
use chronik_supervisor::{
    ClusterEvent, ClusterName, ClusterStatus, ControlError, SupervisorProcess, TerminationSignals,
};
use crossterm::event::{Event, EventStream};
use futures::StreamExt;
use ratatui::DefaultTerminal;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinError, JoinSet, LocalSet};

use super::command::DashboardCommand;
use super::model::{
    CommandStatus, Effect, LastCommand, Message, Model, Ownership, QuitChoice, TestLoad,
};
use super::view::{self, Theme};
use crate::cli::output::outcome::{Failure, termination_signals};
use crate::cli::output::render::clock::time_of_day;

/// Capacity of the channel. Tasks wait while it is full.
const MESSAGES: usize = 256;

#[derive(Debug)]
pub(super) enum ExitReason {
    /// The user quit. If the dashboard started the cluster, the caller must stop or detach it.
    Quit(QuitChoice, Option<Box<OwnedCluster>>),
    /// The cluster failed, or `down` stopped it.
    ClusterEnded(Option<Box<ControlError>>),
}

/// A cluster that was started for the dashboard.
#[derive(Debug)]
pub(super) struct OwnedCluster {
    pub launched: SupervisorProcess,
    /// The last status; `None` if the cluster has never been ready.
    pub ready: Option<Box<ClusterStatus>>,
}

/// Shows the dashboard until the user quits or the cluster ends. `owned_supervisor` is the cluster's supervisor, if the
/// cluster was started for this dashboard. Fails if the terminal cannot be used or the signal handlers cannot be set
/// up.
pub(super) async fn run(
    name: ClusterName,
    theme: Theme,
    owned_supervisor: Option<SupervisorProcess>,
) -> Result<ExitReason, Failure> {
    let signals = termination_signals()?;
    let reason = match ratatui::try_init() {
        Ok(terminal) => {
            let shell = Shell::new(name, owned_supervisor);
            // Scenarios must stay on one thread, so `start_scenario` uses `spawn_local`, which
            // works only in a `LocalSet`.
            let shown = shell.run(terminal, theme, signals);
            LocalSet::new().run_until(shown).await
        }
        Err(source) => Err(Failure::system("cannot use the terminal", &source)),
    };
    // An error is ignored, because the terminal may already be closed.
    drop(ratatui::try_restore());
    reason
}

struct Shell {
    name: ClusterName,
    launched: Option<SupervisorProcess>,
    model: Model,
    tasks: JoinSet<()>,
    outbox: mpsc::Sender<Message>,
    inbox: mpsc::Receiver<Message>,
    /// The last status, for the tasks that query the nodes.
    status: watch::Sender<Option<Box<ClusterStatus>>>,
    scenario: Option<watch::Sender<bool>>,
    load: Option<AbortHandle>,
    /// The user's choice on quitting. It is carried out after the running scenario has cleaned up.
    /// `None` until the user quits.
    leaving: Option<QuitChoice>,
    /// The last status; `None` if the cluster has never been ready.
    ready: Option<Box<ClusterStatus>>,
    error: Option<Box<ControlError>>,
}

impl Shell {
    fn new(name: ClusterName, launched: Option<SupervisorProcess>) -> Self {
        let (outbox, inbox) = mpsc::channel(MESSAGES);
        let (status, seen) = watch::channel(None);
        let ownership = match launched {
            Some(_) => Ownership::Ours,
            None => Ownership::Theirs,
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(status_feed::run(name.clone(), ownership, outbox.clone()));
        tasks.spawn(sampler::run(seen.clone(), outbox.clone()));
        tasks.spawn(groups::run(name.clone(), outbox.clone()));
        tasks.spawn(tail::run(seen, outbox.clone()));
        Self {
            model: Model::new(name.to_string(), ownership),
            name,
            launched,
            tasks,
            outbox,
            inbox,
            status,
            scenario: None,
            load: None,
            leaving: None,
            ready: None,
            error: None,
        }
    }

    async fn run(
        mut self,
        mut terminal: DefaultTerminal,
        theme: Theme,
        mut signals: TerminationSignals,
    ) -> Result<ExitReason, Failure> {
        let mut terminal_events = EventStream::new();
        loop {
            if self.model.take_changed() {
                let drawn = terminal.draw(|frame| view::draw(&self.model, theme, frame));
                drawn.map_err(|source| Failure::system("cannot draw", &source))?;
            }
            let leave = tokio::select! {
                biased;
                () = signals.next() => Some(self.leave_at_signal()),
                event = terminal_events.next() => match event {
                    Some(Ok(event)) => self.on_terminal_event(&event),
                    Some(Err(source)) => return Err(Failure::system("cannot read keys", &source)),
                    None => Some(self.leave_at_signal()),
                },
                event = next_event(&mut self.launched) => match event {
                    Some(event) => self.on_cluster_event(event),
                    None => return Ok(ExitReason::ClusterEnded(self.error.take())),
                },
                Some(message) = self.inbox.recv() => self.on_messages(message),
                Some(ended) = self.tasks.join_next() => resume_panic(ended),
            };
            if let Some(leave) = leave {
                let ready = self.ready.take();
                let owned = self
                    .launched
                    .take()
                    .map(|launched| Box::new(OwnedCluster { launched, ready }));
                return Ok(ExitReason::Quit(leave, owned));
            }
        }
    }

    /// Applies a message and all that are queued behind it, so that one redraw shows them all.
    fn on_messages(&mut self, message: Message) -> Option<QuitChoice> {
        let mut next = Some(message);
        while let Some(message) = next {
            match &message {
                Message::Status(status) => {
                    self.status.send_replace(Some(status.clone()));
                    self.note_ready(status);
                }
                Message::Lost(_) => drop(self.status.send_replace(None)),
                Message::Scenario(None) => self.scenario = None,
                _ => {}
            }
            self.model.apply(message);
            next = self.inbox.try_recv().ok();
        }
        self.leaving.filter(|_| self.scenario.is_none())
    }

    /// Handles an event of the cluster that this dashboard started.
    fn on_cluster_event(&mut self, event: ClusterEvent) -> Option<QuitChoice> {
        match &event {
            ClusterEvent::Failed { trouble } => self.error = Some(Box::new(trouble.clone())),
            ClusterEvent::Ready { status } => self.note_ready(status),
            _ => {}
        }
        let at = time_of_day();
        let event = Box::new(event);
        self.model.apply(Message::Event { at, event });
        None
    }

    fn note_ready(&mut self, status: &ClusterStatus) {
        if status.took_ms.is_some() {
            self.ready = Some(Box::new(status.clone()));
        }
    }

    fn on_terminal_event(&mut self, event: &Event) -> Option<QuitChoice> {
        match event {
            Event::Key(key) => {
                let effect = self.model.press(*key)?;
                self.apply(effect)
            }
            Event::Resize(..) => {
                self.model.force_redraw();
                None
            }
            _ => None,
        }
    }

    fn apply(&mut self, effect: Effect) -> Option<QuitChoice> {
        match effect {
            Effect::Run(DashboardCommand::Run(scenario)) => self.start_scenario(scenario),
            Effect::Run(command) => {
                let running = commands::run(self.name.clone(), command, self.outbox.clone());
                self.tasks.spawn(running);
            }
            Effect::StopScenario => self.stop_scenario(),
            Effect::StartLoad => self.start_load(),
            Effect::StopLoad => self.stop_load(),
            Effect::Leave(leave) => return self.leave(leave),
        }
        None
    }

    fn start_scenario(&mut self, scenario: Scenario) {
        let (stop, stopped) = watch::channel(false);
        self.scenario = Some(stop);
        let starting = format!("{}: starting", scenario.name);
        self.model.apply(Message::Scenario(Some(starting)));
        let name = self.name.clone();
        let outbox = self.outbox.clone();
        let running = commands::run_scenario(name, scenario, stopped, outbox);
        self.tasks.spawn_local(running);
    }

    fn stop_scenario(&mut self) {
        if let Some(stop) = &self.scenario {
            stop.send_replace(true);
        }
    }

    fn start_load(&mut self) {
        let load = load::run(self.name.clone(), self.outbox.clone());
        self.load = Some(self.tasks.spawn(load));
    }

    fn stop_load(&mut self) {
        if let Some(load) = self.load.take() {
            load.abort();
        }
        self.model.apply(Message::Load(TestLoad::Off));
    }

    /// Quits after a running scenario has healed its faults, or at once if the user quits twice.
    fn leave(&mut self, leave: QuitChoice) -> Option<QuitChoice> {
        if self.scenario.is_none() || self.leaving.is_some() {
            return Some(leave);
        }
        self.leaving = Some(leave);
        self.stop_scenario();
        let reason = "the scenario cleans up first; quit again to leave at once";
        self.model.last_command = Some(LastCommand {
            command: String::from("quit"),
            status: CommandStatus::Failed(String::from(reason)),
        });
        None
    }

    fn leave_at_signal(&self) -> QuitChoice {
        match self.model.ownership {
            Ownership::Ours => QuitChoice::Stop,
            Ownership::Theirs => QuitChoice::Detach,
        }
    }
}

/// The next event of the cluster that this dashboard started. Never returns if it started none.
async fn next_event(launched: &mut Option<SupervisorProcess>) -> Option<ClusterEvent> {
    match launched {
        Some(launched) => launched.next().await,
        None => std::future::pending().await,
    }
}

/// Resumes the panic of a task, which ends the dashboard. The panic hook of `ratatui::try_init` has
/// already restored the terminal.
fn resume_panic(ended: Result<(), JoinError>) -> Option<QuitChoice> {
    if let Err(error) = ended
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
    None
}
