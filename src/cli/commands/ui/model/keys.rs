//! Handles keys: changes the model, and returns what the module `shell` must do.

use chronik_model::NodeId;
use chronik_scenarios::catalog;
use chronik_supervisor::{NodeAction, NodeState};
use crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

use super::{CommandStatus, LastCommand, Message, Mode, Model, Ownership, TestLoad};
use crate::cli::commands::ui::command::DashboardCommand;

/// Number of partitions by which Page Up and Page Down scroll.
const PAGE: usize = 5;

/// An action that the module `shell` must carry out after a key was pressed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Effect {
    Run(DashboardCommand),
    StopScenario,
    StartLoad,
    StopLoad,
    Leave(QuitChoice),
}

/// What happens to the cluster when the user quits a dashboard that started it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QuitChoice {
    Stop,
    Detach,
}

impl Model {
    /// Updates the model for a key press. Returns the action for the caller to perform; `None` if there is none.
    pub(crate) fn press(&mut self, key: KeyEvent) -> Option<Effect> {
        let control = key.modifiers.contains(KeyModifiers::CONTROL);
        let is_interrupt = control && key.code == KeyCode::Char('c');
        let modified = control || key.modifiers.contains(KeyModifiers::ALT);
        if key.kind == KeyEventKind::Release || (modified && !is_interrupt) {
            return None;
        }
        self.changed = true;
        match self.mode {
            Mode::Quitting if is_interrupt => Some(Effect::Leave(QuitChoice::Stop)),
            _ if is_interrupt => self.quit(),
            Mode::Normal => self.press_normal(key.code),
            Mode::Filtering { .. } => {
                self.press_filtering(key.code);
                None
            }
            Mode::Choosing { at } => self.press_choosing(key.code, at),
            Mode::Help => {
                self.mode = Mode::Normal;
                None
            }
            Mode::Quitting => self.press_quitting(key.code),
        }
    }

    fn press_normal(&mut self, key: KeyCode) -> Option<Effect> {
        let nodes = self.nodes();
        match key {
            KeyCode::Up => self.selected = self.selected.saturating_sub(1),
            KeyCode::Down => {
                self.selected = (self.selected + 1).min(nodes.len().saturating_sub(1));
            }
            KeyCode::PageUp => self.scroll = self.scroll.saturating_sub(PAGE),
            KeyCode::PageDown => {
                self.scroll = (self.scroll + PAGE).min(self.rows.len().saturating_sub(1));
            }
            KeyCode::Char('l') => self.log.next_node(&nodes),
            KeyCode::Char('/') => {
                let before = self.log.filter().text().to_owned();
                self.mode = Mode::Filtering { before };
            }
            KeyCode::Char('?') => self.mode = Mode::Help,
            KeyCode::Char('h') => return self.run(DashboardCommand::Heal),
            KeyCode::Char('x') => return self.scenarios(),
            KeyCode::Char('w') => return self.toggle_load(),
            KeyCode::Char('q') => return self.quit(),
            KeyCode::Char(key) => {
                let number = key.to_digit(10).map(|number| NodeId(number.into()));
                let place = nodes.iter().position(|node| Some(*node) == number);
                self.selected = place.unwrap_or(self.selected);
                let command = self.node_command(key)?;
                return self.run(command);
            }
            _ => {}
        }
        None
    }

    fn press_filtering(&mut self, key: KeyCode) {
        let mut text = self.log.filter().text().to_owned();
        match key {
            KeyCode::Enter => self.mode = Mode::Normal,
            KeyCode::Esc => {
                if let Mode::Filtering { before } = std::mem::replace(&mut self.mode, Mode::Normal)
                {
                    text = before;
                }
            }
            KeyCode::Backspace => drop(text.pop()),
            KeyCode::Char(letter) if !letter.is_control() => text.push(letter),
            _ => {}
        }
        self.log.set_filter(&text);
    }

    fn press_choosing(&mut self, key: KeyCode, at: usize) -> Option<Effect> {
        self.mode = match key {
            KeyCode::Up => Mode::Choosing {
                at: at.saturating_sub(1),
            },
            KeyCode::Down => Mode::Choosing {
                at: (at + 1).min(catalog::for_existing_cluster().len() - 1),
            },
            KeyCode::Enter | KeyCode::Esc | KeyCode::Char('q' | 'x') => Mode::Normal,
            _ => return None,
        };
        if key != KeyCode::Enter {
            return None;
        }
        self.run(DashboardCommand::Run(catalog::for_existing_cluster()[at]))
    }

