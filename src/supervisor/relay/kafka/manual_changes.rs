//! Records the requests by which a user changes topics and groups, in the browser page or with a command.

use kafka_protocol::messages::RequestKind;

use super::recorder::SharedRecorder;
use crate::api::traffic::ManualChange;
use crate::state_dir::ClusterDir;

/// Adds the changes that `request` asks for to the recording, and stores the new ones in `dir`.
pub(super) async fn record(request: &RequestKind, recorder: &SharedRecorder, dir: &ClusterDir) {
    for change in changes_in(request) {
        if recorder.lock().record_manual_change(change.clone()) {
            let dir = dir.clone();
            // A user must be able to delete a topic although the disk is full. The recording has the change all the same.
            drop(tokio::task::spawn_blocking(move || dir.add_manual_change(&change)).await);
        }
    }
}

fn changes_in(request: &RequestKind) -> Vec<ManualChange> {
    match request {
        RequestKind::Produce(produce) => produce
            .topic_data
            .iter()
            .map(|topic| ManualChange::Produce(topic.name.to_string()))
            .collect(),
        RequestKind::DeleteRecords(deletion) => deletion
            .topics
            .iter()
            .map(|topic| ManualChange::EmptyTopic(topic.name.to_string()))
            .collect(),
        RequestKind::DeleteTopics(deletion) => deletion
            .topics
            .iter()
            .flat_map(|topic| &topic.name)
            .chain(&deletion.topic_names)
            .map(|name| ManualChange::DeleteTopic(name.to_string()))
            .collect(),
        RequestKind::OffsetCommit(reset) => {
            vec![ManualChange::ResetGroup(reset.group_id.to_string())]
        }
        RequestKind::DeleteGroups(deletion) => deletion
            .groups_names
            .iter()
            .map(|group| ManualChange::DeleteGroup(group.to_string()))
            .collect(),
        _ => Vec::new(),
    }
}
