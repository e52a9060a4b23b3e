//! Fake brokers for tests: a few sockets over one shared log, with leaders that a test can move.
//!
//! They check what a client must do (one batch per partition, sequence numbers without a gap, valid
//! checksums). They do not replicate and do not write to disk.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{Bytes, BytesMut};
use chronik_model::defaults::MAX_FRAME_BYTES;
use chronik_platform::host::HashMap;
use chronik_protocol::frame::{decode_request, encode_response};
use chronik_protocol::records::{patch, validate_for_append};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    ApiVersionsResponse, BrokerId, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, FetchRequest, FetchResponse, InitProducerIdResponse, ListOffsetsRequest,
    ListOffsetsResponse, MetadataRequest, MetadataResponse, ProduceRequest, ProduceResponse,
    RequestKind, ResponseKind,
};
use kafka_protocol::protocol::StrBytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::{BrokerAddress, BrokerProfile};

/// Batches per producer id that a broker remembers, to detect duplicates.
const REMEMBERED: usize = 5;
const BACKLOG: u32 = 128;

#[derive(Default)]
struct Partition {
    /// Maximum batch size; 0 for no limit.
    max_bytes: usize,
    leader: i32,
    epoch: i32,
    log: Vec<(i64, Bytes)>,
    next: i64,
    /// The last batches of each producer id: base sequence, number of records, offset.
    producers: HashMap<i64, VecDeque<(i32, i32, i64)>>,
    /// Error codes for the next produce requests, which then do not append.
    refusals: VecDeque<i16>,
    /// Error codes for the next ListOffsets requests.
    unplaced: VecDeque<i16>,
    /// Error code for the next produce request, which appends nevertheless.
    append_and_refuse: Option<i16>,
}

#[derive(Default)]
struct State {
    addrs: Vec<SocketAddr>,
    topics: BTreeMap<String, Vec<Partition>>,
    next_producer: i64,
    /// InitProducerId fails, as without a majority.
    without_identities: bool,
    /// Metadata responses name no controller, like those of a broker without a majority.
    without_controller: bool,
    /// Number of records in each received batch, in order of arrival.
    batches: Vec<i32>,
}

type Shared = Arc<Mutex<State>>;

/// A cluster of fake brokers with ids from 1.
pub(crate) struct FakeCluster {
    state: Shared,
    brokers: BTreeMap<i32, JoinSet<()>>,
    muted: Arc<Mutex<Vec<i32>>>,
    unmuted: Arc<Notify>,
    /// Bound sockets that keep the port of a killed broker. Otherwise a test that runs at the same time could get that
    /// port, and with it the requests of this test's clients.
    reservations: Vec<TcpSocket>,
}

impl FakeCluster {
    /// Starts in-process fake brokers with the ids 1 to `broker_count`, on free loopback ports.
    pub(crate) fn start(broker_count: i32) -> Self {
        let mut cluster = Self {
            state: Shared::default(),
            brokers: BTreeMap::new(),
            muted: Arc::default(),
            unmuted: Arc::default(),
            reservations: Vec::new(),
        };
        for id in 1..=broker_count {
            let listener = cluster.bind();
            cluster.state().addrs.push(listener.local_addr().unwrap());
            let mut tasks = JoinSet::new();
            let muted = (Arc::clone(&cluster.muted), Arc::clone(&cluster.unmuted));
            tasks.spawn(listen(id, listener, Arc::clone(&cluster.state), muted));
            cluster.brokers.insert(id, tasks);
        }
        cluster
    }

