// @elastic/elasticsearch (npm) on the search ports: searches must find exactly what was produced.
"use strict";
const assert = require("node:assert");
const { Client, errors } = require("@elastic/elasticsearch");
const { Kafka, logLevel } = require("kafkajs");

const TOPIC = "compat-search-js", COUNT = 300;
const document = (i) => ({ n: i, level: i % 4 === 0 ? "error" : "info", text: `line ${i} of the log` });

async function produce() {
  const kafka = new Kafka({ brokers: process.env.BOOTSTRAP.split(","), logLevel: logLevel.ERROR });
  const admin = kafka.admin();
  await admin.connect();
  await admin.createTopics({ waitForLeaders: true, topics: [{ topic: TOPIC, numPartitions: 3, replicationFactor: 3 }] });
  await admin.disconnect();
  const producer = kafka.producer();
  await producer.connect();
  const messages = Array.from({ length: COUNT }, (_, i) => ({ key: `key-${i % 5}`, value: JSON.stringify(document(i)) }));
  await producer.send({ topic: TOPIC, acks: -1, messages });
  await producer.disconnect();
}

async function judge(client) {
  assert.ok(await client.ping());
  assert.ok((await client.info()).tagline);
  assert.ok(await client.indices.exists({ index: TOPIC }));
  assert.strictEqual((await client.count({ index: TOPIC })).count, COUNT);
  const all = await client.search({ index: TOPIC, size: COUNT, sort: [{ n: "desc" }], track_total_hits: true });
  const expected = Array.from({ length: COUNT }, (_, i) => document(COUNT - 1 - i));
  assert.deepStrictEqual(all.hits.hits.map((hit) => hit._source), expected);
  const errorsOnly = await client.search({
    index: TOPIC, query: { query_string: { query: "level:error AND text:log" } }, size: 1, from: 2,
    highlight: { pre_tags: ["["], post_tags: ["]"], fields: { level: {} } },
  });
  assert.strictEqual(errorsOnly.hits.total.value, COUNT / 4);
  assert.deepStrictEqual(errorsOnly.hits.hits[0].highlight.level, ["[error]"]);
  assert.strictEqual((await client.count({ index: TOPIC, query: { prefix: { level: "err" } } })).count, COUNT / 4);
  await assert.rejects(client.search({ index: TOPIC, aggs: { sum: { sum: { field: "n" } } } }), /\[aggs\] is not supported/);
  await assert.rejects(client.get({ index: TOPIC, id: "0-0" }), /\[_doc\] is not supported/);
  await assert.rejects(client.msearch({ searches: [{ index: TOPIC }, {}] }), /\[_msearch\] is not supported/);
  await assert.rejects(client.search({ index: "nope" }), (error) => error instanceof errors.ResponseError && error.statusCode === 404);
  await assert.rejects(client.search({ index: TOPIC, query: { wat: {} } }), (error) => error.statusCode === 400 && /unknown query \[wat\]/.test(error.message));
}

(async () => {
  await produce();
  for (const node of process.env.SEARCH.split(",")) {
    const client = new Client({ node, requestTimeout: 20000 });
    await judge(client);
    await client.close();
    console.log(node, COUNT, "records, found and counted");
  }
})().catch((error) => { console.error(error); process.exit(1); });
