//! Measures how fast a cluster acks a fixed number of records.
//!
//! The load is a closed loop: a fixed number of records is unacked at any time. Each acked record
//! is replaced by a new one for the same partition. Records that
//! are queued for the same partition are sent as one batch. The benchmark creates its own topic.
//! The first record for each partition is not measured, because it includes the time to connect.

use std::path::PathBuf;
use std::time::Duration;

use chronik_platform::{host, sync_time};
use futures::future::LocalBoxFuture;
use hdrhistogram::Histogram;
use rand::Rng;
use tokio::time::Instant;

use crate::admin::NewTopic;
use crate::bootstrap::{self, BootstrapError};
use crate::producer::{
    Acked, NewRecord, OpenError, Producer, ProducerEvent, ProducerSettings, PushError, RecordRange,
};
use crate::{BrokerAddress, CallError};

/// Timeout for creating and deleting the topic.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The progress callback is called at most this often.
const PROGRESS_EVERY: Duration = Duration::from_millis(100);
/// Significant digits of the percentiles. The maximum is exact.
const LATENCY_DIGITS: u8 = 3;

#[derive(Debug, Clone)]
pub struct BenchPlan {
    pub bootstrap: Vec<BrokerAddress>,
    pub messages: u64,
    /// Bytes of each value.
    pub size: usize,
    /// Maximum number of unacked records, over all partitions.
    pub in_flight: u32,
    pub partitions: u32,
    /// The duration of a disk sync is measured in this directory. It is on the nodes' disk if that
    /// is known.
    pub disk: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Percentiles {
    pub p50: Duration,
    pub p95: Duration,
    pub p99: Duration,
    pub max: Duration,
}

#[derive(Debug, Clone)]
pub struct BenchReport {
    /// Records that were acked.
    pub messages: u64,
    /// Bytes in the values of all acked records.
    pub bytes: u64,
    /// From the first send to the last ack.
    pub took: Duration,
    /// From each record's send to its ack; `None` when nothing was acked.
    pub latency: Option<Percentiles>,
    /// Average number of records in a batch.
    pub records_per_batch: f64,
    /// The longest time that any partition had between two consecutive acks.
    pub largest_gap: Duration,
    /// Number of failed attempts to send a batch.
    pub failed_attempts: u64,
    pub given_up: u64,
    /// Median time of a 4 KiB write with fdatasync, from samples before and after the run. `None`
    /// if it could not be measured.
    pub sync_p50: Option<Duration>,
    /// The machine's load average before the run.
    pub load_average: Option<f64>,
}

#[derive(Debug, Clone, Copy)]
pub struct Progress {
    pub acked: u64,
    /// Since the first send.
    pub elapsed: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error("cannot create topic {topic}: {source}")]
    Create { topic: String, source: CallError },
    #[error("cannot delete topic {topic}: {source}")]
    Delete { topic: String, source: CallError },
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("a record of {size} bytes was rejected: {source}")]
    Push { size: usize, source: PushError },
}

/// A prepared benchmark: its topic and its producer exist.
pub struct Bench {
    plan: BenchPlan,
    topic: String,
    producer: Producer,
    sync_times: Vec<Duration>,
    load_average: Option<f64>,
}

impl Bench {
    /// Prepares a benchmark: measures the disk's sync latency, and creates a topic and a producer. Fails if the topic
    /// or the producer cannot be created.
    pub async fn prepare(plan: BenchPlan) -> Result<Self, BenchError> {
        let load_average = chronik_platform::load_average();
        let sync_times = measure_disk(plan.disk.clone()).await;
        let topic = format!("chronik-bench-{:08x}", host::rng().next_u32());
        create(&plan, &topic).await?;
        bootstrap::wait_for_topic(&plan.bootstrap, &topic).await;
        let mut settings = ProducerSettings::new(plan.bootstrap.clone(), topic.clone());
        settings.attempt_timeout = Duration::from_secs(5);
        settings.max_unacked = usize::MAX;
        let producer = match Producer::open(settings, ADMIN_TIMEOUT).await {
            Ok(producer) => producer,
            Err(error) => {
                // Ignore an error of the deletion, because the first error is the one to report.
                let _ = delete(&plan.bootstrap, &topic).await;
                return Err(error.into());
            }
        };
        Ok(Self {
            plan,
            topic,
            producer,
            sync_times,
            load_average,
        })
    }

