// Holds two clusters for the lifetime tests of compat/libraries.py.
import { createInterface } from "node:readline";
import { start } from "../index.js";

const printStatus = async (cluster) => console.log(JSON.stringify(await cluster.command("status")));

if (process.argv.includes("handle")) process.on("SIGINT", () => {});
await start({ nodes: 1 }).then(printStatus);
const cluster = await start({ nodes: 1 });
globalThis.gc();
for (const name of ["HOME", "XDG_DATA_HOME", "CHRONIK_BIN"]) process.env[name] = "/dev/null";
process.chdir("/");
for await (const _ of createInterface({ input: process.stdin })) await printStatus(cluster);
