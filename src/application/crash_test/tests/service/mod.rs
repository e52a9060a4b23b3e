//! A model of a service: it fetches from `in`, collects a batch, writes it, and commits. After any failure it goes back to
//! its committed offsets. A [`Mistake`] changes one of these steps.

mod commits;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use chronik_protocol::records::Record;
use chronik_supervisor::FaultApi;
use chronik_supervisor::traffic::Partition;
use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::client::{Failure, Fetched, ModelClient, Positions, Unanswered};
use super::cluster::{ClusterState, ModelCluster, POLL, partition};
use super::group::MemberState;
use super::mistake::Mistake;
use super::store::{ModelStore, StoreConnection};

/// How long the service collects a batch.
const LINGER: Duration = Duration::from_millis(150);
const FETCH_TIMEOUT: Duration = Duration::from_millis(100);
const LEASE: Duration = Duration::from_millis(350);
const BACKOFF: Duration = Duration::from_millis(100);

/// Where the service writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Output {
    /// To `out`, at least once.
    Topic,
    /// To `out`, in a transaction with its offsets.
    Transactions,
    /// To the store, which has a unique key.
    Store,
    /// To the store, or to `out` if the store has failed in this way.
    StoreOrDeadLetter(Failure),
    /// Like `Store`. Each new row raises the balance.
    Balance,
}

/// The program, and all that its instances share.
#[derive(Clone)]
pub(super) struct ModelService {
    pub output: Output,
    pub mistake: Option<Mistake>,
    pub max_instances: u32,
    pub cluster: ModelCluster,
    pub store: ModelStore,
    pub disk: Arc<ServiceDisk>,
}

impl ModelService {
    pub(super) fn restarts_slowly(&self) -> bool {
        self.mistake == Some(Mistake::RestartsSlowly)
            && self.disk.starts.load(Ordering::Relaxed) > 0
    }
}

/// The state of the service that survives a kill.
#[derive(Default)]
pub(super) struct ServiceDisk {
    unanswered: Arc<Mutex<Option<Unanswered>>>,
    is_broken: AtomicBool,
    starts: AtomicU32,
    second_start: OnceLock<Instant>,
    /// By the number of the instance, which is its transactional id: the records of its open transaction.
    transactions: Mutex<BTreeMap<u32, Vec<(Partition, i64)>>>,
}

pub(super) struct ServiceInstance {
    service: ModelService,
    number: u32,
    client: ModelClient,
    store: Option<StoreConnection>,
    member: Option<u64>,
    /// `None` if the instance must join its group.
    positions: Option<Positions>,
    batch: Vec<Fetched>,
    fetched: Instant,
    flushed: Instant,
    /// As in Spring Kafka, the producer of dead letters starts when the first one is due.
    has_dead_letter_producer: bool,
    /// The batches that it has skipped since its last successful write.
    skipped: u32,
    /// The time of the first of those.
    first_skip: Option<Instant>,
    has_refused_commit: bool,
}

impl ServiceInstance {
    pub(super) fn new(
        service: ModelService,
        number: u32,
        is_frozen: watch::Receiver<bool>,
    ) -> Self {
        service.disk.starts.fetch_add(1, Ordering::Relaxed);
        let unanswered = Arc::clone(&service.disk.unanswered);
        let killed_at = unanswered.lock().unwrap().take();
        if killed_at.is_some_and(|point| service.mistake == Some(Mistake::BreaksIfKilledAt(point)))
        {
            service.disk.is_broken.store(true, Ordering::Relaxed);
        }
        Self {
            client: ModelClient::connect(service.cluster.clone(), is_frozen, unanswered),
            service,
            number,
            store: None,
            member: None,
            positions: None,
            batch: Vec::new(),
            fetched: Instant::now(),
            flushed: Instant::now(),
            has_dead_letter_producer: false,
            skipped: 0,
            first_skip: None,
            has_refused_commit: false,
        }
    }

