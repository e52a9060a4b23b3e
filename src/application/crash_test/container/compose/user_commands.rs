//! Finds what the user's own commands name of the compose project.
//!
//! The feed command, the command of `--reset` and the commands of rules run on this machine. One that dials a published
//! port, or names a container, would reach the user's running stack instead of the private copy.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

use super::{items, services};

/// A larger file is a program or data, not a script.
const MAX_SCRIPT_BYTES: u64 = 256 << 10;
/// Without an address, these programs dial the usual port of their store, which the user's own stack may publish.
const STORE_CLIENTS: [&str; 6] = ["psql", "mysql", "mariadb", "redis-cli", "mongosh", "mongo"];

/// The shell commands that the test runs for the user.
#[derive(Debug, Default)]
pub struct UserCommands {
    /// The user's commands and the scripts that they name, split at the shell's operators.
    commands: Vec<String>,
    has_feed: bool,
}

impl UserCommands {
    /// Also reads the scripts that the commands name. Blocks.
    pub fn read(feed: Option<String>, mut others: Vec<String>) -> Self {
        let has_feed = feed.is_some();
        others.extend(feed);
        let scripts: Vec<_> = others
            .iter()
            .flat_map(|command| command.split_whitespace())
            .filter_map(read_script)
            .collect();
        let text = [others, scripts].concat().join("\n").replace("\\\n", " ");
        Self {
            commands: text
                .lines()
                .flat_map(split_commands)
                .map(str::to_owned)
                .collect(),
            has_feed,
        }
    }

    /// Whether the commands use Compose or a variable with a URL, both of which lead to the private copy, and no command
    /// starts the client of a store in another way.
    pub fn reach_private_copy(&self) -> bool {
        let is_private =
            |command: &&String| command.contains("compose exec") || command.contains("_URL");
        let (private, others): (Vec<_>, Vec<_>) = self.commands.iter().partition(is_private);
        let mut words = others.iter().flat_map(|command| command.split_whitespace());
        !private.is_empty() && !words.any(is_store_client)
    }

    /// Whether a command chooses a compose project, instead of the private one that the test's variables name.
    pub(super) fn select_another_project(&self) -> bool {
        self.commands.iter().any(|command| {
            let words = command.split_whitespace();
            let mut options = words
                .skip_while(|word| !["compose", "docker-compose"].contains(word))
                .take_while(|word| !["exec", "run"].contains(word));
            command.contains("COMPOSE_PROJECT_NAME=")
                || options.any(|word| word.starts_with("-p") || word.starts_with("--project-name"))
        })
    }

    pub(in crate::crash_test::container) fn has_feed(&self) -> bool {
        self.has_feed
    }

    /// The published ports that the private copy must keep: those that a command names, and those of the tested service
    /// if a feed command may dial it.
    pub(super) fn dialed_ports(&self, original: &Value, tested: &str) -> BTreeSet<u16> {
        // A command that Compose runs in a container dials the ports of that container.
        let on_this_machine = self
            .commands
            .iter()
            .filter(|command| !command.contains("compose exec"));
        let numbers: BTreeSet<u16> = on_this_machine
            .flat_map(|command| command.split(|letter: char| !letter.is_ascii_digit()))
            .flat_map(str::parse)
            .collect();
        let mut ports = BTreeSet::new();
        for (name, service) in services(original) {
            let may_be_fed = self.has_feed && name == tested;
            let published = items(&service["ports"]).filter_map(published_port);
            ports.extend(published.filter(|port| may_be_fed || numbers.contains(port)));
        }
        ports
    }

    /// A service of the user's stack whose container a command names in `docker exec`, with the name of that container.
    pub(super) fn named_container<'a>(&self, original: &'a Value) -> Option<(&'a str, String)> {
        let words: BTreeSet<&str> = self
            .commands
            .iter()
            .filter(|command| command.contains("docker exec"))
            .flat_map(|command| command.split_whitespace())
            .collect();
        let project = original["name"].as_str().unwrap_or_default();
        services(original).find_map(|(name, service)| {
            let container = service["container_name"]
                .as_str()
                .map_or_else(|| format!("{project}-{name}-1"), str::to_owned);
            words
                .contains(&*container)
                .then_some((name.as_str(), container))
        })
    }
}