    fn bind(&mut self) -> TcpListener {
        let reservation = TcpSocket::new_v4().unwrap();
        reservation.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        // After the bind, so that no other socket has this port.
        reservation.set_reuseport(true).unwrap();
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseport(true).unwrap();
        socket.bind(reservation.local_addr().unwrap()).unwrap();
        if chronik_platform::HOLDS_PORTS {
            self.reservations.push(reservation);
        }
        socket.listen(BACKLOG).unwrap()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn addrs(&self) -> Vec<BrokerAddress> {
        let profile = BrokerProfile::anonymous();
        self.state()
            .addrs
            .iter()
            .map(|addr| profile.at(*addr))
            .collect()
    }

    /// Creates a topic. Brokers 1, 2 and so on lead its partitions in turn.
    pub(crate) fn create_topic(&self, name: &str, partitions: i32) {
        create(&mut self.state(), name, partitions);
    }

    /// Makes broker `new_leader` the partition's leader, and increments the leader epoch.
    pub(crate) fn move_leader(&self, topic: &str, partition: usize, new_leader: i32) {
        let mut state = self.state();
        let partition = &mut state.topics.get_mut(topic).unwrap()[partition];
        partition.leader = new_leader;
        partition.epoch += 1;
    }

    /// Makes the next Produce requests for the partition fail without appending, each with the next of `error_codes`.
    pub(crate) fn reject_next_produces(&self, topic: &str, partition: usize, error_codes: &[i16]) {
        let mut state = self.state();
        state.topics.get_mut(topic).unwrap()[partition]
            .refusals
            .extend(error_codes);
    }

    /// Makes the next ListOffsets requests for the partition fail, each with the next of `codes`.
    pub(crate) fn refuse_offsets(&self, topic: &str, partition: usize, codes: &[i16]) {
        let mut state = self.state();
        state.topics.get_mut(topic).unwrap()[partition]
            .unplaced
            .extend(codes);
    }

    /// Returns how many injected ListOffsets errors are still queued for the partition. `refuse_offsets` queues them.
    pub(crate) fn queued_offset_errors(&self, topic: &str, partition: usize) -> usize {
        self.state().topics[topic][partition].unplaced.len()
    }

    /// Makes the fake brokers respond to all further InitProducerId requests with COORDINATOR_NOT_AVAILABLE.
    pub(crate) fn refuse_producer_ids(&self) {
        self.state().without_identities = true;
    }

    /// Makes all later Metadata responses report that there is no controller.
    pub(crate) fn forget_controller(&self) {
        self.state().without_controller = true;
    }

    /// Rejects batches above `max_bytes`, as the topic config `max.message.bytes` does.
    pub(crate) fn limit_batch_size(&self, topic: &str, max_bytes: usize) {
        for partition in self.state().topics.get_mut(topic).unwrap() {
            partition.max_bytes = max_bytes;
        }
    }

    /// Makes the next Produce request for the partition append its batch, but return the error `code`.
    pub(crate) fn append_and_refuse(&self, topic: &str, partition: usize, code: i16) {
        let mut state = self.state();
        state.topics.get_mut(topic).unwrap()[partition].append_and_refuse = Some(code);
    }

    /// Stops a broker and closes its sockets. Panics if it is not running.
    pub(crate) async fn kill(&mut self, broker: i32) {
        self.brokers.remove(&broker).unwrap().shutdown().await;
    }

    /// Simulates a hung broker: it stops reading requests, but keeps its sockets open.
    pub(crate) fn hang(&self, broker: i32) {
        self.muted.lock().unwrap().push(broker);
    }

    /// Number of records in each received batch, in order of arrival.
    pub(crate) fn batch_record_counts(&self) -> Vec<i32> {
        self.state().batches.clone()
    }

    pub(crate) fn topics(&self) -> Vec<String> {
        self.state().topics.keys().cloned().collect()
    }

    /// Resets the partition's producer state, as a broker that lost acked batches would.
    pub(crate) fn forget_producers(&self, topic: &str, partition: usize) {
        let mut state = self.state();
        let partition = &mut state.topics.get_mut(topic).unwrap()[partition];
        for batches in partition.producers.values_mut() {
            *batches = VecDeque::from([(0, 0, 0)]);
        }
    }
}

type MutedBrokers = (Arc<Mutex<Vec<i32>>>, Arc<Notify>);

async fn listen(id: i32, listener: TcpListener, state: Shared, muted: MutedBrokers) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let state = Arc::clone(&state);
        let muted = muted.clone();
        connections.spawn(async move {
            // Ends when the client disconnects.
            let _ = serve(id, stream, &state, &muted).await;
        });
    }
}

async fn serve(
    id: i32,
    mut stream: TcpStream,
    state: &Shared,
    muted: &MutedBrokers,
) -> std::io::Result<()> {
    loop {
        let length = stream.read_i32().await?;
        if length as usize > MAX_FRAME_BYTES {
            return Ok(());
        }
        let mut frame = BytesMut::zeroed(usize::try_from(length).unwrap());
        stream.read_exact(&mut frame).await?;
        while muted.0.lock().unwrap().contains(&id) {
            muted.1.notified().await;
        }
        let request = decode_request(frame.freeze()).unwrap();
        let answer = answer(id, &mut state.lock().unwrap(), request.body);
        let frame = encode_response(&request.head, &answer).unwrap();
        stream.write_all(&frame).await?;
    }
}

