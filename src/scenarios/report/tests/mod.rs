//! Tests with reports of made-up runs: their structure, their texts, and that every string is
//! escaped.

mod documents;
mod files;
pub(super) mod samples;
mod summary;
mod wellformed;

use samples::{HOSTILE, SampleRun};

use super::*;
