const assert = require("node:assert/strict");
const { execFileSync, spawnSync } = require("node:child_process");
const { existsSync, mkdtempDisposableSync, readFileSync } = require("node:fs");
const { tmpdir } = require("node:os");
const { test } = require("node:test");
const { Kafka, logLevel } = require("kafkajs");
const { start } = require(".");

test("a producer survives a leader kill", async (t) => {
  const cluster = await start();
  const producer = new Kafka({ brokers: cluster.bootstrapServers.split(","), logLevel: logLevel.NOTHING }).producer();
  t.after(() => producer.disconnect().finally(() => cluster.close()));
  const produce = (key) => producer.send({ topic: "orders", messages: [{ key, value: "order", partition: 0 }] });
  await cluster.command("topic", "create", "orders");
  await cluster.command("topic", "create", "invoices");
  await producer.connect();
  await produce("1");
  await cluster.kill("leader:orders/0");
  assert.equal((await cluster.command("status")).state, "degraded");
  await produce("2");
  await cluster.heal();
  assert.equal((await cluster.command("status")).state, "ready");

  const { verdict, text, clients } = await cluster.verdict();
  assert.equal(verdict, "pass", text);
  assert.equal(clients.find((client) => client.client_id === "kafkajs").acked, 2);
  assert.equal((await cluster.verdict({ strict: true })).verdict, "fail", "idempotence is off");
  const options = { expect: ["orders -> invoices"], allowUnacked: true, settle: "1s" };
  assert.equal((await cluster.verdict(options)).verdict, "unknown");
});

test("no traffic does not pass, and close removes the cluster", async () => {
  const cluster = await start({ nodes: 1, like: "kafka" });
  assert.equal((await cluster.verdict()).verdict, "unknown");
  const { directory } = await cluster.command("status");
  await cluster.close();
  assert.ok(!existsSync(directory));
});

test("errors have a message and hints", async (t) => {
  const cluster = await start();
  t.after(() => cluster.close());
  await assert.rejects(cluster.kill("9"), { code: "USAGE", message: /node-9.*\nhint: / });
  await assert.rejects(start({ nodes: 0 }), /--nodes/);
});

test("an open cluster does not keep the process alive", () => {
  execFileSync(process.execPath, ["-e", "require('./index').start()"], { cwd: __dirname, timeout: 30_000 });
});

test("each fault has a method", async (t) => {
  const cluster = await start();
  t.after(() => cluster.close());
  await cluster.heal(...(await cluster.pause("1")));
  await cluster.heal(...(await cluster.slowDisk("1", 5)));
  await cluster.heal(await cluster.deliverLate("end-txn"));
  await cluster.fillDisk("1");
  await cluster.stop("3");
  await cluster.damageDisk("3");
  await cluster.loseDisk("3");
  await cluster.pause("2");
  await cluster.partition("1");
  await cluster.slow("client", "1", 5);
  await cluster.resetConnections("1", "3");
  await cluster.loseResponse("produce");
  await cluster.fail("fetch", "NOT_LEADER_OR_FOLLOWER", { topic: "orders", client: "billing", count: 2 });
  await cluster.heal(await cluster.cut("1", "2"));
  const active = (await cluster.command("status")).faults.map(({ fault }) => fault);
  assert.deepEqual(active, [
    "disk-full node-1",
    "stop node-3",
    "pause node-2",
    "partition node-1 node-2,node-3",
    "slow client node-1 5ms",
    "reset node-1 node-3",
    "lose-response produce",
    "fail fetch NOT_LEADER_OR_FOLLOWER --topic orders --client billing --count 2",
  ]);
  await cluster.reset();
  assert.deepEqual((await cluster.command("status")).faults, []);
});

test("settings and topics survive a reset", async (t) => {
  const prices = { name: "prices", partitions: 2, replicationFactor: 1, config: { "cleanup.policy": "compact" } };
  const cluster = await start({ settings: { "num.partitions": 4 }, topics: ["orders", prices] });
  t.after(() => cluster.close());
  for (let round = 0; round < 2; round++) {
    assert.equal((await cluster.command("topic", "describe", "orders")).partitions.length, 4);
    const { partitions, configs } = await cluster.command("topic", "describe", "prices");
    assert.deepEqual(partitions.map(({ replicas }) => replicas.length), [1, 1]);
    assert.equal(configs.find(({ name }) => name === "cleanup.policy").value, "compact");
    await cluster.reset();
  }
  await assert.rejects(start({ registry: true }), /unknown option "registry"/);
});

test("clients reach a secure cluster and its registry", async (t) => {
  const cluster = await start({ nodes: 1, topics: ["orders"], schemaRegistry: true, sasl: true, tls: true });
  const config = cluster.clientConfig;
  const admin = new Kafka({
    brokers: config["bootstrap.servers"].split(","),
    ssl: { ca: readFileSync(cluster.env.KAFKA_SSL_CA_LOCATION) },
    sasl: { mechanism: "plain", username: config["sasl.username"], password: config["sasl.password"] },
  }).admin();
  t.after(() => admin.disconnect().finally(() => cluster.close()));
  await admin.connect();
  assert.ok((await admin.listTopics()).includes("orders"));
  assert.deepEqual(await (await fetch(`${cluster.schemaRegistryUrl}/subjects`)).json(), []);
});

const { KCAT_IMAGE } = process.env;
const skip = !KCAT_IMAGE && "compat/containers.py runs this test with Docker";

test("a container reaches the cluster", { skip }, async (t) => {
  const cluster = await start({ topics: ["orders"], containers: true });
  t.after(() => cluster.close());
  const address = cluster.containerBootstrapServers;
  execFileSync("docker", ["run", "--rm", KCAT_IMAGE, "kcat", "-b", address, "-Ce", "-t", "orders"]);
});

test("the evidence has the faults and rules of one test", () => {
  using directory = mkdtempDisposableSync(`${tmpdir()}/evidence-`);
  const words = ["--test-reporter=spec", "tests/failing.mjs", directory.path];
  // With that variable, the child would report to this runner.
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  const { stdout } = spawnSync(process.execPath, words, { cwd: __dirname, env, encoding: "utf8", timeout: 120_000 });
  const reports = stdout.match(/\S+\/report\.html/g).map((path) => readFileSync(path, "utf8"));
  assert.deepEqual(reports.map((report) => report.includes("invoices")), [true, false]);
  assert.match(stdout, /no evidence from chronik-dev/);
  assert.match(stdout, /kill node-2, still active/);
  assert.doesNotMatch(stdout, /kill node-1/);
});
