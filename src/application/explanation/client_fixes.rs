//! How each client library spells a change. `compat/run fixes` applies each row to an example, which must then pass.

use crate::library::Library;

/// A change that is a setting or a call of the client library.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientChange {
    /// Switch off auto commit (and any call that commits as it reads), and commit each record after its write has succeeded.
    CommitAfterWrite,
    /// Wait for the acknowledgment of each send, and check its result.
    AwaitSend,
    /// Process a record again after its handler has failed, instead of going on with the next one.
    RetryRecord,
    StartAtEarliest,
    ReadCommitted,
    /// Keep retries of the producer in order.
    Idempotence,
    AllAcks,
    /// Commit the offsets in the transaction that writes the outputs.
    OffsetsInTransaction,
}

/// Each text is one or two full sentences, with code in backticks.
pub(super) const CLIENT_FIXES: &[(Library, ClientChange, &str)] = &[
    (
        Library::Java,
        ClientChange::CommitAfterWrite,
        "Set `enable.auto.commit=false`. After the write, pass the record's offset + 1 to `commitSync(offsets)`. A plain `commitSync()` commits all polled records.",
    ),
    (
        Library::Java,
        ClientChange::AwaitSend,
        "Commit a record only after the `Future` of its `send()` is done, and `get()` has not thrown. `flush()` does not report a failed send.",
    ),
    (
        Library::Java,
        ClientChange::RetryRecord,
        "After a failure, call `seek(partition, record.offset())`, and drop that partition's later records of this `poll()`. Without a seek, `poll()` goes on after them.",
    ),
    (
        Library::Java,
        ClientChange::StartAtEarliest,
        "Set `auto.offset.reset=earliest`. The default is `latest`.",
    ),
    (
        Library::Java,
        ClientChange::ReadCommitted,
        "Set `isolation.level=read_committed` in the consumer. The default is `read_uncommitted`.",
    ),
    (
        Library::Java,
        ClientChange::Idempotence,
        "Set `enable.idempotence=true` in the producer. It needs `acks=all`.",
    ),
    (
        Library::Java,
        ClientChange::AllAcks,
        "Set `acks=all` in the producer.",
    ),
    (
        Library::Java,
        ClientChange::OffsetsInTransaction,
        "Call `sendOffsetsToTransaction(offsets, consumer.groupMetadata())` before `commitTransaction()`, instead of `commitSync()`.",
    ),
    (
        Library::Spring,
        ClientChange::CommitAfterWrite,
        "Finish the write before the listener returns. With a manual `spring.kafka.listener.ack-mode`, call `acknowledge()` only after the write.",
    ),
    (
        Library::Spring,
        ClientChange::AwaitSend,
        "Call `join()` on the future that `KafkaTemplate.send()` returns, so that the listener waits for the ack and throws if the send fails.",
    ),
    (
        Library::Spring,
        ClientChange::RetryRecord,
        "Let the listener throw, and add a bean `new DefaultErrorHandler(new FixedBackOff(1000, UNLIMITED_ATTEMPTS))`. The default skips a record after ten attempts.",
    ),
    (
        Library::Spring,
        ClientChange::StartAtEarliest,
        "Set `spring.kafka.consumer.auto-offset-reset=earliest`. The default is `latest`.",
    ),
    (
        Library::Spring,
        ClientChange::ReadCommitted,
        "Set `spring.kafka.consumer.isolation-level=read_committed`. The default is `read_uncommitted`.",
    ),
    (
        Library::Spring,
        ClientChange::AllAcks,
        "Set `spring.kafka.producer.acks=all`.",
    ),
    (
        Library::Spring,
        ClientChange::OffsetsInTransaction,
        "Set `spring.kafka.producer.transaction-id-prefix`, with another value in each instance. The listener container then commits the offsets in its transaction.",
    ),
    (
        Library::KafkaStreams,
        ClientChange::OffsetsInTransaction,
        "Set `processing.guarantee=exactly_once_v2`. The default is `at_least_once`.",
    ),
    (
        Library::Librdkafka,
        ClientChange::CommitAfterWrite,
        "Set `enable.auto.commit=false`. After the write, call `commit(message=message)`. A plain `commit()` commits all polled messages.",
    ),
    (
        Library::Librdkafka,
        ClientChange::AwaitSend,
        "Pass `on_delivery` to `produce()`, and commit only after that callback has reported no error. `flush()` does not raise for a failed message.",
    ),
    (
        Library::Librdkafka,
        ClientChange::RetryRecord,
        "After a failure, call `seek(TopicPartition(message.topic(), message.partition(), message.offset()))`. Without a seek, `poll()` returns the next message.",
    ),
    (
        Library::Librdkafka,
        ClientChange::StartAtEarliest,
        "Set `auto.offset.reset=earliest`. The default is `latest`.",
    ),
    (
        Library::Librdkafka,
        ClientChange::ReadCommitted,
        "Set `isolation.level=read_committed` in the consumer, which is the default.",
    ),
    (
        Library::Librdkafka,
        ClientChange::Idempotence,
        "Set `enable.idempotence=true`. Also set `enable.gapless.guarantee=true`, so that no message overtakes one that has failed for good. Such a failure is then a fatal error. Exit when `error_cb` reports one, because `flush()` may never return.",
    ),
    (
        Library::Librdkafka,
        ClientChange::AllAcks,
        "Set `acks=all` in the producer, which is the default.",
    ),
    (
        Library::Librdkafka,
        ClientChange::OffsetsInTransaction,
        "Call `send_offsets_to_transaction(offsets, consumer.consumer_group_metadata())` before `commit_transaction()`, instead of `commit()`.",
    ),
    (
        Library::KafkaJs,
        ClientChange::CommitAfterWrite,
        "Use `await` on the write inside `eachMessage`. When the handler returns, kafkajs marks the message for its next commit.",
    ),
    (
        Library::KafkaJs,
        ClientChange::AwaitSend,
        "Use `await producer.send(...)` inside `eachMessage`, and do not catch its error.",
    ),
    (
        Library::KafkaJs,
        ClientChange::RetryRecord,
        "Rethrow the error in `eachMessage`, so that kafkajs delivers the message again. If the handler catches the error, kafkajs commits the message.",
    ),
    (
        Library::KafkaJs,
        ClientChange::StartAtEarliest,
        "Pass `fromBeginning: true` to `consumer.subscribe()`. The default is `false`.",
    ),
    (
        Library::KafkaJs,
        ClientChange::ReadCommitted,
        "Pass `readUncommitted: false` to `kafka.consumer()`, which is the default.",
    ),
    (
        Library::KafkaJs,
        ClientChange::AllAcks,
        "Pass `acks: -1` to `producer.send()`, which is the default.",
    ),
    (
        Library::KafkaJs,
        ClientChange::OffsetsInTransaction,
        "Pass `autoCommit: false` to `consumer.run()`, and call `transaction.sendOffsets()` before `transaction.commit()`.",
    ),
    (
        Library::Sarama,
        ClientChange::CommitAfterWrite,
        "Call `session.MarkMessage` only after the write. sarama commits the marks in the background, and a mark covers all earlier messages of its partition.",
    ),
    (
        Library::Sarama,
        ClientChange::AwaitSend,
        "Use a `SyncProducer`, and check the error of `SendMessage` before `MarkMessage`. The `Input()` of an `AsyncProducer` only queues a message.",
    ),
    (
        Library::Sarama,
        ClientChange::RetryRecord,
        "Return the error from `ConsumeClaim`, and call `Consume` again. If you go on, the next `MarkMessage` also commits the failed message.",
    ),
    (
        Library::Sarama,
        ClientChange::StartAtEarliest,
        "Set `config.Consumer.Offsets.Initial = sarama.OffsetOldest`. The default is `OffsetNewest`.",
    ),
    (
        Library::Sarama,
        ClientChange::ReadCommitted,
        "Set `config.Consumer.IsolationLevel = sarama.ReadCommitted`. The default is `ReadUncommitted`.",
    ),
    (
        Library::Sarama,
        ClientChange::AllAcks,
        "Set `config.Producer.RequiredAcks = sarama.WaitForAll`. The default, `WaitForLocal`, waits only for the leader.",
    ),
    (
        Library::Sarama,
        ClientChange::OffsetsInTransaction,
        "Call `AddMessageToTxnWithGroupMetadata` before `CommitTxn`, instead of `MarkMessage`.",
    ),
    (
        Library::FranzGo,
        ClientChange::CommitAfterWrite,
        "Use `kgo.DisableAutoCommit()`, and call `CommitRecords` after the write. Auto commit covers all records of earlier polls, written or not.",
    ),
    (
        Library::FranzGo,
        ClientChange::AwaitSend,
        "Commit a record only after the callback of its `Produce` has reported no error. `Produce` itself only buffers the record.",
    ),
    (
        Library::FranzGo,
        ClientChange::RetryRecord,
        "After a failure, call your handler again with the same record until it succeeds. `PollFetches` does not return that record again, and a later commit covers it.",
    ),
    (
        Library::FranzGo,
        ClientChange::StartAtEarliest,
        "Use `kgo.ConsumeStartOffset(kgo.NewOffset().AtStart())`. Without that option, an `AtEnd()` in `kgo.ConsumeResetOffset` also sets the start.",
    ),
    (
        Library::FranzGo,
        ClientChange::ReadCommitted,
        "Use `kgo.FetchIsolationLevel(kgo.ReadCommitted())`. The default is `ReadUncommitted()`.",
    ),
    (
        Library::FranzGo,
        ClientChange::Idempotence,
        "Remove `kgo.DisableIdempotentWrite()`, together with `kgo.MaxProduceRequestsInflightPerBroker`.",
    ),
    (
        Library::FranzGo,
        ClientChange::AllAcks,
        "Use `kgo.RequiredAcks(kgo.AllISRAcks())`, which is the default, and remove `kgo.DisableIdempotentWrite()`.",
    ),
    (
        Library::FranzGo,
        ClientChange::OffsetsInTransaction,
        "Use `kgo.NewGroupTransactSession`. Its `End` commits the offsets in the transaction, which the client's `EndTransaction` does not do.",
    ),
    (
        Library::KafkaGo,
        ClientChange::CommitAfterWrite,
        "Read with `FetchMessage`, and call `CommitMessages` after the write. `ReadMessage` commits a message before it returns it.",
    ),
    (
        Library::KafkaGo,
        ClientChange::AwaitSend,
        "Leave `Async` of the `Writer` false, and check the error of `WriteMessages`. With `Async`, that call returns before the ack.",
    ),
    (
        Library::KafkaGo,
        ClientChange::RetryRecord,
        "After a failure, call your handler again with the same message until it succeeds. `FetchMessage` does not return that message again, and a later commit covers it.",
    ),
    (
        Library::KafkaGo,
        ClientChange::StartAtEarliest,
        "Set `StartOffset: kafka.FirstOffset` in the `ReaderConfig`, which is the default.",
    ),
    (
        Library::KafkaGo,
        ClientChange::AllAcks,
        "Set `RequiredAcks: kafka.RequireAll`. In a `kafka.Writer{}`, the default is `RequireNone`, which waits for no ack.",
    ),
    (
        Library::KafkaPython,
        ClientChange::CommitAfterWrite,
        "Pass `enable_auto_commit=False`. After the write, pass the record's offset + 1 to `commit(offsets)`. A plain `commit()` commits all polled records.",
    ),
    (
        Library::KafkaPython,
        ClientChange::AwaitSend,
        "Commit a record only after the future of its `send()` is done, and `get()` has not raised. `flush()` does not report a failed send.",
    ),
    (
        Library::KafkaPython,
        ClientChange::RetryRecord,
        "After a failure, call `seek(partition, record.offset)`, and drop that partition's later records of this `poll()`. Without a seek, `poll()` goes on after them.",
    ),
    (
        Library::KafkaPython,
        ClientChange::StartAtEarliest,
        "Pass `auto_offset_reset=\"earliest\"` to `KafkaConsumer`. The default is `\"latest\"`.",
    ),
    (
        Library::KafkaPython,
        ClientChange::ReadCommitted,
        "Pass `isolation_level=\"read_committed\"` to `KafkaConsumer`. The default is `\"read_uncommitted\"`.",
    ),
    (
        Library::KafkaPython,
        ClientChange::Idempotence,
        "Pass `enable_idempotence=True` to `KafkaProducer`.",
    ),
    (
        Library::KafkaPython,
        ClientChange::AllAcks,
        "Pass `acks=\"all\"` to `KafkaProducer`.",
    ),
    (
        Library::KafkaPython,
        ClientChange::OffsetsInTransaction,
        "Call `send_offsets_to_transaction(offsets, consumer.group_metadata())` before `commit_transaction()`, instead of `commit()`.",
    ),
    (
        Library::Aiokafka,
        ClientChange::CommitAfterWrite,
        "Pass `enable_auto_commit=False`. After the write, call `await consumer.commit({partition: record.offset + 1})`.",
    ),
    (
        Library::Aiokafka,
        ClientChange::AwaitSend,
        "Use `await producer.send_and_wait(...)`, and do not commit if it raises an error. `await producer.send(...)` only queues the record, and returns a future for its ack.",
    ),
    (
        Library::Aiokafka,
        ClientChange::RetryRecord,
        "After a failure, call `seek(partition, record.offset)`, and drop that partition's later records of this `getmany()`. Without a seek, the consumer goes on after them.",
    ),
    (
        Library::Aiokafka,
        ClientChange::StartAtEarliest,
        "Pass `auto_offset_reset=\"earliest\"` to `AIOKafkaConsumer`. The default is `\"latest\"`.",
    ),
    (
        Library::Aiokafka,
        ClientChange::ReadCommitted,
        "Pass `isolation_level=\"read_committed\"` to `AIOKafkaConsumer`. The default is `\"read_uncommitted\"`.",
    ),
    (
        Library::Aiokafka,
        ClientChange::AllAcks,
        "Pass `acks=\"all\"` to `AIOKafkaProducer`. The default, 1, waits only for the leader.",
    ),
    (
        Library::Aiokafka,
        ClientChange::OffsetsInTransaction,
        "Call `await producer.send_offsets_to_transaction(offsets, group_id)` inside `producer.transaction()`, instead of `commit()`.",
    ),
];