fn answer(id: i32, state: &mut State, request: RequestKind) -> ResponseKind {
    match request {
        RequestKind::ApiVersions(_) => ResponseKind::ApiVersions(ApiVersionsResponse::default()),
        RequestKind::Metadata(asked) => ResponseKind::Metadata(metadata(state, asked)),
        RequestKind::InitProducerId(_) => {
            state.next_producer += 1;
            let code = if state.without_identities { 15 } else { 0 };
            let id = state.next_producer.into();
            let answer = InitProducerIdResponse::default().with_producer_id(id);
            ResponseKind::InitProducerId(answer.with_error_code(code))
        }
        RequestKind::Produce(asked) => ResponseKind::Produce(produce(id, state, asked)),
        RequestKind::Fetch(asked) => ResponseKind::Fetch(fetch(state, asked)),
        RequestKind::ListOffsets(asked) => ResponseKind::ListOffsets(list(state, asked)),
        RequestKind::CreateTopics(asked) => ResponseKind::CreateTopics(create_all(state, asked)),
        RequestKind::DeleteTopics(asked) => ResponseKind::DeleteTopics(delete_all(state, asked)),
        other => panic!("no test asks for {other:?}"),
    }
}

fn create(state: &mut State, name: &str, partitions: i32) {
    let brokers = state.addrs.len() as i32;
    let partition = |index| Partition {
        leader: index % brokers + 1,
        epoch: 1,
        ..Partition::default()
    };
    let partitions = (0..partitions).map(partition).collect();
    state.topics.insert(name.to_owned(), partitions);
}

fn create_all(state: &mut State, asked: CreateTopicsRequest) -> CreateTopicsResponse {
    let mut created = Vec::new();
    for topic in asked.topics {
        create(state, &topic.name.to_string(), topic.num_partitions);
        created.push(CreatableTopicResult::default().with_name(topic.name));
    }
    CreateTopicsResponse::default().with_topics(created)
}

fn delete_all(state: &mut State, asked: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let mut deleted = Vec::new();
    for name in asked.topic_names {
        let code = state.topics.remove(&name.to_string()).map_or(3, |_| 0);
        let result = DeletableTopicResult::default().with_name(Some(name));
        deleted.push(result.with_error_code(code));
    }
    DeleteTopicsResponse::default().with_responses(deleted)
}

fn metadata(state: &State, asked: MetadataRequest) -> MetadataResponse {
    let broker = |(id, addr): (i32, &SocketAddr)| {
        MetadataResponseBroker::default()
            .with_node_id(BrokerId(id))
            .with_host(StrBytes::from_string(addr.ip().to_string()))
            .with_port(i32::from(addr.port()))
    };
    let names: Vec<String> = match asked.topics {
        None => state.topics.keys().cloned().collect(),
        Some(topics) => topics
            .into_iter()
            .map(|topic| topic.name.unwrap().to_string())
            .collect(),
    };
    let topics = names.into_iter().map(|name| described(state, &name));
    MetadataResponse::default()
        .with_controller_id(BrokerId(if state.without_controller { -1 } else { 1 }))
        .with_brokers((1..).zip(&state.addrs).map(broker).collect())
        .with_topics(topics.collect())
}

fn described(state: &State, name: &str) -> MetadataResponseTopic {
    let topic = MetadataResponseTopic::default().with_name(Some(super::admin::topic_name(name)));
    let Some(partitions) = state.topics.get(name) else {
        return topic.with_error_code(3);
    };
    let partition = |(index, partition): (i32, &Partition)| {
        MetadataResponsePartition::default()
            .with_partition_index(index)
            .with_leader_id(BrokerId(partition.leader))
            .with_leader_epoch(partition.epoch)
    };
    topic.with_partitions((0..).zip(partitions).map(partition).collect())
}

