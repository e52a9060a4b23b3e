//! The options that choose an engine, and the search for its installation.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use chronik_model::Engine;
use chronik_model::engine::{BUILT_IN, EngineSource, ExternalEngine, HomeLookup, ProgramLookup};
use chronik_supervisor::{escape, installation};
use nix::unistd::{AccessFlags, access};

use super::cluster::user_dirs;
use crate::cli::output::environment;
use crate::cli::output::outcome::{Exit, Failure, FailureCode};
use crate::cli::output::printer::Printer;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct EngineArgs {
    /// The broker that the nodes run: chronik (built in), kafka (Apache Kafka), chronik-server, or the path of an engine file
    #[arg(
        long,
        env = "CHRONIK_ENGINE",
        value_name = "NAME|FILE",
        help_heading = "Engine"
    )]
    pub engine: Option<String>,
    #[command(flatten)]
    pub paths: EnginePaths,
}

impl EngineArgs {
    /// Returns the broker implementation that `--engine` selects, or `None` without that flag. Fails if the
    /// implementation is unknown, has an invalid definition, or is not installed.
    pub(crate) fn selected_engine(&self, printer: &Printer) -> Result<Option<Engine>, Failure> {
        let has_path = self.paths.engine_home.is_some() || self.paths.engine_bin.is_some();
        if has_path && self.engine.is_none() {
            printer.warn("--engine-home and --engine-bin have no effect without --engine");
        }
        let name = self.engine.as_deref();
        let engine = name.map(|name| self.paths.load_engine(name)).transpose()?;
        if let Some(engine) = &engine {
            self.paths.warn_of_unused(printer, engine);
        }
        Ok(engine)
    }

    /// The given `--engine*` options as text to append to a command line, such as `" --engine kafka"`.
    pub(crate) fn command_line_suffix(&self) -> String {
        let options = [
            ("--engine", self.engine.as_deref().map(Path::new)),
            ("--engine-home", self.paths.engine_home.as_deref()),
            ("--engine-bin", self.paths.engine_bin.as_deref()),
        ];
        let word = |(flag, value): (&str, Option<&Path>)| {
            let value = value?.to_string_lossy();
            Some(format!(" {flag} {}", shlex::try_quote(&value).ok()?))
        };
        options.into_iter().filter_map(word).collect()
    }
}

#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct EnginePaths {
    /// Where the engine is installed. For kafka, this is the folder or archive of a release, or a folder of jars [default: $KAFKA_HOME]
    #[arg(long, value_name = "DIR", help_heading = "Engine")]
    pub engine_home: Option<PathBuf>,
    /// The program that starts the engine. For kafka, this is java [default: found in PATH]
    #[arg(long, value_name = "FILE", help_heading = "Engine")]
    pub engine_bin: Option<PathBuf>,
}

impl EnginePaths {
    /// Loads the definition of the broker implementation `name`, and locates its installation directory and executable.
    /// Fails if the definition file is invalid, or the directory or executable is missing.
    fn load_engine(&self, name: &str) -> Result<Engine, Failure> {
        if name == Engine::OWN_NAME {
            return Ok(Engine::Own);
        }
        let mut engine = read(name)?;
        let ExternalEngine { source, file } = &mut engine;
        source.home = file
            .home
            .as_ref()
            .map(|home| self.home(name, home))
            .transpose()?;
        source.bin = file
            .bin
            .as_ref()
            .map(|bin| self.program(name, bin))
            .transpose()?;
        source.version = installation::version(file, source);
        Ok(Engine::External(Arc::new(engine)))
    }

    fn warn_of_unused(&self, printer: &Printer, engine: &Engine) {
        let name = engine.name();
        let file = engine.file();
        if self.engine_home.is_some() && file.is_none_or(|file| file.home.is_none()) {
            printer.warn(format!("--engine-home has no effect with engine {name}"));
        }
        if self.engine_bin.is_some() && file.is_none_or(|file| file.bin.is_none()) {
            printer.warn(format!("--engine-bin has no effect with engine {name}"));
        }
    }

