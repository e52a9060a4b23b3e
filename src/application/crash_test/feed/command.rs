//! Runs the user's feed command. It may fail while the service is down, as `curl` does.

use std::time::Duration;

use crate::CheckError;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::time::Instant;

use super::BURST;
use crate::command::run_command;

const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct FeedCommand {
    text: String,
    variables: Vec<(String, String)>,
    /// The last number of the runs that have ended.
    last: u64,
    running: Option<FeedRun>,
    not_before: Instant,
    /// The error of the last run.
    pub failure: Option<CheckError>,
}

struct FeedRun {
    count: u64,
    result: LocalBoxFuture<'static, Result<String, CheckError>>,
}

impl FeedCommand {
    pub(crate) fn new(text: String, variables: Vec<(String, String)>) -> Self {
        Self {
            text,
            variables,
            last: 0,
            running: None,
            not_before: Instant::now(),
            failure: None,
        }
    }

    /// The next run begins after this number.
    pub(super) fn skip_to(&mut self, last: u64) {
        self.last = last;
    }

    pub(super) fn has_written(&self, number: u64) -> bool {
        self.last >= number
    }

    /// Runs the command once for the numbers up to `wanted`. Cancel safe.
    ///
    /// After a failure, `wanted` is set so that the next run has new numbers: the service may have stored some of the
    /// old ones, and would refuse or repeat them.
    pub(super) async fn run_up_to(&mut self, wanted: &mut u64) {
        if self.running.is_none() && self.last < *wanted && Instant::now() >= self.not_before {
            self.running = Some(self.start(*wanted - self.last));
        }
        let Some(run) = &mut self.running else { return };
        self.failure = (&mut run.result).await.err();
        let missing = *wanted - self.last;
        self.last += run.count;
        self.running = None;
        if self.failure.is_some() {
            *wanted = self.last + missing.min(BURST);
            self.not_before = Instant::now() + RETRY_PAUSE;
        }
    }

    fn start(&self, count: u64) -> FeedRun {
        let text = self.text.clone();
        let mut variables = self.variables.clone();
        variables.extend([
            ("FEED_FIRST".to_owned(), (self.last + 1).to_string()),
            ("FEED_COUNT".to_owned(), count.to_string()),
        ]);
        let result = async move { run_command(&text, &variables).await }.boxed_local();
        FeedRun { count, result }
    }
}