/// The name may follow a path, a quote or `$(`.
fn is_store_client(word: &str) -> bool {
    let paths = word.split(['(', '\'', '"', '`']);
    paths
        .filter_map(|path| path.rsplit('/').next())
        .any(|name| STORE_CLIENTS.contains(&name))
}

/// Splits a line at the shell's operators, such as `&&` and `|`, except within quotes.
fn split_commands(line: &str) -> impl Iterator<Item = &str> {
    let mut open_quote = None;
    line.split(move |letter| {
        match (open_quote, letter) {
            (None, '"' | '\'') => open_quote = Some(letter),
            (Some(quote), _) if quote == letter => open_quote = None,
            _ => {}
        }
        open_quote.is_none() && ";&|".contains(letter)
    })
}

fn read_script(word: &str) -> Option<String> {
    let file = fs::metadata(word).ok()?;
    let is_small_file = file.is_file() && file.len() <= MAX_SCRIPT_BYTES;
    is_small_file.then(|| fs::read_to_string(word).ok())?
}

/// The port of this machine in an entry of `ports`. Compose prints it as a string, and has split ranges.
pub(super) fn published_port(entry: &Value) -> Option<u16> {
    entry["published"].as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stack() -> Value {
        json!({"name": "shop", "services": {
            "app": {"ports": [{"published": "8080"}]},
            "db": {"ports": [{"published": "5432"}]},
        }})
    }

    fn ports_of_feed(command: &str) -> Vec<u16> {
        let commands = UserCommands::read(Some(command.into()), Vec::new());
        Vec::from_iter(commands.dialed_ports(&stack(), "app"))
    }

    #[test]
    fn a_port_in_a_command_or_in_its_script_is_kept() {
        let script = tempfile::NamedTempFile::new().unwrap();
        fs::write(&script, "psql -h localhost -p 5432").unwrap();
        let with_script = format!("sh {}", script.path().display());
        assert_eq!(ports_of_feed(&with_script), [5432, 8080]);
        assert_eq!(ports_of_feed("psql $DATABASE_URL"), [8080]);
        assert_eq!(ports_of_feed("docker compose exec db psql -p 5432"), [8080]);
    }

    #[test]
    fn only_the_command_that_compose_runs_dials_the_ports_of_a_container() {
        let on_this_machine = "docker compose exec cache true && psql -p 5432";
        assert_eq!(ports_of_feed(on_this_machine), [5432, 8080]);
        let in_container = "docker compose exec db sh -c 'true && psql -p 5432'";
        assert_eq!(ports_of_feed(in_container), [8080]);
    }

    #[test]
    fn one_command_for_the_private_copy_does_not_excuse_the_next() {
        let after_private = |command: &str| {
            UserCommands::read(
                None,
                vec![format!("docker compose exec db psql -p 5432 && {command}")],
            )
        };
        let harmless = after_private("rm -f ids");
        assert!(harmless.reach_private_copy() && !harmless.select_another_project());
        assert!(!after_private("/usr/bin/redis-cli flushall").reach_private_copy());
        assert!(after_private("docker compose exec db \\\n psql").reach_private_copy());
        assert!(after_private("docker compose -p shop exec db psql").select_another_project());
    }

    #[test]
    fn a_container_of_the_running_stack_is_found_by_its_name() {
        let named = |command: &str| {
            let commands = UserCommands::read(None, vec![command.into()]);
            commands.named_container(&stack()).map(|(_, name)| name)
        };
        assert_eq!(
            named("docker exec shop-db-1 psql"),
            Some("shop-db-1".into())
        );
        assert_eq!(named("docker compose exec db psql"), None);
    }
}
