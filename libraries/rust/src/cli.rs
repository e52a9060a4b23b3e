//! Runs the commands of chronik-dev, and reads their JSON output.

use std::ffi::OsString;
use std::path::{self, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fmt, io};

use crate::{Error, Value};

/// Keeps the binary and the environment, because they locate the cluster and a test may change them.
pub(crate) struct Cli {
    binary: PathBuf,
    environment: Vec<(OsString, OsString)>,
    cluster: String,
}

impl Cli {
    pub(crate) fn new(cluster: String) -> Result<Self, Error> {
        let chosen = env::var_os("CHRONIK_BIN").filter(|path| !path.is_empty());
        let mut binary = PathBuf::from(chosen.unwrap_or("chronik-dev".into()));
        if binary.components().count() > 1 {
            binary = path::absolute(binary).map_err(cannot_run)?;
        }
        Ok(Self {
            binary,
            environment: env::vars_os().collect(),
            cluster,
        })
    }

    pub(crate) fn process(&self, words: &[&str], flags: &[String]) -> Command {
        let mut process = Command::new(&self.binary);
        process.env_clear().envs(self.environment.clone());
        process.args(words).args(flags).stderr(Stdio::inherit());
        process.args(["--cluster", &self.cluster, "--json", "-q"]);
        process
    }

    pub(crate) fn run(&self, words: &[&str], flags: &[String]) -> Result<Value, Error> {
        let output = self.process(words, flags).output().map_err(cannot_run)?;
        parse(&String::from_utf8_lossy(&output.stdout))
    }

    pub(crate) fn command(&self, words: &[&str]) -> Result<Value, Error> {
        data(self.run(words, &[])?)
    }
}

/// Leaves out the environment, which may hold secrets.
impl fmt::Debug for Cli {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.debug_tuple("Cli").field(&self.cluster).finish()
    }
}

pub(crate) fn parse(output: &str) -> Result<Value, Error> {
    serde_json::from_str(output)
        .map(Value::Object)
        .map_err(|_| Error {
            code: "SYSTEM".into(),
            message: format!("chronik-dev printed no JSON: {output:?}"),
            hints: Vec::new(),
        })
}

pub(crate) fn data(mut envelope: Value) -> Result<Value, Error> {
    match &envelope["error"] {
        Value::Null => Ok(envelope["data"].take()),
        error => Err(failure(error)),
    }
}

pub(crate) fn failure(error: &Value) -> Error {
    let hints = error["hints"].as_array().into_iter().flatten();
    Error {
        code: string(&error["code"]),
        message: string(&error["message"]),
        hints: hints.map(string).collect(),
    }
}

pub(crate) fn cannot_run(error: io::Error) -> Error {
    Error {
        code: "SYSTEM".into(),
        message: format!("cannot run chronik-dev: {error}"),
        hints: vec!["install chronik-dev, or set CHRONIK_BIN".into()],
    }
}

pub(crate) fn string(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
