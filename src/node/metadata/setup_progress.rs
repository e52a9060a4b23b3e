//! What the metadata log shows of the latest setup of a project.

use chronik_model::setup::{SetupId, SetupMarker};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SetupProgress {
    #[default]
    None,
    Begun(SetupId),
    Complete(SetupId),
}

impl SetupProgress {
    /// Returns whether the marker's setup is complete afterwards. A complete setup stays complete if it begins again,
    /// because `up` may apply a changed file while the nodes serve clients.
    pub(super) fn apply(&mut self, marker: SetupMarker) -> bool {
        let (SetupMarker::Begin(id) | SetupMarker::End(id)) = marker;
        match marker {
            SetupMarker::Begin(_) if *self != Self::Complete(id) => *self = Self::Begun(id),
            SetupMarker::End(_) if *self == Self::Begun(id) => *self = Self::Complete(id),
            _ => {}
        }
        *self == Self::Complete(id)
    }
}

#[cfg(test)]
mod tests {
    use SetupMarker::{Begin, End};

    use super::*;

    #[test]
    fn a_setup_is_complete_only_if_the_log_has_its_beginning_and_its_end() {
        let id = SetupId::random();
        let mut progress = SetupProgress::Complete(SetupId::random());
        assert!(!progress.apply(End(id)));
        assert!(!progress.apply(Begin(id)));
        assert!(progress.apply(End(id)));
        assert!(progress.apply(Begin(id)));
    }
}
