//! A session of a transactional id. In each transaction it reads records of one partition, writes as
//! many to another topic, and commits its position.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use chronik_client::ErrorCode;
use chronik_client::admin::{CoordinatorOf, ProducerIdentity};
use chronik_client::consumer::FetchOptions;
use chronik_client::group::offsets;
use chronik_client::transactions::{TransactionProtocol, TransactionalProducer, init_request};
use chronik_model::NodeId;
use chronik_protocol::records::TransactionResult;
use chronik_supervisor::wait::Unmet;
use futures::future::join_all;
use kafka_protocol::messages::{
    InitProducerIdResponse, OffsetFetchResponse, TransactionalId, TxnOffsetCommitResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::consumer::{Cursor, ReaderIdentity};
use super::coordinator::{CoordinatorClient, FinalAnswer};
use super::output::Output;
use super::partition_producer::Producer;
use super::recorder::PendingEntry;
use super::{LoadTopic, RunContext, group_of};
use crate::history::{
    AssignmentId, ClientId, Commit, CommitOutcome, CommittedOffset, Event, Micros, TopicPartition,
    Transaction, TransactionOutcome,
};

/// The coordinator aborts a transaction that takes longer. This is longer than all waits of a
/// scenario while it keeps one open.
pub const TRANSACTION_TIMEOUT: Duration = Duration::from_mins(5);

/// What all sessions of a processor have in common.
#[derive(Debug)]
pub(super) struct ProcessorConfig {
    pub context: RunContext,
    /// The topic and the partition to process.
    pub input_topic: LoadTopic,
    pub input: TopicPartition,
    pub output: LoadTopic,
    /// Bytes of each value.
    pub size: usize,
    /// The sessions use these in turn. There is at least one.
    pub protocols: &'static [TransactionProtocol],
}

impl ProcessorConfig {
    /// Limits the records of a transaction. A processor that catches up must still commit often, or its
    /// group would count as not served. With fewer than 64 records in each, it would not catch up.
    fn fetch(&self) -> FetchOptions {
        FetchOptions {
            bytes: 1,
            wait: Duration::from_millis(25),
            most: (64 * self.size).clamp(256 << 10, 1 << 20) as i32,
        }
    }

    fn transactional_id(&self) -> Arc<str> {
        Arc::from(format!("{}-{}", self.input_topic.name, self.input.1))
    }
}

/// How a session ends a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// Commits if every step has succeeded, or else aborts.
    Commit,
    Abort,
    /// Commits although steps have failed, to test that the coordinator rejects it.
    CommitAnyway,
}

#[derive(Debug)]
pub(super) struct Session {
    config: Arc<ProcessorConfig>,
    client: ClientId,
    began: Micros,
    producer: TransactionalProducer,
    transactions: CoordinatorClient,
    offsets: CoordinatorClient,
    cursor: Cursor,
    /// Where the next transaction begins.
    position: i64,
    /// Increases each time the session reads records again.
    generation: i32,
    outputs: Vec<Output>,
}

/// A transaction that has written some of its records.
#[derive(Debug)]
pub(super) struct OpenTransaction {
    pending: PendingEntry<Transaction>,
    /// The first step that a broker has rejected.
    failure: Option<String>,
}

impl OpenTransaction {
    /// Whether the transaction has written any records so far.
    pub(super) fn has_written(&self) -> bool {
        !self.pending.entry.values.is_empty()
    }

    fn note(&mut self, step: &str, code: i16) {
        if code != 0 {
            let failure = || format!("{step} was rejected: {}", ErrorCode(code));
            self.failure.get_or_insert_with(failure);
        }
    }
}

impl Session {
    /// Starts a session of the test client that consumes and produces in transactions (KIP-98). Sends InitProducerId to
    /// fence earlier producers with the same transactional id. Reading resumes at the committed input offset.
    ///
    /// Retries failed requests until they succeed, without a time limit.
    pub(super) async fn begin(
        config: &Arc<ProcessorConfig>,
        protocol: TransactionProtocol,
    ) -> Self {
        let context = &config.context;
        let id = config.transactional_id();
        let group = group_of(&config.input_topic);
        let id_on_wire = TransactionalId(StrBytes::from_string(id.to_string()));
        let mut transactions = CoordinatorClient::new(context, CoordinatorOf::TransactionalId, id);
        let code = |answer: &InitProducerIdResponse| answer.error_code;
        let init = init_request(&id_on_wire, TRANSACTION_TIMEOUT);
        let answer = transactions.call_until_ok(init, code).await.answer;
        let producer = TransactionalProducer {
            id: id_on_wire,
            protocol,
            identity: ProducerIdentity {
                id: answer.producer_id.0,
                epoch: answer.producer_epoch,
            },
        };
        let began = context.recorder.now();
        let client = context.recorder.next_client();
        let of = CoordinatorOf::Group;
        let mut offsets = CoordinatorClient::new(context, of, Arc::from(group));
        let position = committed(config, client, &mut offsets).await;
        let attempts = AtomicU64::new(0);
        let sender = Arc::new(Producer { client, attempts });
        let outputs = config
            .output
            .all_partitions()
            .map(|partition| Output::new(config, &sender, partition));
        Self {
            client,
            began,
            producer,
            transactions,
            offsets,
            cursor: Cursor::new(context, &config.input_topic, config.input, position),
            position,
            generation: 0,
            outputs: outputs.collect(),
            config: Arc::clone(config),
        }
    }

