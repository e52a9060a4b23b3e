//! Explains why a broker answers a write with KAFKA_STORAGE_ERROR.

use chronik_model::defaults::LOW_DISK_SPACE;
use chronik_supervisor::{DiskFault, Fault};

use super::cluster::Cluster;
use super::target::Target;

#[derive(Debug)]
pub(crate) struct FullDisk {
    pub cause: String,
    pub hint: String,
}

impl Target {
    /// Names the full disk, as far as the supervisor and the file system show it.
    pub(crate) async fn full_disk(&self) -> FullDisk {
        if let Some(cluster) = &self.cluster
            && let Some(found) = find_full_disk(cluster).await
        {
            return found;
        }
        FullDisk {
            cause: "the disk of a broker is full or has failed (KafkaStorageError)".to_owned(),
            hint: "check the free space and the disk quota of the brokers".to_owned(),
        }
    }
}

/// `None` if the disks of the cluster have space.
pub(crate) async fn find_full_disk(cluster: &Cluster) -> Option<FullDisk> {
    let handle = cluster.connect().await.ok()?;
    if let Err(no_space) = handle.dir().check_space(LOW_DISK_SPACE) {
        let truncate = cluster.command_line("topic truncate TOPIC");
        return Some(FullDisk {
            cause: format!("the disk is full: {no_space}"),
            hint: format!("free space on that disk, or delete records: {truncate}"),
        });
    }
    let faults = handle.quick_status().await.ok()?.faults;
    faults.iter().find_map(|active| match active.fault {
        Fault::Disk(node, DiskFault::Full) => Some(FullDisk {
            cause: format!("a fault has filled the disk of {node}"),
            hint: format!("{} ends the fault", cluster.command_line("heal")),
        }),
        _ => None,
    })
}
