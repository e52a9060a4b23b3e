//! The text and the report for a failed test.

use std::env;
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::{Cluster, random_name};

#[derive(Debug, Clone, Copy, Default)]
pub struct EvidenceOptions<'a> {
    /// When the test began. By default, the time of [`Cluster::start`].
    pub since: Option<SystemTime>,
    /// The report gets its own folder in it. By default, the system's temporary directory.
    pub directory: Option<&'a Path>,
}

impl Cluster {
    /// Returns a text for a failed test: the faults, the nodes' warnings, and the path of a new HTML
    /// report. The report has the flags of the test's last [`Cluster::verdict`]. If the evidence cannot
    /// be collected, the text says why.
    pub fn evidence(&self, options: EvidenceOptions) -> String {
        let since = options.since.unwrap_or(self.started);
        let since_ms = since.duration_since(UNIX_EPOCH).unwrap_or_default();
        let since_flag = format!("--since-ms={}", since_ms.as_millis());
        let directory = options.directory.map_or_else(env::temp_dir, Path::to_owned);
        let folder = directory.join(random_name("chronik-report"));
        let folder = folder.to_string_lossy();
        let checks = self.last_verdict.flags_since(since);
        self.run_verdict(&["--evidence", &folder, &since_flag], &checks)
            .map_or_else(
                |error| format!("no evidence from chronik-dev: {}", error.message),
                |verdict| verdict.to_string(),
            )
    }
}

/// The time and the flags of the last verdict.
#[derive(Debug, Default)]
pub(crate) struct LastVerdict(Mutex<Option<(SystemTime, Vec<String>)>>);

impl LastVerdict {
    pub(crate) fn remember(&self, flags: &[&str]) {
        let flags = flags.iter().map(ToString::to_string).collect();
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((SystemTime::now(), flags));
    }

    fn flags_since(&self, since: SystemTime) -> Vec<String> {
        match &*self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            Some((at, flags)) if *at >= since => flags.clone(),
            _ => Vec::new(),
        }
    }
}
