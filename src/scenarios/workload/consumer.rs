//! Consumers that record each of their fetches in the history as a [`Read`].
//!
//! Clients read from the leader only. A follower learns the high watermark later, so a client that
//! switched to a follower could see the high watermark go back.

use std::sync::Arc;
use std::time::Duration;

use chronik_client::ClientError;
use chronik_client::consumer::partition_data;
use chronik_client::consumer::{FETCH_BYTES, FetchOptions, Position, fetch_request};
use kafka_protocol::messages::FetchResponse;
use tokio::sync::watch;

use super::contents::{Bounds, decode_records, last_stable_lag};
use super::route::BrokerRotation;
use super::{LoadTopic, RunContext};
use crate::history::{AssignmentId, ClientId, Event, Read, ReadAnswer, TopicPartition};

/// The broker may hold a fetch for [`FetchOptions::wait`]. The client waits this much longer for
/// the response.
const GRACE: Duration = Duration::from_millis(400);
/// The [`Bounds::to`] with which [`decode_records`] returns all fetched records. No offset in a scenario is
/// this high.
const NO_END: i64 = 1 << 48;
/// Under load these values limit a consumer to some tens of fetches a second, so that the history
/// stays small.
const LARGE_FETCH: FetchOptions = FetchOptions {
    bytes: 16 << 10,
    wait: Duration::from_millis(25),
    most: FETCH_BYTES,
};
/// A fetch that is sent only for the high watermark in its response.
const SMALL_FETCH: FetchOptions = FetchOptions {
    bytes: 1,
    wait: Duration::ZERO,
    most: 1,
};
/// Time between two fetches that poll the high watermark.
const POLL_EVERY: Duration = Duration::from_millis(50);

/// The client that reads, and how the partition was assigned to it.
#[derive(Debug, Clone)]
pub(super) struct ReaderIdentity {
    pub client: ClientId,
    pub assignment: AssignmentId,
}

/// A client's position in one partition.
#[derive(Debug)]
pub(super) struct Cursor {
    context: RunContext,
    topic: Arc<str>,
    pub partition: TopicPartition,
    route: BrokerRotation,
    pub position: i64,
}

impl Cursor {
    /// Creates a reader of one partition that begins at `start_offset`.
    pub(super) fn new(
        context: &RunContext,
        topic: &LoadTopic,
        partition: TopicPartition,
        start_offset: i64,
    ) -> Self {
        let leader = context.leaders.leader_of(partition);
        Self {
            context: context.clone(),
            topic: Arc::clone(&topic.name),
            partition,
            route: context.route(leader, 0),
            position: start_offset,
        }
    }

    /// Consumes the partition without a consumer group, starting at [`Self::position`]. Retries failed fetches, and
    /// runs until the task is aborted. The fetches are recorded in the history, where `client` identifies this
    /// consumer.
    pub(super) async fn consume_forever(mut self, client: ClientId) {
        let assignment = AssignmentId::Own(0);
        let reader = ReaderIdentity { client, assignment };
        loop {
            self.fetch_once(&reader, LARGE_FETCH).await;
            self.context.recorder.pause_for_load().await;
        }
    }

    /// Polls the partition's high watermark with Fetch requests, and records each response in the history as a read by
    /// `client`. Continues after a failed poll. Once `stop` is true, polls one last time and returns.
    ///
    /// Always fetches from offset 0, because a fetch at the previous high watermark would fail if the high watermark
    /// had decreased (KIP-392).
    pub(super) async fn poll_high_watermark(
        mut self,
        client: ClientId,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut ticks = tokio::time::interval(POLL_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        for number in 0.. {
            let is_last = tokio::select! {
                biased;
                _stopped = stop.wait_for(|is_stopped| *is_stopped) => true,
                _tick = ticks.tick() => false,
            };
            let assignment = AssignmentId::Own(number);
            self.position = 0;
            self.fetch_once(&ReaderIdentity { client, assignment }, SMALL_FETCH)
                .await;
            if is_last {
                return;
            }
            ticks.reset_after(POLL_EVERY + 2 * self.context.recorder.load_pause());
        }
    }

    /// Fetches once from the partition's leader, and moves the cursor past the returned records. Adds the fetch to the
    /// scenario's history as a read by `reader`. Backs off before returning if no leader is known, the fetch fails, or
    /// the broker throttles the client.
    pub(super) async fn fetch_once(&mut self, reader: &ReaderIdentity, options: FetchOptions) {
        match self.context.leaders.leader_of(self.partition) {
            Some(leader) => self.route.switch_to(leader),
            // Wait until a leader is known. Other replicas could return an older high watermark
            // than this client has seen.
            None => return tokio::time::sleep(self.context.recorder.retry_pause()).await,
        }
        let offset = self.position;
        let broker = self.route.broker();
        let position = Position {
            partition: self.partition.1,
            offset,
        };
        let request = fetch_request(&self.topic, &[position], options);
        let Ok(line) = self.route.get_or_connect().await else {
            return tokio::time::sleep(self.context.recorder.retry_pause()).await;
        };
        let sent = self.context.recorder.now();
        let timeout = self.context.recorder.extend_timeout(options.wait + GRACE);
        let response = line.connection.call(request, timeout).await;
        let answered = self.context.recorder.now();
        if let Err(error) = &response {
            self.route.record_failure(error);
        }
        let pause = response.as_ref().ok().and_then(|answer| {
            self.context
                .recorder
                .throttle_pause(answer.throttle_time_ms)
        });
        let answer = self.take(response);
        let failed = !matches!(answer, ReadAnswer::Records { .. });
        self.context.recorder.record(Event::Read(Read {
            client: reader.client,
            assignment: reader.assignment.clone(),
            partition: self.partition,
            offset,
            sent,
            answered,
            broker,
            answer,
        }));
        if let Some(pause) = pause.or(failed.then_some(self.context.recorder.retry_pause())) {
            tokio::time::sleep(pause).await;
        }
    }

    /// Converts a response for the history, and moves the position to the offset after its records.
    fn take(&mut self, response: Result<FetchResponse, ClientError>) -> ReadAnswer {
        let data =
            match response.map(|answer| partition_data(answer, &self.topic, self.partition.1)) {
                Ok(Ok(data)) => data,
                Ok(Err(code)) => return ReadAnswer::Error { code },
                Err(error) => {
                    let why = error.to_string();
                    return ReadAnswer::Lost { why };
                }
            };
        let high_watermark = data.high_watermark;
        let log_start = data.log_start_offset;
        let last_stable_lag = last_stable_lag(&data);
        let bounds = Bounds {
            from: self.position,
            to: NO_END,
        };
        let fetched = decode_records(data, bounds, self.context.run, 0);
        self.position = fetched.next;
        ReadAnswer::Records {
            high_watermark,
            last_stable_lag,
            log_start,
            records: fetched.records,
        }
    }
}