    fn home(&self, engine: &str, lookup: &HomeLookup) -> Result<PathBuf, Failure> {
        let variable = lookup.variable.as_deref();
        let or_variable = variable.map_or_else(String::new, |name| format!(" or {name}"));
        let failure = |message| {
            missing(message, lookup.hint.as_deref()).hint(format!(
                "name its folder or archive with --engine-home{or_variable}"
            ))
        };
        let home = self
            .engine_home
            .clone()
            .or_else(|| environment::directory(variable?))
            .ok_or_else(|| failure(format!("cannot find an installation of engine {engine}")))?;
        let wrong = || {
            failure(format!(
                "{} is not an installation of engine {engine}",
                home.display()
            ))
        };
        let home = home
            .canonicalize()
            .map_err(|error| wrong().fact(format!("caused by: {error}")))?;
        let home = installation::unpack(home, &user_dirs()).map_err(|error| {
            wrong().fact(format!(
                "cannot unpack it with tar: {}",
                escape(error.to_string().trim().lines().next().unwrap_or_default())
            ))
        })?;
        let patterns = &lookup.contains;
        if let Some(home) = installation::find_home(home, patterns) {
            return Ok(home);
        }
        Err(wrong().fact(format!("it has no {}", patterns.join(" and no "))))
    }

    /// Finds the program of an engine. Fails if it is not installed.
    pub(crate) fn program(&self, engine: &str, lookup: &ProgramLookup) -> Result<PathBuf, Failure> {
        let name = self.engine_bin.as_deref().unwrap_or(lookup.name.as_ref());
        let candidates = if name.components().count() > 1 {
            vec![name.to_owned()]
        } else {
            let home = lookup.variable.as_deref().and_then(environment::directory);
            home.map(|home| home.join("bin"))
                .into_iter()
                .chain(environment::program_dirs())
                .map(|dir| dir.join(name))
                .collect()
        };
        let runs = |path: &PathBuf| path.is_file() && access(path, AccessFlags::X_OK).is_ok();
        candidates
            .iter()
            .flat_map(std::path::absolute)
            .find(runs)
            .ok_or_else(|| {
                let message = format!(
                    "cannot find the program {} for engine {engine}",
                    name.display()
                );
                missing(message, lookup.hint.as_deref()).hint("or give its path with --engine-bin")
            })
    }
}

/// Loads the definition of the broker implementation `name` for a remote cluster, so its program need not be installed
/// on this machine. Fails if the definition file is missing or invalid.
pub(crate) fn load_remote(name: &str) -> Result<Engine, Failure> {
    if name == Engine::OWN_NAME {
        return Ok(Engine::Own);
    }
    Ok(Engine::External(Arc::new(read(name)?)))
}

/// Loads an engine file, which describes how to run an external broker such as Apache Kafka. `name` is a built-in
/// engine or a file path. Fails if the file is missing or invalid.
pub(crate) fn read(name: &str) -> Result<ExternalEngine, Failure> {
    let example = "chronik-dev engine show kafka prints a complete engine file";
    let text = match BUILT_IN.iter().find(|(known, _)| *known == name) {
        Some((_, text)) => (*text).to_owned(),
        None => std::fs::read_to_string(name).map_err(|error| {
            Failure::usage(format!("there is no engine {name:?}"))
                .fact(format!("as a file: {error}"))
                .hint("choose chronik, kafka, chronik-server, or the path of an engine file")
        })?,
    };
    let source = EngineSource {
        text,
        ..EngineSource::default()
    };
    source
        .try_into()
        .map_err(|error| Failure::usage(format!("{name}, {error}")).hint(example))
}

fn missing(message: String, hint: Option<&str>) -> Failure {
    let failure = Failure::new(Exit::Precondition, FailureCode::Precondition, message);
    hint.into_iter().fold(failure, Failure::hint)
}
