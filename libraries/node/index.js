// index.d.ts documents the calls.
const { spawn } = require("node:child_process");
const { randomBytes } = require("node:crypto");
const { once } = require("node:events");
const { createInterface } = require("node:readline");
const { text } = require("node:stream/consumers");
const packagedBinary = require("./binary");

// Longer than the time that the supervisor gives its nodes to stop.
const STOP_MS = 30_000;

class ChronikError extends Error {
  name = "ChronikError";

  constructor({ message, code = "SYSTEM", hints = [] }) {
    super([message, ...hints].join("\nhint: "));
    this.code = code;
    this.hints = hints;
  }
}

async function start({ nodes, like } = {}) {
  const name = `test-${randomBytes(6).toString("hex")}`;
  const words = ["up", "--until-stdin-closes", "--ephemeral", "--client-links"];
  if (nodes !== undefined) words.push("--nodes", nodes);
  if (like) words.push("--like", like);
  const supervisor = await launch(name, words, "pipe");
  try {
    const { bootstrap } = data(parse(await firstLine(supervisor.stdout)));
    // A cluster that is never closed must not keep this process alive.
    for (const handle of [supervisor, supervisor.stdin, supervisor.stdout]) handle.unref();
    return new Cluster(name, bootstrap, supervisor);
  } catch (error) {
    await stop(supervisor);
    throw error;
  }
}

class Cluster {
  #supervisor;

  constructor(name, bootstrapServers, supervisor) {
    this.name = name;
    this.bootstrapServers = bootstrapServers;
    this.#supervisor = supervisor;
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
    return this.#inject(["net", "cut", `${sender}..${receiver}`]);
  }

  async slow(one, other, delayMs) {
    return this.#inject(["net", "slow", `${one}=${other}`, `${delayMs}ms`]);
  }

  async resetConnections(one, other) {
    return this.#inject(["net", "reset", `${one}=${other}`]);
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
    return this.#inject(["disk", "slow", selector, `${delayMs}ms`]);
  }

  async fillDisk(selector) {
    return this.#inject(["disk", "fill", selector]);
  }

  async loseDisk(selector) {
    await this.command("disk", "lose", selector);
  }

  async damageDisk(selector) {
    await this.command("disk", "damage", selector);
  }

  async heal(fault) {
    await this.command("heal", ...(fault === undefined ? [] : [fault]));
  }

  async reset() {
    await this.command("reset");
  }

  async verdict({ expect = [], strict, allowUnacked, settle } = {}) {
    const words = ["verdict", ...expect.map((rule) => `--expect=${rule}`)];
    if (strict) words.push("--strict");
    if (allowUnacked) words.push("--allow", "unacked");
    if (settle) words.push("--settle", settle);
    const envelope = await this.#run(words);
    return envelope.data ?? data(envelope);
  }

  async command(...words) {
    return data(await this.#run(words));
  }

  close() {
    return stop(this.#supervisor);
  }

  async #inject(words, options = {}) {
    const given = Object.entries(options).filter(([, value]) => value !== undefined);
    return (await this.command(...words, ...given.map(([name, value]) => `--${name}=${value}`))).id;
  }

  async #run(words) {
    const child = await launch(this.name, words, "ignore");
    return parse(await text(child.stdout));
  }
}

async function launch(cluster, words, stdin) {
  const binary = process.env.CHRONIK_BIN || packagedBinary || "chronik-dev";
  const all = [...words.map(String), "--cluster", cluster, "--json", "-q"];
  const child = spawn(binary, all, { stdio: [stdin, "pipe", "inherit"] });
  await once(child, "spawn").catch((error) => {
    const hints = ["install chronik-dev, or set CHRONIK_BIN"];
    throw new ChronikError({ message: `cannot run ${binary}: ${error.code}`, hints });
  });
  return child;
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

function parse(output) {
  try {
    return JSON.parse(output);
  } catch {
    throw new ChronikError({ message: `chronik-dev printed no JSON: "${output}"` });
  }
}

function data(envelope) {
  if (envelope.error) throw new ChronikError(envelope.error);
  return envelope.data;
}

module.exports = { start, ChronikError };
