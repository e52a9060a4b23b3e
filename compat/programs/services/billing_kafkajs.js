// Writes an invoice for each order, with kafkajs. The argument `transactions` turns transactions on.
const { Kafka, logLevel } = require("kafkajs");

const hasTransactions = process.argv.includes("transactions");
const kafka = new Kafka({ brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(","), logLevel: logLevel.ERROR });
const consumer = kafka.consumer({ groupId: "billing" });
const transactional = {
  transactionalId: `billing-${process.env.CHRONIK_INSTANCE}`,
  transactionTimeout: 10_000,
  idempotent: true,
  maxInFlightRequests: 1,
};
const producer = kafka.producer(hasTransactions ? transactional : {});

function exit(error) {
  console.error(error);
  process.exit(1);
}

function bill(sender, batch) {
  return sender.send({ topic: "invoices", messages: batch.messages.map(({ key, value }) => ({ key, value })) });
}

// After an error the service exits. Its next start aborts the transaction.
async function billInTransaction(batch) {
  const transaction = await producer.transaction();
  await bill(transaction, batch);
  const partitions = [{ partition: batch.partition, offset: String(BigInt(batch.lastOffset()) + 1n) }];
  await transaction.sendOffsets({ consumerGroupId: "billing", topics: [{ topic: batch.topic, partitions }] });
  await transaction.commit();
}

async function main() {
  consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || exit(payload.error));
  await producer.connect();
  await consumer.connect();
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  // With `autoCommit`, kafkajs commits a batch when `eachBatch` has returned.
  await consumer.run({
    autoCommit: !hasTransactions,
    eachBatch: ({ batch }) => (hasTransactions ? billInTransaction(batch) : bill(producer, batch)).catch(exit),
  });
}

main().catch(exit);