    fn press_quitting(&mut self, key: KeyCode) -> Option<Effect> {
        match key {
            KeyCode::Enter | KeyCode::Char('y' | 's') => Some(Effect::Leave(QuitChoice::Stop)),
            KeyCode::Char('d') => Some(Effect::Leave(QuitChoice::Detach)),
            KeyCode::Esc | KeyCode::Char('n' | 'q') => {
                self.mode = Mode::Normal;
                None
            }
            _ => None,
        }
    }

    /// The dashboard command that pressing `key` runs on the selected node. For example, `p` pauses a running node and
    /// resumes a paused one. `None` if no node is selected, or the key has no command for it.
    pub(crate) fn node_command(&self, key: char) -> Option<DashboardCommand> {
        let node = self.selected_node()?;
        let action = match key {
            'k' => NodeAction::Kill,
            's' => NodeAction::Stop,
            'p' if node.state == NodeState::Paused => NodeAction::Resume,
            'p' => NodeAction::Pause,
            'r' if node.pid.is_none() => NodeAction::Start,
            'r' => NodeAction::Restart,
            'i' if self.nodes().len() > 1 => return Some(DashboardCommand::Isolate(node.id)),
            _ => return None,
        };
        Some(DashboardCommand::Act(action, node.id))
    }

    fn run(&mut self, command: DashboardCommand) -> Option<Effect> {
        self.status()?;
        self.last_command = Some(LastCommand {
            command: command.command_line(&self.cluster),
            status: CommandStatus::Running,
        });
        Some(Effect::Run(command))
    }

    fn scenarios(&mut self) -> Option<Effect> {
        if self.scenario.is_some() {
            return Some(Effect::StopScenario);
        }
        if self.status().is_some() {
            self.mode = Mode::Choosing { at: 0 };
        }
        None
    }

    fn toggle_load(&mut self) -> Option<Effect> {
        if self.load == TestLoad::On {
            return Some(Effect::StopLoad);
        }
        self.status()?;
        self.apply(Message::Load(TestLoad::On));
        Some(Effect::StartLoad)
    }

