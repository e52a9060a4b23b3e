// compat/libraries.py runs this test under `chronik-dev run`.
import assert from "node:assert/strict";
import { test } from "node:test";
import { start } from "../index.js";

test("tests share the cluster of run", async () => {
  process.env.XDG_DATA_HOME = "/dev/null";
  const topics = [{ name: "orders", partitions: 2, replicationFactor: 3, config: { "retention.ms": -1 } }];
  const [cluster, other] = await Promise.all([start({ topics }), start({ nodes: 3, topics })]);
  assert.ok(cluster.attached);
  await cluster.command("produce", "orders", "--count", 10);
  const foreign = await cluster.slow("client", "1", 1);
  await cluster.heal(await other.slow("client", "2", 1));
  await other.slow("client", "3", 1);
  await other.command("kill", "3");
  await assert.rejects(other.reset(), /reset would delete/);
  await other.close();
  assert.deepEqual((await cluster.command("status")).faults.map(({ id }) => id), [foreign]);
  await cluster.close();
  await assert.rejects(start({ nodes: 5 }), /nodes/);
  await assert.rejects(start({ topics: [{ name: "orders", partitions: 5 }] }), /exists without --partitions=5/);
});