fn produce(id: i32, state: &mut State, asked: ProduceRequest) -> ProduceResponse {
    let mut topics = Vec::new();
    for topic in asked.topic_data {
        let mut results = Vec::new();
        for data in topic.partition_data {
            let batch = data.records.unwrap();
            let header = validate_for_append(&batch, 1 << 20).unwrap();
            state.batches.push(header.count);
            let partitions = state.topics.get_mut(&topic.name.to_string()).unwrap();
            let partition = &mut partitions[data.index as usize];
            let result = PartitionProduceResponse::default().with_index(data.index);
            results.push(match partition.produce(id, &batch) {
                Ok(offset) => result.with_base_offset(offset),
                Err(code) => result.with_base_offset(-1).with_error_code(code),
            });
        }
        let result = TopicProduceResponse::default().with_name(topic.name);
        topics.push(result.with_partition_responses(results));
    }
    ProduceResponse::default().with_responses(topics)
}

impl Partition {
    fn produce(&mut self, broker: i32, batch: &Bytes) -> Result<i64, i16> {
        if self.leader != broker {
            return Err(6);
        }
        if let Some(code) = self.refusals.pop_front() {
            return Err(code);
        }
        if self.max_bytes > 0 && batch.len() > self.max_bytes {
            return Err(10);
        }
        let offset = self.append(batch)?;
        self.append_and_refuse.take().map_or(Ok(offset), Err)
    }

    fn append(&mut self, batch: &Bytes) -> Result<i64, i16> {
        let header = validate_for_append(batch, 1 << 20).unwrap();
        if header.is_idempotent() {
            let window = self.producers.entry(header.producer_id).or_default();
            let same = |(sequence, count, _): &&(i32, i32, i64)| {
                (*sequence, *count) == (header.base_sequence, header.count)
            };
            if let Some((_, _, offset)) = window.iter().find(same) {
                return Ok(*offset);
            }
            let due = window
                .back()
                .map_or(0, |(sequence, count, _)| sequence + count);
            if header.base_sequence != due {
                return Err(45);
            }
            window.push_back((header.base_sequence, header.count, self.next));
            if window.len() > REMEMBERED {
                window.pop_front();
            }
        }
        let offset = self.next;
        let mut stored = BytesMut::from(&batch[..]);
        patch(&mut stored, offset, self.epoch);
        self.log.push((offset, stored.freeze()));
        self.next += i64::from(header.count);
        Ok(offset)
    }

    /// Returns whole batches, from the one that contains `offset` until they have `max` bytes.
    fn read(&self, offset: i64, max: usize) -> Bytes {
        let from = self
            .log
            .partition_point(|(base, _)| *base <= offset)
            .saturating_sub(1);
        let mut records = BytesMut::new();
        for (_, batch) in self.log.iter().skip(from) {
            if records.len() < max {
                records.extend_from_slice(batch);
            }
        }
        records.freeze()
    }
}

fn fetch(state: &mut State, asked: FetchRequest) -> FetchResponse {
    let mut topics = Vec::new();
    for topic in asked.topics {
        let partitions = state.topics.get(&topic.topic.to_string()).unwrap();
        let mut results = Vec::new();
        for wanted in topic.partitions {
            let partition = &partitions[wanted.partition as usize];
            let data = PartitionData::default()
                .with_partition_index(wanted.partition)
                .with_high_watermark(partition.next)
                .with_last_stable_offset(partition.next)
                .with_log_start_offset(0);
            let max = wanted.partition_max_bytes as usize;
            results.push(match wanted.fetch_offset {
                offset if offset > partition.next => data.with_error_code(1),
                offset if offset == partition.next => data.with_records(Some(Bytes::new())),
                offset => data.with_records(Some(partition.read(offset, max))),
            });
        }
        let result = FetchableTopicResponse::default().with_topic(topic.topic);
        topics.push(result.with_partitions(results));
    }
    FetchResponse::default().with_responses(topics)
}

fn list(state: &mut State, asked: ListOffsetsRequest) -> ListOffsetsResponse {
    let mut topics = Vec::new();
    for topic in asked.topics {
        let partitions = state.topics.get_mut(&topic.name.to_string()).unwrap();
        let mut results = Vec::new();
        for wanted in topic.partitions {
            let partition = &mut partitions[wanted.partition_index as usize];
            let next = partition.next;
            let code = partition.unplaced.pop_front();
            results.push(
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(wanted.partition_index)
                    .with_error_code(code.unwrap_or(0))
                    .with_offset(if wanted.timestamp == -2 { 0 } else { next }),
            );
        }
        let result = ListOffsetsTopicResponse::default().with_name(topic.name);
        topics.push(result.with_partitions(results));
    }
    ListOffsetsResponse::default().with_topics(topics)
}