    /// Runs the benchmark: produces the planned records and returns the measurements. Calls `on_progress` with interim
    /// results. Fails if the warm-up fails, or the producer rejects a record.
    ///
    /// Dropping the future early leaves records in flight, so call only [`Bench::clean_up`] afterward.
    pub fn run<'a>(
        &'a mut self,
        on_progress: Box<dyn FnMut(Progress) + 'a>,
    ) -> LocalBoxFuture<'a, Result<BenchReport, BenchError>> {
        // A future is compiled in the crate that polls or boxes it, and the caller's crate is not optimized.
        Box::pin(self.measure(on_progress))
    }

    async fn measure(
        &mut self,
        mut on_progress: impl FnMut(Progress),
    ) -> Result<BenchReport, BenchError> {
        let mut load = Load::new(&self.plan);
        self.warm_up(&mut load).await?;
        let mut run = BenchRun::start(&self.plan);
        for number in 0..u64::from(self.plan.in_flight).min(self.plan.messages) {
            let partition = (number % u64::from(self.plan.partitions)) as u32;
            load.push(&mut self.producer, partition, run.started)?;
            run.left -= 1;
        }
        while run.answered() < self.plan.messages {
            let Some(event) = self.producer.next().await else {
                break;
            };
            if let Some(freed) = run.note(&event) {
                let at = Instant::now();
                for _ in 0..u64::from(freed.records).min(run.left) {
                    run.left -= 1;
                    let partition = run.next_partition(&self.plan, freed.partition);
                    load.push(&mut self.producer, partition, at)?;
                }
                run.report_progress(at, &mut on_progress);
            }
        }
        let times = measure_disk(self.plan.disk.clone()).await;
        self.sync_times.extend(times);
        Ok(run.report(self))
    }

    async fn warm_up(&mut self, load: &mut Load) -> Result<(), BenchError> {
        for partition in 0..self.plan.partitions {
            load.push(&mut self.producer, partition, Instant::now())?;
        }
        while self.producer.is_busy() && self.producer.next().await.is_some() {}
        Ok(())
    }

    /// Deletes the benchmark's topic. Fails if no broker responds, or the deletion is rejected.
    pub async fn clean_up(self) -> Result<(), BenchError> {
        let deleted = delete(&self.plan.bootstrap, &self.topic).await?;
        deleted.map_err(|source| BenchError::Delete {
            topic: self.topic,
            source,
        })
    }
}

/// Returns no samples if the disk cannot be measured.
async fn measure_disk(dir: PathBuf) -> Vec<Duration> {
    match host::thread::spawn_blocking(move || sync_time::sync_times(&dir)).await {
        Ok(Ok(times)) => times,
        _ => Vec::new(),
    }
}

async fn create(plan: &BenchPlan, topic: &str) -> Result<(), BenchError> {
    let admin = bootstrap::connect_to_controller(&plan.bootstrap, ADMIN_TIMEOUT).await?;
    let new = NewTopic {
        name: topic.to_owned(),
        partitions: Some(plan.partitions),
        ..NewTopic::default()
    };
    let created = admin.create_topic(new).await;
    created.map(|_id| ()).map_err(|source| BenchError::Create {
        topic: topic.to_owned(),
        source,
    })
}

async fn delete(
    addrs: &[BrokerAddress],
    topic: &str,
) -> Result<Result<(), CallError>, BootstrapError> {
    let admin = bootstrap::connect_to_controller(addrs, ADMIN_TIMEOUT).await?;
    Ok(admin.delete_topic(topic).await)
}

/// Sends the records. Each value starts with the number of its record. The rest is random bytes,
/// the same in all values: a single value does not compress, but a batch of them does.
struct Load {
    value: Vec<u8>,
    next: u64,
}

impl Load {
    fn new(plan: &BenchPlan) -> Self {
        let mut value = vec![0; plan.size];
        host::rng().fill_bytes(&mut value);
        Self { value, next: 0 }
    }

    fn push(
        &mut self,
        producer: &mut Producer,
        partition: u32,
        at: Instant,
    ) -> Result<(), BenchError> {
        let number = self.next.to_be_bytes();
        let stamped = self.value.len().min(number.len());
        self.value[..stamped].copy_from_slice(&number[..stamped]);
        self.next += 1;
        let record = NewRecord {
            key: None,
            value: Some(&self.value),
            ..NewRecord::default()
        };
        let pushed = producer.push(partition, record, at);
        pushed.map(|_number| ()).map_err(|source| BenchError::Push {
            size: self.value.len(),
            source,
        })
    }
}

