// Writes an invoice for each order, with @platformatic/kafka. The argument `transactions` turns transactions on.
const { Consumer, Producer } = require("@platformatic/kafka");

const hasTransactions = process.argv.includes("transactions");
const cluster = { clientId: "billing", bootstrapBrokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(",") };
const transactional = { transactionalId: `billing-${process.env.CHRONIK_INSTANCE}` };
const consumer = new Consumer({ ...cluster, groupId: "billing" });
const producer = new Producer({ ...cluster, idempotent: true, ...(hasTransactions && transactional) });

function exit(error) {
  console.error(error);
  process.exit(1);
}

function bill(sender, order) {
  return sender.send({ messages: [{ topic: "invoices", key: order.key, value: order.value }] });
}

// After an error the service exits. Its next start aborts the transaction.
async function billInTransaction(order) {
  const transaction = await producer.beginTransaction();
  await transaction.addConsumer(consumer);
  await bill(transaction, order);
  await transaction.addOffset(order);
  await transaction.commit();
}

async function main() {
  consumer.on("error", exit);
  const orders = await consumer.consume({ topics: ["orders"], mode: "committed", fallbackMode: "earliest", autocommit: false });
  for await (const order of orders) {
    if (hasTransactions) {
      await billInTransaction(order);
    } else {
      await bill(producer, order);
      await order.commit();
    }
  }
  throw new Error("the stream of orders has ended");
}

main().catch(exit);