    /// Fetches input records for the session's next transaction. Returns whether any are ready to process. A failed
    /// fetch adds no records, and the caller can try again.
    pub(super) async fn fetch_input(&mut self) -> bool {
        let assignment = AssignmentId::Group {
            group: Arc::from(group_of(&self.config.input_topic)),
            generation: self.generation,
        };
        let client = self.client;
        let reader = ReaderIdentity { client, assignment };
        self.cursor.fetch_once(&reader, self.config.fetch()).await;
        self.cursor.position > self.position
    }

    /// Whether every record acked so far in the input partition was processed in a committed transaction.
    pub(super) fn has_processed_all(&self) -> bool {
        let recorder = &self.config.context.recorder;
        self.position >= recorder.acked_end(self.config.input)
    }

    /// Begins a consume-transform-produce transaction for the input records read so far, and leaves it partly written:
    /// only the first output partition gets its records. Pass the result to [`Self::end_transaction`] to write the
    /// rest. A broker error is kept in the result until then.
    pub(super) async fn begin_transaction(&mut self) -> OpenTransaction {
        let recorder = &self.config.context.recorder;
        let now = recorder.now();
        let transaction = Transaction {
            client: self.client,
            transactional_id: self.config.transactional_id(),
            session: self.began,
            input: self.config.input,
            from: self.position,
            end: self.cursor.position,
            values: Vec::new(),
            sent: now,
            answered: None,
            outcome: TransactionOutcome::Aborted,
        };
        let mut open = OpenTransaction {
            pending: PendingEntry::new(recorder, transaction),
            failure: None,
        };
        if self.producer.protocol == TransactionProtocol::Classic {
            self.add_partitions(&mut open).await;
        }
        write(&mut self.outputs[..1], &self.producer, &mut open).await;
        open
    }

    async fn add_partitions(&mut self, open: &mut OpenTransaction) {
        let output = &self.config.output;
        let request = self
            .producer
            .add_partitions(&output.name, output.partitions);
        let added = self.transactions.call(request, |answer| {
            answer
                .results_by_topic_v3_and_below
                .iter()
                .flat_map(|topic| &topic.results_by_partition)
                .map(|partition| partition.partition_error_code)
                .find(|code| *code != 0)
                .unwrap_or(0)
        });
        open.note("AddPartitionsToTxn", added.await.code);
        let request = self
            .producer
            .add_offsets_request(&group_of(&self.config.input_topic));
        let added = self.transactions.call(request, |answer| answer.error_code);
        open.note("AddOffsetsToTxn", added.await.code);
    }

    /// Finishes a consume-transform-produce transaction: writes its remaining output records, adds the consumed offset
    /// to it, and commits or aborts as `ending` specifies. Fails if a broker rejected any request of the transaction.
    /// Do not use this session again after a failure.
    pub(super) async fn end_transaction(
        &mut self,
        mut open_transaction: OpenTransaction,
        ending: Ending,
    ) -> Result<(), Unmet> {
        let position = (self.config.input.1, open_transaction.pending.entry.end);
        let group = group_of(&self.config.input_topic);
        let topic = &self.config.input_topic.name;
        let request = self.producer.offset_commit_request(&group, topic, position);
        let ((), offset) = tokio::join!(
            write(
                &mut self.outputs[1..],
                &self.producer,
                &mut open_transaction
            ),
            self.offsets.call(request, offset_code),
        );
        open_transaction.note("TxnOffsetCommit", offset.code);
        let result = match ending {
            Ending::Commit if open_transaction.failure.is_some() => TransactionResult::Abort,
            Ending::Commit | Ending::CommitAnyway => TransactionResult::Commit,
            Ending::Abort => TransactionResult::Abort,
        };
        self.end(&mut open_transaction, result).await;
        if open_transaction.pending.entry.outcome == TransactionOutcome::Committed {
            self.position = self.cursor.position;
        } else {
            self.cursor.position = self.position;
            self.generation += 1;
        }
        open_transaction
            .failure
            .take()
            .map(Unmet::Observed)
            .map_or(Ok(()), Err)
    }

