// Reproduces platformatic_producer_id.md. Exits with 1 if a producer cannot reuse a transactional id.
//
// Usage: node platformatic_producer_id.js BOOTSTRAP_SERVERS [--workaround]
const { Producer } = require("@platformatic/kafka");

const options = {
  clientId: "reproduction",
  bootstrapBrokers: process.argv[2].split(","),
  idempotent: true,
  // A new cluster needs some seconds to create its transaction log.
  retries: 20,
  ...(process.argv.includes("--workaround") && { producerId: -1n, producerEpoch: -1 }),
};

function causes(error) {
  return [error.message, ...(error.errors ?? []).flatMap(causes)];
}

async function start(transactionalId) {
  const producer = new Producer({ ...options, transactionalId });
  await producer.beginTransaction();
  console.log(`${transactionalId} has the producer id ${producer.producerId}`);
  return producer.producerId;
}

async function main() {
  // One producer of a cluster really has the id 0, and is not affected.
  let transactionalId;
  do {
    transactionalId = `restart-${crypto.randomUUID()}`;
  } while ((await start(transactionalId)) === 0n);
  await start(transactionalId);
  process.exit(0);
}

main().catch((error) => {
  console.error([...new Set(causes(error))].join("\n"));
  process.exit(1);
});
