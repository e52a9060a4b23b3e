// index.d.ts documents the calls.
const { randomBytes } = require("node:crypto");
const { once } = require("node:events");
const { mkdirSync, mkdtempSync, readFileSync } = require("node:fs");
const { tmpdir } = require("node:os");
const { resolve } = require("node:path");
const { createInterface } = require("node:readline");
const { ChronikError, Cli, data, flags, parse, rejectUnknown } = require("./cli");
const { setUpTopics } = require("./topics");

// Longer than the time that the supervisor gives its nodes to stop.
const STOP_MS = 30_000;
// It locates the cluster of an enclosing `run`, even after a test has changed HOME.
const INITIAL_ENVIRONMENT = { ...process.env };

async function start(given = {}) {
  const { nodes, like, engine, settings, topics = [], schemaRegistry, sasl, tls, containers, ...unknown } = given;
  rejectUnknown(unknown);
  const options = [...flags({ nodes, like, engine }), ...flags(settings, "--set=")];
  if (schemaRegistry) options.push("--schema-registry");
  if (sasl) options.push("--sasl");
  if (tls) options.push("--tls");
  if (containers) options.push("--listen-containers");
  const run = INITIAL_ENVIRONMENT.CHRONIK_RUN_CLUSTERS?.split(" ").at(-1);
  return run ? attach(run, options, topics) : launch(options, topics);
}

async function attach(name, options, topics) {
  const cli = new Cli(name, INITIAL_ENVIRONMENT);
  // Fails if the cluster lacks an option.
  await cli.command("up", "--dry-run", ...options);
  await setUpTopics(cli, topics);
  return new Cluster(cli, await cli.command("env"), topics, null);
}

async function launch(options, topics) {
  const cli = new Cli(`test-${randomBytes(6).toString("hex")}`, process.env);
  const words = ["up", "--until-stdin-closes", "--ephemeral", "--client-links", ...options];
  // In a new session, the supervisor gets no Ctrl-C.
  const supervisor = await cli.spawn(words, { stdio: ["pipe", "pipe", "inherit"], detached: true });
  try {
    data(parse(await firstLine(supervisor.stdout)));
    // A cluster that is never closed must not keep this process alive.
    for (const handle of [supervisor, supervisor.stdin, supervisor.stdout]) handle.unref();
    await setUpTopics(cli, topics);
    return new Cluster(cli, await cli.command("env"), topics, supervisor);
  } catch (error) {
    await stop(supervisor);
    throw error;
  }
}

class Cluster {
  #cli;
  #topics;
  #supervisor;
  #ownFaults = [];
  #started = Date.now();
  #lastVerdict = { at: 0, words: ["verdict"] };

  constructor(cli, variables, topics, supervisor) {
    this.#cli = cli;
    this.#topics = topics;
    this.#supervisor = supervisor;
    this.name = cli.cluster;
    this.attached = supervisor === null;
    this.env = Object.fromEntries(variables.map(({ name, value }) => [name, value]));
    this.bootstrapServers = this.env.BOOTSTRAP_SERVERS;
    this.containerBootstrapServers = this.env.CONTAINER_BOOTSTRAP_SERVERS;
    this.schemaRegistryUrl = this.env.SCHEMA_REGISTRY_URL;
  }

  get clientConfig() {
    const file = this.env.KAFKA_LIBRDKAFKA_CONFIG;
    const lines = file ? [...readFileSync(file, "utf8").matchAll(/^(.*?)=(.*)$/gm)] : [];
    const security = Object.fromEntries(lines.map(([, name, value]) => [name, value]));
    return { "bootstrap.servers": this.bootstrapServers, ...security };
  }

  async kill(selector) {
    return (await this.command("kill", selector)).fault_ids;
  }

  async stop(selector) {
    return (await this.command("stop", selector)).fault_ids;
  }

  async pause(selector) {
    return (await this.command("pause", selector)).fault_ids;
  }

