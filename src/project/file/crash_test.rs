//! The table `[crash-test]`.

use std::num::NonZeroU32;

use chronik_model::parse_duration;
use serde::Deserialize;

use super::{Mistake, ProjectFile};
use crate::Project;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub(super) struct CrashTestKeys {
    feed: Vec<String>,
    feed_command: Option<String>,
    first_id: Option<NonZeroU32>,
    expect: Vec<String>,
    dependencies: Vec<String>,
    also: Vec<String>,
    reset: Option<String>,
    timeout: Option<String>,
    outage: Option<String>,
    instances: Option<NonZeroU32>,
}

impl ProjectFile {
    /// A project that has only these keys.
    pub(super) fn crash_test(&self, keys: CrashTestKeys) -> Result<Project, Mistake> {
        if keys.feed_command.is_some() && !keys.feed.is_empty() {
            return Err(self.mistake(
                &["crash-test", "feed"],
                "feed and feed_command exclude each other",
            ));
        }
        if !keys.dependencies.is_empty() {
            self.require_trust(&["crash-test", "dependencies"])?;
        }
        let command =
            |key, text: Option<String>| text.map(|text| self.command(key, &text)).transpose();
        let duration = |key, text: Option<String>| {
            let parsed = text.as_deref().map(parse_duration).transpose();
            parsed.map_err(|error| self.mistake(&["crash-test", key], error))
        };
        Ok(Project {
            feed: keys
                .feed
                .iter()
                .map(|feed| self.feed(feed))
                .collect::<Result<_, _>>()?,
            feed_command: command("feed_command", keys.feed_command)?,
            expect: keys
                .expect
                .iter()
                .map(|rule| self.rule(rule))
                .collect::<Result<_, _>>()?,
            dependencies: keys.dependencies,
            first_id: keys.first_id,
            also: keys.also,
            reset: command("reset", keys.reset)?,
            timeout: duration("timeout", keys.timeout)?,
            outage: duration("outage", keys.outage)?,
            instances: keys.instances,
            ..Project::default()
        })
    }
}
