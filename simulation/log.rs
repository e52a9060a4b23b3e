//! One log for all machines. Each line begins with the simulated time and the machine.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Mutex;

use chronik_model::{NodeId, Settings};
use chronik_platform::host::simulator::{self, Machine};

pub(crate) const FILE: &str = "simulation.log";

/// It gets one whole line at a time.
struct LogWriter(File);

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let source = match Machine::current() {
            Machine::MAIN => "test".to_owned(),
            Machine(number) => NodeId(number.into()).to_string(),
        };
        let seconds = simulator::elapsed().as_secs_f64();
        let text = chronik_node::with_topic_names(&String::from_utf8_lossy(line));
        self.0
            .write_all(format!("{seconds:8.3} {source:6} {text}").as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Logs to [`FILE`] in the current directory. Fails if the file cannot be created.
pub(crate) fn start(settings: &Settings) -> io::Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter(chronik_node::log_filter(settings))
        .with_ansi(false)
        .with_target(false)
        .without_time()
        .with_writer(Mutex::new(LogWriter(File::create(FILE)?)))
        .init();
    Ok(())
}