  async partition(...groups) {
    return this.#inject(["net", "partition", ...groups]);
  }

  async cut(sender, receiver) {
    return this.#inject(["net", "cut", sender, receiver]);
  }

  async slow(one, other, delayMs) {
    return this.#inject(["net", "slow", one, other, `${delayMs}ms`]);
  }

  async resetConnections(one, other) {
    return this.#inject(["net", "reset", one, other]);
  }

  async loseResponse(api, requests) {
    return this.#inject(["net", "lose-response", api], requests);
  }

  async fail(api, error, requests) {
    return this.#inject(["net", "fail", api, error], requests);
  }

  async deliverLate(api, requests) {
    return this.#inject(["net", "deliver-late", api], requests);
  }

  async slowDisk(selector, delayMs) {
    return (await this.command("disk", "slow", selector, `${delayMs}ms`)).fault_ids;
  }

  async fillDisk(selector) {
    return (await this.command("disk", "fill", selector)).fault_ids;
  }

  async loseDisk(selector) {
    await this.command("disk", "lose", selector);
  }

  async damageDisk(selector) {
    await this.command("disk", "damage", selector);
  }

  async heal(fault) {
    if (fault !== undefined) {
      for (const one of [fault].flat()) await this.#healFault(one);
    } else if (this.attached) {
      while (this.#ownFaults.length > 0) await this.#healFault(this.#ownFaults.pop());
    } else {
      await this.command("heal");
    }
  }

  async reset() {
    if (this.attached) {
      throw new ChronikError({
        code: "PRECONDITION",
        message: "reset would delete the traffic that `run` checks, and the topics of other tests",
        hints: ["give each test its own topics and groups, and skip reset if the cluster is attached"],
      });
    }
    await this.command("reset");
    await setUpTopics(this.#cli, this.#topics);
  }

  async verdict({ expect = [], strict, allowUnacked, settle } = {}) {
    const words = ["verdict", ...expect.map((rule) => `--expect=${rule}`)];
    if (strict) words.push("--strict");
    if (allowUnacked) words.push("--allow", "unacked");
    if (settle) words.push("--settle", settle);
    const envelope = await this.#cli.run(words);
    const verdict = envelope.data ?? data(envelope);
    this.#lastVerdict = { at: Date.now(), words };
    return verdict;
  }

  async evidence({ since = this.#started, directory = tmpdir() } = {}) {
    const explain = (error) => `no evidence from chronik-dev: ${error.message.split("\n")[0]}`;
    return this.#collectEvidence(since, directory).catch(explain);
  }

  async command(...words) {
    const result = await this.#cli.command(...words);
    this.#ownFaults.push(...(result?.fault_ids ?? []));
    return result;
  }

  close() {
    return this.attached ? this.heal() : stop(this.#supervisor);
  }

  async #collectEvidence(since, directory) {
    mkdirSync(directory, { recursive: true });
    const folder = mkdtempSync(resolve(directory, "chronik-report-"));
    const words = this.#lastVerdict.at >= since ? this.#lastVerdict.words : ["verdict"];
    const envelope = await this.#cli.run([...words, "--evidence", folder, `--since-ms=${Math.floor(since)}`]);
    return data(envelope).text;
  }

  async #inject(words, options) {
    return (await this.command(...words, ...flags(options))).id;
  }

  async #healFault(fault) {
    await this.command("heal", fault).catch((error) => {
      // `run` ends all faults after each of its own.
      if (!(this.attached && error.code === "PRECONDITION")) throw error;
    });
  }
}

async function stop(supervisor) {
  if (supervisor.exitCode !== null || supervisor.signalCode !== null) return;
  const timer = setTimeout(() => supervisor.kill("SIGKILL"), STOP_MS);
  supervisor.ref();
  supervisor.stdin.destroy();
  await once(supervisor, "exit");
  clearTimeout(timer);
}

async function firstLine(input) {
  for await (const line of createInterface({ input })) return line;
  return "";
}

module.exports = { start, ChronikError };
