// Runs the commands of chronik-dev, and reads their JSON output.
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { resolve } = require("node:path");
const { text } = require("node:stream/consumers");
const packagedBinary = require("./binary");

class ChronikError extends Error {
  name = "ChronikError";

  constructor({ message, code = "SYSTEM", hints = [] }) {
    super([message, ...hints].join("\nhint: "));
    this.code = code;
    this.hints = hints;
  }
}

// Keeps the binary and the environment, because they locate the cluster and a test may change them.
class Cli {
  constructor(cluster, environment) {
    const binary = environment.CHRONIK_BIN || packagedBinary || "chronik-dev";
    this.binary = binary.includes("/") ? resolve(binary) : binary;
    this.cluster = cluster;
    this.environment = { ...environment };
  }

  async spawn(words, options) {
    const all = [...words.map(String), "--cluster", this.cluster, "--json", "-q"];
    const child = spawn(this.binary, all, { env: this.environment, ...options });
    await once(child, "spawn").catch((error) => {
      const hints = ["install chronik-dev, or set CHRONIK_BIN"];
      throw new ChronikError({ message: `cannot run ${this.binary}: ${error.code}`, hints });
    });
    return child;
  }

  async run(words) {
    const child = await this.spawn(words, { stdio: ["ignore", "pipe", "inherit"] });
    return parse(await text(child.stdout));
  }

  async command(...words) {
    return data(await this.run(words));
  }
}

function flags(options, prefix = "--") {
  const given = Object.entries(options ?? {}).filter(([, value]) => value !== undefined);
  return given.map(([name, value]) => `${prefix}${name}=${value}`);
}

function rejectUnknown(options) {
  const [name] = Object.keys(options);
  if (name) throw new TypeError(`unknown option "${name}"; index.d.ts lists the options`);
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

module.exports = { ChronikError, Cli, data, flags, parse, rejectUnknown };
