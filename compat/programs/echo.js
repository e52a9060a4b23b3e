// Writes each line of its input to three partitions, and prints it after the acks: BOOTSTRAP TOPIC.
const readline = require('node:readline');
const { setTimeout } = require('node:timers/promises');
const { Kafka, logLevel } = require('kafkajs');

const [servers, topic] = process.argv.slice(2);
const producer = new Kafka({ brokers: servers.split(','), logLevel: logLevel.NOTHING }).producer();

// The client gives up after five retries, which a failover of Apache Kafka can outlast. It also returns without
// an ack if the partition has no leader.
async function send(partition, value) {
  const messages = [{ partition, key: String(partition), value }];
  while (!(await producer.send({ topic, messages }).catch(console.error))?.length) await setTimeout(10);
}

producer.connect().then(async () => {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    await Promise.all([0, 1, 2].map((partition) => send(partition, line)));
    console.log(line);
  }
  await producer.disconnect();
});