    fn accepts(&self, id: &str) -> bool {
        match self.service.mistake {
            Some(Mistake::SkipsIds(first, last)) => {
                !id.parse().is_ok_and(|id| (first..=last).contains(&id))
            }
            _ => true,
        }
    }

    fn has(&self, mistake: Mistake) -> bool {
        self.service.mistake == Some(mistake)
    }

    fn is_locked(&self) -> bool {
        let Some(Mistake::ExitsWhileLocked(seconds)) = self.service.mistake else {
            return false;
        };
        let disk = &self.service.disk;
        disk.starts.load(Ordering::Relaxed) > 1
            && disk
                .second_start
                .get_or_init(Instant::now)
                .elapsed()
                .as_secs()
                < seconds
    }

    fn has_skipped_too_much(&self) -> bool {
        if self.has(Mistake::SkipsUntilUnhealthy) {
            self.first_skip
                .is_some_and(|at| at.elapsed().as_secs() >= 20)
        } else {
            self.skipped == 3
        }
    }

    fn must_exit(&self) -> bool {
        self.has(Mistake::ExitsAtBadRecord)
            && self
                .batch
                .iter()
                .any(|fetched| id_of(&fetched.record).is_none())
    }

    pub(super) async fn run(mut self, sigterm: CancellationToken) {
        if self.number > self.service.max_instances {
            return;
        }
        if self.has(Mistake::EmptiesStoreAtStart) {
            self.client.cluster.lock().stored_ids.clear();
        }
        if self.has(Mistake::AddsAtStart) {
            self.client.cluster.lock().balance += 100;
        }
        if let Some(Mistake::ExitsAndStartsSlowly(seconds)) = self.service.mistake {
            sleep(Duration::from_secs(seconds)).await;
        }
        if self.is_locked() {
            return sleep(Duration::from_secs(1)).await;
        }
        self.abort_transaction();
        while !sigterm.is_cancelled() || self.has(Mistake::IgnoresSigterm) {
            let lease_end = self.positions.is_some().then(|| Instant::now() + LEASE);
            let polled = self.poll().await;
            if self.has(Mistake::BreaksAfterPause)
                && lease_end.is_some_and(|end| Instant::now() > end)
            {
                self.service.disk.is_broken.store(true, Ordering::Relaxed);
            }
            if let Err(failure) = polled {
                let hangs =
                    self.has(Mistake::RepeatsRefusedCommit) && failure == Failure::RefusedCommit;
                if self.has(Mistake::StopsPolling) || hangs {
                    return sigterm.cancelled().await;
                }
                if let Some(Mistake::ExitsAndStartsSlowly(_)) = self.service.mistake {
                    return;
                }
                self.recover_from(failure).await;
            }
            if self.must_exit() || self.has_skipped_too_much() {
                return;
            }
            sleep(POLL).await;
        }
        if self.has(Mistake::DropsBatchOnSigterm) {
            self.batch.clear();
        }
        if self.has(Mistake::DropsBatchUnlessIdle) {
            self.drop_batch_unless_idle().await;
        }
        if self.flush().await.is_err() {
            self.abort_transaction();
        }
        if let Some(member) = self.member {
            let leave = |state: &mut ClusterState| {
                state.group.leave(member);
                Ok(())
            };
            if let Err(failure) = self.client.call(FaultApi::LeaveGroup, None, leave).await {
                self.recover_from(failure).await;
            }
        }
    }

    async fn poll(&mut self) -> Result<(), Failure> {
        let (Some(member), Some(positions)) = (self.member, &self.positions) else {
            return self.join().await;
        };
        if let Some(Mistake::WaitsForNode(node)) = self.service.mistake
            && self.client.cluster.lock().killed_at(node).is_some()
        {
            return Ok(());
        }
        match self.client.heartbeat(member).await? {
            MemberState::Stable => {}
            MemberState::MustRejoin => return self.revoke().await,
            MemberState::Removed => return Err(Failure::Other),
        }
        if let Ok(fetched) = timeout(FETCH_TIMEOUT, self.client.fetch(positions)).await {
            self.add_to_batch(fetched?).await?;
        }
        let is_busy = self.has(Mistake::FlushesWhenIdle) && self.fetched.elapsed().as_secs() == 0;
        if self.flushed.elapsed() >= LINGER && !self.must_exit() && !is_busy {
            self.flush().await?;
        }
        Ok(())
    }

