// Reproduces kafkajs_moved_partition.md. Exits with 1 if `send` succeeds although a record is missing.
//
// Usage: node kafkajs_moved_partition.js BOOTSTRAP_SERVERS 'COMMAND THAT KILLS THE BROKER {id}'
const { execSync } = require("node:child_process");
const { randomUUID } = require("node:crypto");
const { Kafka, logLevel } = require("kafkajs");

const [servers, kill] = process.argv.slice(2);
const kafka = new Kafka({ brokers: servers.split(","), logLevel: logLevel.NOTHING, retry: { retries: 10 } });
const topic = `moved-partition-${randomUUID()}`;
const onePerPartition = [0, 1, 2].map((partition) => ({ partition, value: "order" }));

async function main() {
  const admin = kafka.admin();
  await admin.connect();
  await admin.createTopics({ topics: [{ topic, numPartitions: 3, replicationFactor: 3 }] });
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic, messages: onePerPartition });

  const { topics } = await admin.fetchTopicMetadata({ topics: [topic] });
  execSync(kill.replace("{id}", topics[0].partitions[0].leader), { stdio: "ignore" });
  await producer.send({ topic, messages: onePerPartition });

  const reader = kafka.admin();
  await reader.connect();
  const ends = await reader.fetchTopicOffsets(topic);
  const stored = ends.reduce((sum, { high }) => sum + Number(high), 0);
  const sent = 2 * onePerPartition.length;
  console.log(`${sent} records were sent without an error, and ${stored} are stored`);
  process.exit(stored < sent ? 1 : 0);
}

main();
