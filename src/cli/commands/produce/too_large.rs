//! The error for a record that is too large.

use chronik_client::bootstrap;

use super::{ANSWER_TIMEOUT, Args, MAX_BYTES};
use crate::cli::context::target::Target;
use crate::cli::output::outcome::{Exit, Failure, FailureCode};

/// A record that is too large, so retries do not help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TooLarge {
    /// A line that is longer than [`super::MAX_LINE`], or than the topic allows.
    Line { number: u64, bytes: u64, limit: u64 },
    /// A record that exceeds the topic's `max.message.bytes`, even alone in a batch. `bytes` is the
    /// size of that batch.
    Record { partition: u32, bytes: usize },
}

impl TooLarge {
    pub(super) fn failure(self, topic: &str, limit: Option<&str>) -> Failure {
        let refused = |message| Failure::new(Exit::Failed, FailureCode::NotDelivered, message);
        match self {
            Self::Line {
                number,
                bytes,
                limit,
            } => refused(format!(
                "line {number} has {bytes} bytes; the maximum is {limit}"
            )),
            Self::Record { partition, bytes } => {
                let limit = limit.map_or_else(String::new, |limit| format!(" = {limit}"));
                refused(format!(
                    "a record for partition {partition} needs a batch of {bytes} bytes, \
                     but topic {topic:?} has the limit {MAX_BYTES}{limit}"
                ))
            }
        }
    }
}

/// The topic's `max.message.bytes`. `None` if no broker reports it.
pub(super) async fn topic_limit(args: &Args, target: &Target) -> Option<String> {
    let (admin, _) = bootstrap::connect_any(&target.brokers, ANSWER_TIMEOUT)
        .await
        .ok()?;
    let configs = admin.topic_configs(&args.topic).await.ok()?;
    configs
        .into_iter()
        .find(|entry| entry.name == MAX_BYTES)?
        .value
}
