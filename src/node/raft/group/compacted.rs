//! Installs a snapshot together with the leader's compacted segments.
//!
//! A snapshot has the state of a partition, but not its records. Those that Raft has purged are in the
//! leader's compacted segments, which this replica copies before it installs the snapshot.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use chronik_model::{MemberId, NodeId};
use chronik_platform::host::thread;
use openraft::raft::SnapshotResponse;
use prost::Message;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::RaftGroup;
use crate::link::{Channel, PeerMethod};
use crate::raft::codec;
use crate::raft::types::{RPC_TIMEOUT, Snapshot, TypeConfig, Vote};
use crate::storage::{CompactedSegments, CopiedFile};

#[derive(Debug, Serialize, Deserialize)]
enum CompactedRequest {
    List,
    /// A piece of a file.
    Read {
        name: String,
        position: u64,
    },
}

type InstallResult = Result<SnapshotResponse<TypeConfig>, Box<dyn Error + Send + Sync>>;

impl RaftGroup {
    /// Installs a snapshot from the Raft leader; `vote` identifies that leader and its term. Runs in a separate task,
    /// so that a closed connection cannot leave the snapshot half installed. Fails if the Raft group is shutting down,
    /// or the snapshot cannot be copied or stored.
    pub(crate) async fn install_in_task(
        self: &Arc<Self>,
        vote: Vote,
        snapshot: Snapshot,
    ) -> InstallResult {
        let group = Arc::clone(self);
        let (done, installed) = oneshot::channel();
        self.spawn(async move {
            let Some(_guard) = group.begin_call().await else {
                return;
            };
            // The connection may have ended.
            drop(done.send(group.install_snapshot(vote, snapshot).await));
        });
        installed.await?
    }

    async fn install_snapshot(&self, vote: Vote, snapshot: Snapshot) -> InstallResult {
        // A former leader may still be sending one.
        let _one_at_a_time = self.installing.lock().await;
        let purged = self.log.state().purged.map(|purged| purged.index);
        if purged >= snapshot.meta.last_log_id.map(|last| last.index) {
            // The leader has sent it again, because the response to the first one was lost.
            return Ok(self.raft.install_full_snapshot(vote, snapshot).await?);
        }
        let leader = MemberId(vote.leader_id.voted_for).node();
        let listed = self.request(leader, &CompactedRequest::List).await?;
        let listed = CompactedSegments::decode(listed)?;
        let log = self.log.clone();
        let (copy, files) = blocking(move || log.create_copy(listed)).await?;
        let installed = async {
            for file in files {
                self.copy_file(leader, file).await?;
            }
            let log = self.log.clone();
            let staged = copy.clone();
            blocking(move || log.stage_copy(staged)).await?;
            if !copy.segments.is_empty() {
                tracing::info!(partition = %self.id, %leader, "copied the leader's compacted segments");
            }
            Ok(self.raft.install_full_snapshot(vote, snapshot).await?)
        };
        let installed = installed.await;
        // Nothing was installed after an error, or if the replica has the snapshot's entries.
        let log = self.log.clone();
        blocking(move || log.discard_unused(&copy)).await?;
        installed
    }

    async fn copy_file(&self, leader: NodeId, file: CopiedFile) -> io::Result<()> {
        let mut file = file;
        let mut position = 0;
        while position < file.length {
            let name = file.name.clone();
            let request = CompactedRequest::Read { name, position };
            let piece = self.request(leader, &request).await?;
            let at = position;
            let length = piece.len() as u64;
            file = blocking(move || file.write(&piece, at).map(|()| file)).await?;
            position += length;
        }
        Ok(())
    }

    async fn request(&self, leader: NodeId, request: &CompactedRequest) -> io::Result<Bytes> {
        if self.closing.load(Ordering::Relaxed) {
            return Err(io::Error::other("the replica is shutting down"));
        }
        let payload = codec::encode(request);
        let answer = self.links.call(
            leader,
            Channel::Bulk,
            PeerMethod::Compacted,
            self.id,
            payload,
            RPC_TIMEOUT,
        );
        answer.await.map_err(io::Error::other)
    }

    /// Lets another replica copy this replica's compacted segments. Returns the list of segments or a chunk of one, as
    /// the request in `payload` asks. Fails if the request is malformed or the segment cannot be read.
    pub(crate) async fn handle_compacted_request(&self, payload: Bytes) -> io::Result<Bytes> {
        let log = self.log.clone();
        match codec::decode(payload)? {
            CompactedRequest::List => Ok(log.compacted_segments().encode_to_vec().into()),
            CompactedRequest::Read { name, position } => {
                blocking(move || log.read_compacted(&name, position)).await
            }
        }
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    thread::spawn_blocking(work).await?
}
