// kafkajs: uses the old, non-flexible encodings, and supports only gzip without extra packages.
const fs = require('node:fs');
const readline = require('node:readline');
const { Kafka, CompressionTypes, logLevel } = require('kafkajs');

const [servers, command, ...words] = process.argv.slice(2);
const { KAFKA_SASL_MECHANISM: mechanism, KAFKA_SASL_USERNAME: username, KAFKA_SASL_PASSWORD: password } = process.env;
const [ca, cert, key] = ['CA', 'CERTIFICATE', 'KEY']
  .map((name) => process.env[`KAFKA_SSL_${name}_LOCATION`])
  .map((path) => path && fs.readFileSync(path));
const security = { sasl: mechanism && { mechanism, username, password }, ssl: ca && { ca, cert, key } };
const kafka = new Kafka({ brokers: servers.split(','), ...security, logLevel: logLevel.NOTHING, retry: { retries: 30 } });

async function create(...topics) {
  const admin = kafka.admin();
  await admin.connect();
  await admin.createTopics({ topics: topics.map((topic) => ({ topic, numPartitions: 3, replicationFactor: 3 })) });
  await admin.disconnect();
}

async function produce(topic, codec) {
  const compression = { none: CompressionTypes.None, gzip: CompressionTypes.GZIP }[codec];
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1 });
  await producer.connect();
  const send = async (messages) => {
    // Each call has records for all three partitions.
    const acks = await producer.send({ topic, acks: -1, compression, messages });
    if (new Set(acks.map((ack) => ack.partition)).size < 3) throw new Error('send returned without an ack for each partition');
  };
  let messages = [];
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [key, value] = line.split('|');
    messages.push({ key, value });
    if (messages.length === 500) await send(messages.splice(0));
  }
  if (messages.length > 0) await send(messages);
  await producer.disconnect();
}

async function consume(topic, groupId, count) {
  const consumer = kafka.consumer({ groupId });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  let left = Number(count);
  await new Promise((resolve, reject) => {
    const eachMessage = async ({ partition, message }) => {
      if (left > 0) console.log([partition, message.offset, message.key, message.value].join('|'));
      left -= 1;
      if (left === 0) resolve();
    };
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
}

({ create, produce, consume })[command](...words).catch((error) => {
  console.error(error);
  process.exit(1);
});
