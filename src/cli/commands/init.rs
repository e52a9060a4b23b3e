//! `init`: writes a project file, optionally from a compose file or a server.properties.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use chronik_project::{
    ImportError, ImportedSetup, OVERRIDE_FILE, TEMPLATE, compose_options, default_compose_files,
};
use chronik_supervisor::{ForwarderDir, escape};
use serde::Serialize;

use crate::cli::context::runtime::block_on;
use crate::cli::output::environment::{self, PROJECT_FILE};
use crate::cli::output::outcome::{CommandResult, Exit, Failure, FailureCode, Outcome};
use crate::cli::output::render;

/// File modes, before the umask.
const SHARED: u32 = 0o666;
const PRIVATE: u32 = 0o600;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev init --from docker-compose.yml",
    after_long_help = "\
Exit codes:
  0  written, even if parts of FILE are not supported
  2  usage error, or FILE describes no Kafka broker
  5  chronik.toml or chronik.override.yml exists, or a file cannot be read or written

Example:
  chronik-dev init --from docker-compose.yml"
)]
pub(crate) struct Args {
    /// Take over the addresses, settings and topics of a compose file or a server.properties
    ///
    /// If you have several compose files, repeat the option in the order of `docker compose -f`.
    #[arg(long, value_name = "FILE")]
    from: Vec<PathBuf>,
}

#[derive(Default, Serialize)]
struct InitResult {
    file: &'static str,
    /// Null unless a compose file was imported.
    compose_override: Option<&'static str>,
    /// The command that starts the remaining services; null if there are none.
    compose_command: Option<String>,
    /// This and the following are lines for people to read.
    taken_over: Vec<String>,
    in_containers: Vec<String>,
    not_needed: Vec<String>,
    not_supported: Vec<String>,
}

/// Writes chronik.toml in the working directory, and for a compose file an override. Fails if one of them exists, or if
/// a file of `--from` is unusable; nothing is written then.
pub(crate) fn run(args: &Args) -> CommandResult {
    if args.from.is_empty() {
        write_new(PROJECT_FILE, TEMPLATE, SHARED)?;
        return Ok(InitResult {
            file: PROJECT_FILE,
            ..InitResult::default()
        }
        .outcome());
    }
    let mut paths = args.from.clone();
    paths.extend(default_override(&paths));
    let mut setup = block_on(import(&paths))?;
    write_files(&mut setup)?;
    if setup.has_forwarder
        && let Err(error) = ForwarderDir::new(Path::new(ForwarderDir::NAME)).install()
    {
        setup.warnings.insert(format!(
            "cannot write {}, which the override needs: {error}",
            ForwarderDir::NAME
        ));
    }
    paths.push(OVERRIDE_FILE.into());
    let result = InitResult {
        file: PROJECT_FILE,
        compose_override: setup.compose_override.as_ref().map(|_| OVERRIDE_FILE),
        compose_command: setup
            .has_forwarder
            .then(|| format!("docker compose {} up", compose_options(&paths))),
        taken_over: setup.summary_lines(),
        in_containers: setup.in_containers.lines(),
        not_needed: setup.not_needed.lines(),
        not_supported: setup.not_supported.lines(),
    };
    let warnings = setup.warnings.iter().map(|warning| escape(warning));
    Ok(result.outcome().with_warnings(warnings.collect()))
}

impl InitResult {
    fn outcome(&self) -> Outcome {
        let mut lines = Vec::new();
        for (heading, entries) in [
            ("taken over", &self.taken_over),
            ("still in containers", &self.in_containers),
            ("not needed", &self.not_needed),
            ("not supported", &self.not_supported),
        ] {
            if !entries.is_empty() {
                lines.push(format!("{heading}:"));
            }
            lines.extend(entries.iter().map(|entry| format!("  {}", escape(entry))));
        }
        lines.push(format!(
            "wrote {PROJECT_FILE}; `chronik-dev up -d` starts its cluster"
        ));
        lines.extend(
            self.compose_override
                .map(|file| match &self.compose_command {
                    Some(command) => {
                        let directory = ForwarderDir::NAME;
                        format!("wrote {file} and {directory}; then `{command}` starts the other containers")
                    }
                    None => format!("wrote {file}, which switches off all containers of the file"),
                }),
        );
        Outcome::new(render::to_json(self)).with_text(lines.join("\n"))
    }
}

/// The file that a plain `docker compose up` reads in addition to a file with a default name.
fn default_override(paths: &[PathBuf]) -> Option<PathBuf> {
    let [path] = paths else { return None };
    path.file_stem()
        .filter(|stem| *stem == "compose" || *stem == "docker-compose")?;
    default_compose_files(&path.with_file_name(""))
        .into_iter()
        .nth(1)
}

async fn import(paths: &[PathBuf]) -> Result<ImportedSetup, Failure> {
    let imported = chronik_project::import(paths, environment::variable).await;
    imported.map_err(|error| {
        if let ImportError::Unreadable { path, source } = &error {
            return Failure::system(format!("cannot read {}", path.display()), source);
        }
        let hint = match error {
            ImportError::Yaml { .. } => "correct that mistake in the YAML file",
            _ => "name a compose file or a server.properties",
        };
        let failure = Failure::usage(format!("cannot import {}", paths[0].display())).hint(hint);
        error
            .to_string()
            .lines()
            .map(escape)
            .fold(failure, Failure::fact)
    })
}

fn write_files(setup: &mut ImportedSetup) -> Result<(), Failure> {
    let has_passwords = setup.security.has_passwords();
    setup.warnings.extend(has_passwords.then(|| {
        format!("{PROJECT_FILE} has the passwords of the users; check them before you commit it")
    }));
    setup.warnings.extend(setup.security.lacks_users().then(|| {
        format!("a listener has SASL, but no password was found; add `users.NAME = \"PASSWORD\"` to [security] in {PROJECT_FILE}")
    }));
    write_new(
        PROJECT_FILE,
        &setup.to_toml(),
        if has_passwords { PRIVATE } else { SHARED },
    )?;
    match &setup.compose_override {
        Some(text) if fs::read_to_string(OVERRIDE_FILE).ok().as_ref() != Some(text) => {
            write_new(OVERRIDE_FILE, text, SHARED)
                .inspect_err(|_| drop(fs::remove_file(PROJECT_FILE)))
        }
        _ => Ok(()),
    }
}

fn write_new(name: &str, text: &str, mode: u32) -> Result<(), Failure> {
    let written = File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(name)
        .and_then(|mut file| {
            file.write_all(text.as_bytes())
                .inspect_err(|_| drop(fs::remove_file(name)))
        });
    written.map_err(|source| match source.kind() {
        ErrorKind::AlreadyExists => Failure::new(
            Exit::Precondition,
            FailureCode::Precondition,
            format!("{name} exists"),
        )
        .hint("edit it, or move it away first"),
        _ => Failure::system(format!("cannot write {name}"), &source),
    })
}
