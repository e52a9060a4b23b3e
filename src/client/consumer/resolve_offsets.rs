//! Finds the start and end offset of each partition, also while leaders move.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use chronik_model::NodeId;
use tokio::time::Instant;

use super::{ConsumeError, Consumer, End, RETRY_PAUSE, Reader, Start, TIMEOUT};
use crate::BrokerAddress;
use crate::admin::{self, Admin, OffsetSpec};
use crate::error::CallError;

impl Consumer {
    /// Looks up the start and end offsets of all partitions. After a retriable error, refreshes the metadata and tries
    /// again. Fails on any other error, or once one partition has taken `ConsumerSettings::place_within`.
    pub(crate) async fn find_offsets(&mut self) -> Result<(), ConsumeError> {
        let mut admins: BTreeMap<NodeId, Admin> = BTreeMap::new();
        for at in 0..self.readers.len() {
            let give_up = Instant::now() + self.settings.place_within;
            while let Err(source) = self.find_offsets_of(at, &mut admins).await {
                let partition = self.readers[at].partition;
                if !source.is_retriable() {
                    return Err(ConsumeError::Offsets { partition, source });
                }
                if Instant::now() >= give_up {
                    return Err(ConsumeError::OffsetsUnknown { partition, source });
                }
                admins.clear();
                self.ask_who_leads().await;
            }
        }
        // The time for this lookup does not count towards `give_up_after`.
        let now = Instant::now();
        self.readers
            .iter_mut()
            .for_each(|reader| reader.last_success = now);
        Ok(())
    }

    /// Asks the next broker for the leaders, which often move right after a cluster start. If that
    /// broker does not answer, the known leaders stay, and the next call asks another broker.
    async fn ask_who_leads(&mut self) {
        let addr = self.next_to_ask();
        tokio::time::sleep(RETRY_PAUSE).await;
        let topic = self.settings.topic.as_str();
        if let Ok(view) = admin::metadata(&addr, Some(&[topic]), TIMEOUT).await {
            self.learn(&view);
        }
    }

    async fn find_offsets_of(
        &mut self,
        at: usize,
        admins: &mut BTreeMap<NodeId, Admin>,
    ) -> Result<(), CallError> {
        let topic = &self.settings.topic;
        let reader = &mut self.readers[at];
        let own_start = self.settings.partitions.offset(reader.partition);
        let spec = match own_start.map_or(self.settings.start, Start::Offset) {
            Start::Earliest => Some(OffsetSpec::Earliest),
            Start::Latest => Some(OffsetSpec::Latest),
            Start::Offset(offset) => {
                reader.offset = offset;
                None
            }
        };
        if spec.is_none() && self.settings.end == End::Never {
            // The start offset is given and there is no end offset, so no lookup is needed. If the
            // leader is unknown, the consumer looks for it while reading.
            return Ok(());
        }
        let admin = leader_of(reader, &self.addrs, &self.settings.bootstrap, admins).await?;
        if let Some(spec) = spec {
            reader.offset = admin.list_offset(topic, reader.partition, spec).await?;
        }
        if self.settings.end == End::Now {
            let end = admin
                .list_offset(topic, reader.partition, OffsetSpec::Latest)
                .await?;
            reader.end = Some(end);
        }
        Ok(())
    }
}

/// Connects to the partition's leader. Without a known leader it connects to a bootstrap broker,
/// which returns an error if it is not the leader.
async fn leader_of<'a>(
    reader: &Reader,
    addrs: &BTreeMap<NodeId, BrokerAddress>,
    bootstrap: &[BrokerAddress],
    admins: &'a mut BTreeMap<NodeId, Admin>,
) -> Result<&'a Admin, CallError> {
    let node = reader.leader.unwrap_or_default();
    match admins.entry(node) {
        Entry::Occupied(known) => Ok(known.into_mut()),
        Entry::Vacant(unknown) => {
            let addr = addrs.get(&node).cloned().unwrap_or(bootstrap[0].clone());
            Ok(unknown.insert(Admin::connect(&addr, TIMEOUT).await?))
        }
    }
}