    async fn drop_batch_unless_idle(&mut self) {
        let positions = self.positions.clone().unwrap_or_default();
        if timeout(FETCH_TIMEOUT, self.client.fetch(&positions))
            .await
            .is_ok()
        {
            self.batch.clear();
        }
    }

    async fn join(&mut self) -> Result<(), Failure> {
        if self.service.output == Output::Transactions {
            self.client.call_each(&[FaultApi::InitProducerId]).await?;
        }
        let mut assigned = self.client.join(&mut self.member).await?;
        assigned
            .retain(|partition| partition.index == 0 || !self.has(Mistake::ReadsFirstPartition));
        let state = self.client.cluster.lock();
        let with_offset = |partition: Partition| {
            let log = &state.logs[&partition];
            let reset = if self.has(Mistake::StartsAtLatestOffset) {
                log.summary.end
            } else {
                log.start
            };
            let offset = state.group.offsets.get(&partition).copied();
            let in_range = offset.filter(|offset| *offset >= log.start);
            (partition, in_range.unwrap_or(reset))
        };
        self.positions = Some(assigned.into_iter().map(with_offset).collect());
        Ok(())
    }

    async fn revoke(&mut self) -> Result<(), Failure> {
        if self.has(Mistake::DropsBatchOnRevoke) {
            self.batch.clear();
        }
        self.flush().await?;
        self.positions = None;
        Ok(())
    }

    async fn recover_from(&mut self, failure: Failure) {
        if self.has(Mistake::BreaksAfter(failure)) {
            self.service.disk.is_broken.store(true, Ordering::Relaxed);
        }
        self.has_refused_commit |= failure == Failure::RefusedCommit;
        self.abort_transaction();
        self.batch.clear();
        let has_offsets = !self.client.cluster.lock().group.offsets.is_empty();
        if has_offsets || !self.has(Mistake::RewindsOnlyToCommits) {
            self.positions = None;
        }
        sleep(BACKOFF).await;
    }

