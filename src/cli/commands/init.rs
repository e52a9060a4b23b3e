//! `init`: writes a project file, optionally from a compose file or a server.properties.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use chronik_project::{ImportedSetup, TEMPLATE};
use chronik_supervisor::escape;
use serde_json::json;

use crate::cli::output::environment::{self, PROJECT_FILE};
use crate::cli::output::outcome::{CommandResult, Exit, Failure, Outcome};

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  chronik-dev init --from docker-compose.yml",
    after_long_help = "\
Exit codes:
  0  written, even if parts of FILE are not supported
  2  usage error, or FILE describes no Kafka broker
  5  chronik.toml exists, or a file cannot be read or written

Example:
  chronik-dev init --from docker-compose.yml"
)]
pub struct Args {
    /// Take over the nodes, ports, settings and topics of a compose file or a server.properties
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
}

/// Writes chronik.toml in the working directory. Fails if it exists, or if the file of `--from` is unusable.
pub fn run(args: &Args) -> CommandResult {
    let imported = args.from.as_deref().map(import).transpose()?;
    let has_passwords = imported
        .as_ref()
        .is_some_and(|setup| !setup.security.users.is_empty());
    let text = imported
        .as_ref()
        .map_or_else(|| TEMPLATE.to_owned(), ImportedSetup::to_toml);
    write_new(&text, if has_passwords { 0o600 } else { 0o666 })?;
    let mut setup = imported.unwrap_or_default();
    setup.warnings.extend(has_passwords.then(|| {
        format!("{PROJECT_FILE} has the passwords of the users; check them before you commit it")
    }));
    let mut data = json!({ "file": PROJECT_FILE });
    let mut lines = Vec::new();
    for (key, entries) in [
        ("taken_over", setup.summary_lines()),
        ("not_needed", setup.not_needed.lines()),
        ("not_supported", setup.not_supported.lines()),
    ] {
        if !entries.is_empty() {
            lines.push(format!("{}:", key.replace('_', " ")));
        }
        lines.extend(entries.iter().map(|entry| format!("  {}", escape(entry))));
        data[key] = entries.into();
    }
    lines.push(format!(
        "wrote {PROJECT_FILE}; `chronik-dev up` starts its cluster"
    ));
    Ok(Outcome::new(data)
        .with_text(lines.join("\n"))
        .with_warnings(
            setup
                .warnings
                .iter()
                .map(|warning| escape(warning))
                .collect(),
        ))
}

fn import(path: &Path) -> Result<ImportedSetup, Failure> {
    let content = fs::read(path)
        .map_err(|source| Failure::system(format!("cannot read {}", path.display()), &source))?;
    chronik_project::import(path, &content, environment::variable).map_err(|error| {
        let failure = Failure::usage(format!("cannot import {}", path.display()))
            .hint("name a compose file or a server.properties");
        error
            .to_string()
            .lines()
            .map(escape)
            .fold(failure, Failure::fact)
    })
}

fn write_new(text: &str, mode: u32) -> Result<(), Failure> {
    let written = File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(PROJECT_FILE)
        .and_then(|mut file| {
            file.write_all(text.as_bytes())
                .inspect_err(|_| drop(fs::remove_file(PROJECT_FILE)))
        });
    written.map_err(|source| match source.kind() {
        ErrorKind::AlreadyExists => Failure::new(
            Exit::Precondition,
            "PRECONDITION",
            format!("{PROJECT_FILE} exists"),
        )
        .hint("edit it, or move it away first"),
        _ => Failure::system(format!("cannot write {PROJECT_FILE}"), &source),
    })
}