struct BenchRun {
    started: Instant,
    last_ack: Instant,
    reported_at: Instant,
    left: u64,
    acked: u64,
    batches: u64,
    given_up: u64,
    failed_attempts: u64,
    rotation: u32,
    /// In microseconds.
    latencies: Histogram<u64>,
    max_latency: Duration,
    /// The time of each partition's last ack.
    last_acks: Vec<Option<Instant>>,
    largest_gap: Duration,
}

impl BenchRun {
    fn start(plan: &BenchPlan) -> Self {
        let now = Instant::now();
        Self {
            started: now,
            last_ack: now,
            reported_at: now,
            left: plan.messages,
            acked: 0,
            batches: 0,
            given_up: 0,
            failed_attempts: 0,
            rotation: 0,
            latencies: Histogram::new(LATENCY_DIGITS).expect("the precision is valid"),
            max_latency: Duration::ZERO,
            last_acks: vec![None; plan.partitions as usize],
            largest_gap: Duration::ZERO,
        }
    }

    fn answered(&self) -> u64 {
        self.acked + self.given_up
    }

    /// Counts an event. Returns records that are no longer in flight, so that as many new ones can
    /// be sent.
    fn note(&mut self, event: &ProducerEvent) -> Option<RecordRange> {
        match event {
            ProducerEvent::Acked(ack) => {
                self.note_ack(ack);
                Some(ack.range)
            }
            ProducerEvent::GaveUp(range) => {
                self.given_up += u64::from(range.records);
                Some(*range)
            }
            ProducerEvent::Failed(_) => {
                self.failed_attempts += 1;
                None
            }
            ProducerEvent::Unreachable(_) | ProducerEvent::Moved { .. } => None,
        }
    }

    fn note_ack(&mut self, ack: &Acked) {
        for due in &ack.due {
            let latency = ack.at.duration_since(due.at);
            let micros = latency.as_micros() as u64;
            let records = u64::from(due.records);
            let recorded = self.latencies.record_n(micros, records);
            recorded.expect("the histogram grows with its values");
            self.max_latency = self.max_latency.max(latency);
        }
        self.acked += u64::from(ack.range.records);
        self.batches += 1;
        self.last_ack = ack.at;
        let before = self.last_acks[ack.range.partition as usize].replace(ack.at);
        let gap = before.map_or(Duration::ZERO, |before| ack.at.duration_since(before));
        self.largest_gap = self.largest_gap.max(gap);
    }

    /// Returns the partition for the next record. This is `freed`, the partition of a record that
    /// was just acked or given up. With fewer records in flight than partitions, returns the
    /// partitions in turn, because otherwise some partitions would never get a record.
    fn next_partition(&mut self, plan: &BenchPlan, freed: u32) -> u32 {
        if plan.in_flight >= plan.partitions {
            return freed;
        }
        self.rotation = (self.rotation + 1) % plan.partitions;
        self.rotation
    }

    fn report_progress(&mut self, now: Instant, progress: &mut impl FnMut(Progress)) {
        if now.duration_since(self.reported_at) < PROGRESS_EVERY {
            return;
        }
        self.reported_at = now;
        progress(Progress {
            acked: self.acked,
            elapsed: now.duration_since(self.started),
        });
    }

    /// `None` if no record was acked.
    fn percentiles(&self) -> Option<Percentiles> {
        let quantile = |share| {
            let latency = Duration::from_micros(self.latencies.value_at_quantile(share));
            latency.min(self.max_latency)
        };
        (!self.latencies.is_empty()).then(|| Percentiles {
            p50: quantile(0.50),
            p95: quantile(0.95),
            p99: quantile(0.99),
            max: self.max_latency,
        })
    }

    fn report(&self, bench: &Bench) -> BenchReport {
        BenchReport {
            messages: self.acked,
            bytes: self.acked * bench.plan.size as u64,
            took: self.last_ack.duration_since(self.started),
            latency: self.percentiles(),
            records_per_batch: self.acked as f64 / self.batches.max(1) as f64,
            largest_gap: self.largest_gap,
            failed_attempts: self.failed_attempts,
            given_up: self.given_up,
            sync_p50: sync_time::median(bench.sync_times.clone()),
            load_average: bench.load_average,
        }
    }
}

impl BenchReport {
    pub fn messages_per_second(&self) -> f64 {
        self.messages as f64 / self.took.as_secs_f64().max(f64::EPSILON)
    }

    /// Acked megabytes (10^6) of values per second.
    pub fn megabytes_per_second(&self) -> f64 {
        self.bytes as f64 / 1e6 / self.took.as_secs_f64().max(f64::EPSILON)
    }
}

#[cfg(test)]
mod tests;
