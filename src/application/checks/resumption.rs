//! A group resumes at its committed offset, unless the service chooses its offsets itself.
//!
//! The check looks only at a consumer that begins at the start or the end of a log, as `auto.offset.reset` does. A
//! deliberate seek to there looks the same. So a jump is an error only if it follows an error of OffsetFetch, and the group
//! resumes at its committed offsets otherwise.

use chronik_supervisor::traffic::{Resumption, Traffic};

use super::non_empty;
use super::problem::ClientProblem;

pub(super) fn check(traffic: &Traffic, client: usize) -> Option<ClientProblem<'_>> {
    // If a client id is in several groups, the traffic does not show for which of them it fetches.
    if traffic.clients[client].groups.len() > 1 {
        return None;
    }
    let jumps = traffic
        .resumptions
        .iter()
        .filter(|resumption| resumption.client == client && resumption.has_jumped());
    let jumps = non_empty(jumps)?;
    let is_defect =
        jumps.iter().all(|jump| jump.follows_error) && resumes_without_error(traffic, jumps[0]);
    Some(if is_defect {
        ClientProblem::IgnoredOffsetFetchError(jumps)
    } else {
        ClientProblem::JumpedAtResumption(jumps)
    })
}

/// Whether the group of `jump` resumed at its committed offset after each successful OffsetFetch, and at least once.
fn resumes_without_error(traffic: &Traffic, jump: &Resumption) -> bool {
    let mut regular = traffic
        .resumptions
        .iter()
        .filter(|other| other.group == jump.group && !other.follows_error)
        .peekable();
    regular.peek().is_some() && regular.all(|other| other.position == other.committed)
}
