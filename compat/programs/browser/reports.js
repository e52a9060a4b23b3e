// Opens the HTML reports of real runs. It writes them to the current directory.
const assert = require("node:assert/strict");
const { execFileSync, spawnSync } = require("node:child_process");
const { pathToFileURL } = require("node:url");
const { runSteps } = require("./chromium");

const { CHRONIK_BIN, CLUSTER } = process.env;

// Returns what the command has printed.
async function openReport(page, [command, ...words], exitCode) {
  const folder = `${command}-${exitCode}`;
  const result = spawnSync(CHRONIK_BIN, [command, "--report", folder, ...words], { encoding: "utf8" });
  assert.equal(result.status, exitCode, result.stdout + result.stderr);
  await page.goto(pathToFileURL(`${folder}/report.html`).href);
  return result.stdout;
}

async function expectReasonFirst(page, text) {
  const reason = page.locator(".reasons.fail p").first();
  const shown = await reason.textContent();
  assert.ok(shown.includes(text), `${shown}\nlacks: ${text}`);
  const { y, height } = await reason.boundingBox();
  const figures = await page.locator(".tiles, table, svg").first().boundingBox();
  assert.ok(y + height < Math.min(figures.y, page.viewportSize().height), `the reason ends at ${y + height}`);
}

async function passedScenario(page) {
  await openReport(page, ["scenario", "leader-failover"], 0);
  assert.equal(await page.locator(".reasons").count(), 0);
  const { acks, missed } = await page.locator("svg.timeline").first().evaluate((chart) => ({ ...chart.dataset }));
  // A busy machine may add timeouts anywhere, so this only requires a part of the load without a red mark.
  const load = missed.split(",").slice(acks.split(",").findIndex(Boolean));
  const unmarked = load.map((count) => (count ? "x" : ".")).join("").split("x");
  assert.ok(unmarked.some((bins) => bins.length > load.length / 5), `not acked: ${load}`);
}

async function failedScenario(page) {
  execFileSync(CHRONIK_BIN, ["net", "fail", "offset-commit", "UNKNOWN_SERVER_ERROR"]);
  const summary = await openReport(page, ["scenario", "leader-failover", "--cluster", CLUSTER], 1);
  await expectReasonFirst(page, /FAIL - .*? \((.{40})/.exec(summary)[1]);
}

async function failedApplication(page) {
  const dropsItsInput = `"$0" topic create a; echo '{"id":1}' | "$0" produce a; "$0" consume a --group g --from-beginning --max 1`;
  await openReport(page, ["run", "--expect", "a.id->b.id", "--", "sh", "-c", dropsItsInput, CHRONIK_BIN], 1);
  await expectReasonFirst(page, "1 of 1 record of a.id lost");
}

runSteps([passedScenario, failedScenario, failedApplication]);
