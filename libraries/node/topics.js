// The topics that a test declares.
const { setTimeout: delay } = require("node:timers/promises");
const { ChronikError, flags, rejectUnknown } = require("./cli");

// Longer than the longest fault of `run`.
const SETUP_MS = 60_000;
const RETRY_MS = 100;
// A fault may have ended just after it made an attempt fail.
const MAX_FAILURES_WITHOUT_FAULT = 3;

async function setUpTopics(cli, topics) {
  if (!Array.isArray(topics)) throw new TypeError('topics must be an array, such as ["orders"]');
  for (const topic of topics) {
    const { name, ...options } = typeof topic === "string" ? { name: topic } : topic;
    if (!name) throw new TypeError("each topic needs a name");
    await setUp(cli, name, topicFlags(options));
  }
}

// Retries, because an enclosing `run` injects faults at any time.
async function setUp(cli, name, wanted) {
  const deadline = performance.now() + SETUP_MS;
  let failures = 0;
  while (true) {
    try {
      return await create(cli, name, wanted);
    } catch (error) {
      if ((await cli.command("status")).faults.length === 0) failures++;
      if (failures === MAX_FAILURES_WITHOUT_FAULT || performance.now() > deadline) throw error;
    }
    await delay(RETRY_MS);
  }
}

async function create(cli, name, wanted) {
  const { topics } = await cli.command("topic", "create", name, "--if-not-exists", ...wanted);
  if (topics[0].created) return;
  const actual = topicFlags(await describe(cli, name));
  const missing = wanted.filter((flag) => !actual.includes(flag));
  if (missing.length === 0) return;
  throw new ChronikError({
    code: "TOPIC_EXISTS",
    message: `topic ${name} exists without ${missing.join(" ")}`,
    hints: ["choose another name, or the same options as chronik.toml and the other tests"],
  });
}

async function describe(cli, topic) {
  const { partitions, configs } = await cli.command("topic", "describe", topic);
  const config = Object.fromEntries(configs.map(({ name, value }) => [name, value]));
  return { partitions: partitions.length, replicationFactor: partitions[0].replicas.length, config };
}

function topicFlags({ partitions, replicationFactor, config, ...unknown }) {
  rejectUnknown(unknown);
  return [...flags({ partitions, "replication-factor": replicationFactor }), ...flags(config, "--config=")];
}

module.exports = { setUpTopics };