    async fn add_to_batch(&mut self, records: Vec<Fetched>) -> Result<(), Failure> {
        let discards =
            self.has(Mistake::WritesNothing) || self.service.disk.is_broken.load(Ordering::Relaxed);
        for fetched in records {
            self.fetched = Instant::now();
            let positions = self.positions.get_or_insert_default();
            positions.insert(fetched.partition.clone(), fetched.record.offset + 1);
            if !discards && (!fetched.is_aborted || self.has(Mistake::ReadsAbortedRecords)) {
                self.batch.push(fetched);
            }
        }
        if self.has(Mistake::CommitsOnFetch) {
            self.commit().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        let mut batch = std::mem::take(&mut self.batch);
        batch.retain(|fetched| id_of(&fetched.record).is_some_and(|id| self.accepts(&id)));
        let skips = self.has(Mistake::SkipsUntilExit) || self.has(Mistake::SkipsUntilUnhealthy);
        let mut written = self.write(&batch).await;
        if let Some(Mistake::GivesUpAfter(attempts)) = self.service.mistake {
            for _ in 1..attempts {
                if written.is_err() {
                    sleep(Duration::from_secs(1)).await;
                    written = self.write(&batch).await;
                }
            }
        } else if skips && (written.is_err() || batch.is_empty()) {
            if written.is_err() {
                self.skipped += 1;
                self.first_skip.get_or_insert_with(Instant::now);
            }
            return Ok(());
        } else if written.is_err() && self.has(Mistake::CommitsBufferedBatch) {
            self.batch = batch;
        } else if !self.has(Mistake::IgnoresFailedWrites) {
            written?;
        }
        self.skipped = 0;
        self.first_skip = None;
        self.flushed = Instant::now();
        self.commit().await
    }

    async fn write(&mut self, batch: &[Fetched]) -> Result<(), Failure> {
        match self.service.output {
            Output::Topic | Output::Transactions => self.produce(batch).await,
            Output::Store | Output::Balance => self.write_to_store(batch).await,
            Output::StoreOrDeadLetter(cause) => match self.write_to_store(batch).await {
                Err(failure) if failure == cause => self.write_dead_letters(batch).await,
                written => written,
            },
        }
    }

    async fn write_dead_letters(&mut self, batch: &[Fetched]) -> Result<(), Failure> {
        if !self.has_dead_letter_producer {
            self.client.call_each(&[FaultApi::InitProducerId]).await?;
            self.has_dead_letter_producer = true;
        }
        if self.has(Mistake::CommitsBeforeDeadLetter) {
            self.commit().await?;
        }
        self.produce(batch).await
    }

    async fn produce(&self, batch: &[Fetched]) -> Result<(), Failure> {
        let mut by_partition = BTreeMap::<Partition, Vec<&Record>>::new();
        for fetched in batch {
            let to = partition("out", fetched.partition.index);
            by_partition.entry(to).or_default().push(&fetched.record);
        }
        let sends = by_partition
            .iter()
            .map(|(to, records)| self.send(to, records));
        join_all(sends).await.into_iter().collect()
    }

    async fn send(&self, to: &Partition, records: &[&Record]) -> Result<(), Failure> {
        if self.service.output != Output::Transactions {
            return self.client.produce(to, records, None).await;
        }
        self.client
            .call_each(&[FaultApi::AddPartitionsToTxn])
            .await?;
        let add_to_transaction = |offset| {
            let mut transactions = self.service.disk.transactions.lock().unwrap();
            transactions
                .entry(self.number)
                .or_default()
                .push((to.clone(), offset));
        };
        self.client
            .produce(to, records, Some(&add_to_transaction))
            .await
    }

    async fn write_to_store(&mut self, batch: &[Fetched]) -> Result<(), Failure> {
        for id in batch.iter().filter_map(|fetched| id_of(&fetched.record)) {
            if self.has(Mistake::MarksAsSeenAfterCheck)
                && self.service.disk.starts.load(Ordering::Relaxed) <= 2
            {
                self.call_store("select", "connection-check").await?;
            }
            let is_due = match self.service.mistake {
                Some(Mistake::MarksAsSeenFirst | Mistake::MarksAsSeenAfterCheck) => {
                    self.call_store("mark-seen", &id).await?
                }
                Some(Mistake::SelectsThenInserts) => self.call_store("select", &id).await?,
                _ => true,
            };
            let verb = match self.service.mistake {
                Some(Mistake::InsertsAgain | Mistake::SelectsThenInserts) => "insert",
                Some(Mistake::AddsAgain) => "add",
                _ => "upsert",
            };
            if is_due {
                self.call_store(verb, &id).await?;
            }
        }
        Ok(())
    }

    async fn call_store(&mut self, verb: &str, id: &str) -> Result<bool, Failure> {
        self.client.run_if_not_frozen().await;
        let mut connection = self
            .store
            .take()
            .unwrap_or_else(|| self.service.store.connect());
        let is_new = connection
            .call(verb, id)
            .await
            .map_err(|error| match error.kind() {
                std::io::ErrorKind::InvalidData => Failure::StoreError,
                _ => Failure::StoreUnreachable,
            })?;
        self.store = Some(connection);
        Ok(is_new)
    }
}

/// `None` for a tombstone, and for a value that the service cannot read.
fn id_of(record: &Record) -> Option<String> {
    const KNOWN_SCHEMA: [u8; 5] = [0, 0, 0, 0, 1];
    let bytes = record.value.as_deref()?;
    let json = bytes.strip_prefix(&KNOWN_SCHEMA).unwrap_or(bytes);
    let value: serde_json::Value = serde_json::from_slice(json).ok()?;
    Some(value.get("id")?.to_string())
}