    async fn end(&mut self, open: &mut OpenTransaction, result: TransactionResult) {
        let recorder = &self.config.context.recorder;
        let transaction = &mut open.pending.entry;
        transaction.sent = recorder.now();
        let mut commit = (result == TransactionResult::Commit).then(|| {
            let why = "the scenario ended before a response";
            transaction.outcome = TransactionOutcome::Unknown { why: why.into() };
            PendingEntry::new(recorder, self.commit(transaction.sent, why))
        });
        let request = self.producer.end_request(result);
        let ended = self
            .transactions
            .call(request, |response| response.error_code)
            .await;
        let answered = recorder.now();
        transaction.answered = Some(answered);
        if let Some(commit) = &mut commit {
            let commit = &mut commit.entry;
            commit.answered = answered;
            commit.broker = ended.broker;
            (transaction.outcome, commit.outcome) = outcomes(&ended);
        }
        if ended.code == 0 && self.producer.protocol == TransactionProtocol::NewEpochs {
            self.producer.identity = ProducerIdentity {
                id: ended.answer.producer_id.0,
                epoch: ended.answer.producer_epoch,
            };
        }
        open.note("EndTxn", ended.code);
    }

    /// The commit of the position, which takes effect with the transaction.
    fn commit(&self, sent: Micros, why: &str) -> Commit {
        Commit {
            client: self.client,
            group: Arc::from(group_of(&self.config.input_topic)),
            generation: self.generation,
            partition: self.config.input,
            offset: self.cursor.position,
            sent,
            answered: sent,
            broker: NodeId::default(),
            outcome: CommitOutcome::Unknown { why: why.into() },
        }
    }
}

/// Writes new records to some partitions at the same time.
async fn write(
    outputs: &mut [Output],
    producer: &TransactionalProducer,
    open: &mut OpenTransaction,
) {
    let transaction = &mut open.pending.entry;
    let processed = (transaction.end - transaction.from) as u32;
    let writes: Vec<_> = outputs
        .iter_mut()
        .filter_map(|output| {
            let values = output.allocate_ids(processed)?;
            transaction.values.push(values);
            Some(output.write(producer, values))
        })
        .collect();
    for code in join_all(writes).await {
        open.note("Produce", code);
    }
}

fn offset_code(answer: &TxnOffsetCommitResponse) -> i16 {
    answer
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .next()
        .map_or(ErrorCode::UNKNOWN_SERVER_ERROR.0, |result| {
            result.error_code
        })
}

/// The outcome of a commit, for the transaction and for its offset.
fn outcomes<A>(ended: &FinalAnswer<A>) -> (TransactionOutcome, CommitOutcome) {
    match ended.code {
        0 => (TransactionOutcome::Committed, CommitOutcome::Ok),
        // An earlier attempt may have committed it.
        code if ended.is_repeated => {
            let why = ErrorCode(code).to_string();
            let outcome = TransactionOutcome::Unknown { why: why.clone() };
            (outcome, CommitOutcome::Unknown { why })
        }
        code => (TransactionOutcome::Aborted, CommitOutcome::Failed { code }),
    }
}

/// Reads the committed offset of the processor's partition, and records it.
async fn committed(
    config: &ProcessorConfig,
    client: ClientId,
    coordinator: &mut CoordinatorClient,
) -> i64 {
    let group = group_of(&config.input_topic);
    let partition = config.input;
    let question = offsets::fetch_request(&group, &config.input_topic.name, &[partition.1]);
    let code = |answer: &OffsetFetchResponse| {
        offsets::committed_offsets(answer, &config.input_topic.name)
            .err()
            .unwrap_or(0)
    };
    let recorder = &config.context.recorder;
    let sent = recorder.now();
    let question = question.with_require_stable(true);
    let found = coordinator.call_until_ok(question, code).await;
    let offsets =
        offsets::committed_offsets(&found.answer, &config.input_topic.name).unwrap_or_default();
    let offset = offsets.get(&partition.1).copied().flatten();
    recorder.record(Event::Committed(CommittedOffset {
        client,
        group: Arc::from(group),
        partition,
        sent,
        answered: recorder.now(),
        broker: found.broker,
        offset,
    }));
    offset.unwrap_or(0)
}