    fn quit(&mut self) -> Option<Effect> {
        if self.ownership == Ownership::Theirs {
            return Some(Effect::Leave(QuitChoice::Detach));
        }
        self.mode = Mode::Quitting;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{cluster, press, press_char};
    use super::*;

    fn model(ownership: Ownership) -> Model {
        let mut model = Model::new(String::from("dev"), ownership);
        model.apply(Message::Status(Box::new(cluster())));
        model
    }

    fn command(effect: Option<Effect>) -> DashboardCommand {
        match effect {
            Some(Effect::Run(command)) => command,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_kill_and_isolate_shortcuts_act_on_the_selected_node() {
        let mut model = model(Ownership::Theirs);
        press(&mut model, KeyCode::Down);
        let kill = command(press_char(&mut model, 'k'));
        assert_eq!(kill, DashboardCommand::Act(NodeAction::Kill, NodeId(2)));
        let last = model.last_command.clone().unwrap();
        assert_eq!(last.command, "chronik-dev kill 2");
        assert_eq!(last.status, CommandStatus::Running);
        press_char(&mut model, '3');
        press_char(&mut model, '9');
        press_char(&mut model, '0');
        let isolate = command(press_char(&mut model, 'i'));
        assert_eq!(isolate.cli_arguments(), "net partition 3");
    }

    #[test]
    fn the_pause_key_resumes_a_paused_node_and_the_restart_key_starts_an_exited_one() {
        let mut model = model(Ownership::Theirs);
        let mut status = cluster();
        let words = |model: &Model, key| model.node_command(key).unwrap().cli_arguments();
        assert_eq!(words(&model, 'p'), "pause 1");
        assert_eq!(words(&model, 'r'), "restart 1");
        status.nodes[0].state = NodeState::Paused;
        model.apply(Message::Status(Box::new(status.clone())));
        assert_eq!(words(&model, 'p'), "resume 1");
        status.nodes[0].pid = None;
        status.nodes[0].state = NodeState::Exited;
        model.apply(Message::Status(Box::new(status)));
        assert_eq!(words(&model, 'r'), "start 1");
    }

    #[test]
    fn the_arrow_keys_stop_at_the_first_and_last_node() {
        let mut model = model(Ownership::Theirs);
        press(&mut model, KeyCode::Up);
        assert_eq!(model.selected, 0);
        for _ in 0..9 {
            press(&mut model, KeyCode::Down);
        }
        assert_eq!(model.selected, 2);
    }

    #[test]
    fn the_dashboard_ignores_command_keys_while_it_is_not_connected_to_a_cluster() {
        let mut model = Model::new(String::from("dev"), Ownership::Theirs);
        for key in ['k', 'h', 'x', 'w'] {
            assert_eq!(press_char(&mut model, key), None);
        }
        assert_eq!(model.mode, Mode::Normal);
    }

    #[test]
    fn enter_applies_an_edit_of_the_log_filter_and_escape_discards_it() {
        let mut model = model(Ownership::Theirs);
        for key in "/abk".chars() {
            assert_eq!(press_char(&mut model, key), None, "no node is killed");
        }
        press(&mut model, KeyCode::Backspace);
        press(&mut model, KeyCode::Enter);
        assert_eq!(model.log.filter().text(), "ab");
        press_char(&mut model, '/');
        press_char(&mut model, 'z');
        press(&mut model, KeyCode::Esc);
        assert_eq!(model.log.filter().text(), "ab");
        assert_eq!(model.mode, Mode::Normal);
    }

    #[test]
    fn the_x_key_opens_the_scenario_menu_or_stops_the_running_scenario() {
        let mut model = model(Ownership::Theirs);
        press_char(&mut model, 'x');
        assert_eq!(press_char(&mut model, 'k'), None);
        press(&mut model, KeyCode::Down);
        let chosen = command(press(&mut model, KeyCode::Enter));
        assert_eq!(
            chosen,
            DashboardCommand::Run(catalog::for_existing_cluster()[1])
        );
        model.apply(Message::Scenario(Some(String::from("it runs"))));
        assert_eq!(press_char(&mut model, 'x'), Some(Effect::StopScenario));
    }

    #[test]
    fn quitting_prompts_only_if_the_dashboard_started_the_cluster() {
        let leave = |leave| Some(Effect::Leave(leave));
        let mut theirs = model(Ownership::Theirs);
        assert_eq!(press_char(&mut theirs, 'q'), leave(QuitChoice::Detach));
        let mut ours = model(Ownership::Ours);
        assert_eq!(press_char(&mut ours, 'q'), None);
        assert_eq!(ours.mode, Mode::Quitting);
        assert_eq!(press_char(&mut ours, 'k'), None);
        assert_eq!(press(&mut ours, KeyCode::Enter), leave(QuitChoice::Stop));
    }

    #[test]
    fn the_dashboard_ignores_key_releases_and_shortcuts_pressed_with_ctrl_or_alt() {
        let mut model = model(Ownership::Theirs);
        let key = |modifiers| KeyEvent::new(KeyCode::Char('k'), modifiers);
        assert_eq!(model.press(key(KeyModifiers::CONTROL)), None);
        assert_eq!(model.press(key(KeyModifiers::ALT)), None);
        let mut released = key(KeyModifiers::NONE);
        released.kind = KeyEventKind::Release;
        assert_eq!(model.press(released), None);
    }

    #[test]
    fn pressing_ctrl_c_twice_in_the_dashboard_stops_the_cluster() {
        let control_c = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        for mode in [Mode::Normal, Mode::Help, Mode::Choosing { at: 0 }] {
            let mut model = model(Ownership::Ours);
            model.mode = mode;
            assert_eq!(model.press(control_c), None);
            assert_eq!(model.mode, Mode::Quitting);
            let stop = Some(Effect::Leave(QuitChoice::Stop));
            assert_eq!(model.press(control_c), stop);
        }
    }

    #[test]
    fn any_key_closes_the_help() {
        let mut model = model(Ownership::Theirs);
        press_char(&mut model, '?');
        assert_eq!(model.mode, Mode::Help);
        assert_eq!(press_char(&mut model, 'k'), None);
        assert_eq!(model.mode, Mode::Normal);
    }
}
