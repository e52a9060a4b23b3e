// Tests that fail on purpose. index.test.js runs them, and checks their output.
import assert from "node:assert/strict";
import { after, afterEach, beforeEach, test } from "node:test";
import { start } from "../index.js";

const cluster = await start({ topics: ["orders", "invoices"] });
let since;

after(() => cluster.close());
beforeEach(() => {
  since = Date.now();
});
afterEach(async (t) => {
  if (!t.passed) t.diagnostic(await cluster.evidence({ since, directory: process.argv[2] }));
});

test("passes", async () => {
  await cluster.heal(await cluster.kill("1"));
});

test("verdict", async () => {
  await cluster.command("produce", "orders", "--count=1", "--key=1");
  assert.equal((await cluster.verdict({ expect: ["orders -> invoices"], settle: "1s" })).verdict, "pass");
});

test("faults", async () => {
  await cluster.kill("2");
  assert.fail("no invoice");
});

test("closed", async () => {
  await cluster.close();
  assert.fail("no invoice");
});
