// Writes an invoice for each order, with kafkajs. compat/fixes.py explains the arguments.
const { Kafka, logLevel } = require("kafkajs");

const [mistake, promise] = process.argv.slice(2);
const kafka = new Kafka({ brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(","), logLevel: logLevel.ERROR });
const consumer = kafka.consumer({ groupId: "billing", readUncommitted: mistake === "dirty-read" });

function exit(error) {
  console.error(error);
  process.exit(1);
}

async function charge(order) {
  if (process.env.PAYMENTS_URL) {
    const response = await fetch(process.env.PAYMENTS_URL, { method: "POST", body: order.value });
    if (!response.ok) throw new Error(`the payment failed with status ${response.status}`);
  }
}

async function bill(sender, order) {
  await charge(order);
  const messages = [{ key: order.key, value: order.value }];
  const ack = sender.send({ topic: "invoices", messages, acks: mistake === "no-acks" ? 0 : -1 });
  if (mistake !== "unawaited-send") await ack;
}

async function atLeastOnce() {
  const producer = kafka.producer();
  await producer.connect();
  await consumer.run({
    eachMessage: async ({ message }) => {
      const billing = bill(producer, message);
      if (mistake === "skipped-record") {
        await billing.catch(console.error);
      } else if (mistake !== "early-commit") {
        await billing;
      }
    },
  });
}

async function exactlyOnce() {
  const transactionalId = `billing-${process.env.CHRONIK_INSTANCE}`;
  const producer = kafka.producer({ transactionalId, idempotent: true, maxInFlightRequests: 1 });
  await producer.connect();
  await consumer.run({
    autoCommit: mistake === "offsets-outside",
    // After an error the service exits. Its next start aborts the transaction.
    eachBatch: ({ batch }) => billInTransaction(producer, batch).catch(exit),
  });
}

async function billInTransaction(producer, batch) {
  const transaction = await producer.transaction();
  for (const order of batch.messages) await bill(transaction, order);
  if (mistake !== "offsets-outside") {
    const partitions = [{ partition: batch.partition, offset: String(BigInt(batch.lastOffset()) + 1n) }];
    await transaction.sendOffsets({ consumerGroupId: "billing", topics: [{ topic: batch.topic, partitions }] });
  }
  await transaction.commit();
}

async function main() {
  consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || exit(payload.error));
  await consumer.connect();
  await consumer.subscribe({ topic: "orders", fromBeginning: mistake !== "latest" });
  await (promise === "exactly-once" ? exactlyOnce() : atLeastOnce());
}

main().catch(exit);
