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

const HOSTILE = "</script><img src=x onerror=alert(1)>";

// Commits three records, of which the first has markup in its id, and writes no output.
async function failedApplication(page) {
  const records = [HOSTILE, 2, 3].map((id) => JSON.stringify({ id })).join("\n");
  const dropsItsInput = `"$0" topic create a --partitions 1; echo "$1" | "$0" produce a; "$0" consume a --group g --from-beginning --max 3`;
  await openReport(page, ["run", "--expect", "a.id->b.id", "--", "sh", "-c", dropsItsInput, CHRONIK_BIN, records], 1);
  assert.match(await page.textContent(".headline"), /^3 of 3 records of a.id lost/);
  const { y, height } = await page.locator("#failure .explanation").boundingBox();
  assert.ok(y + height < page.viewportSize().height, `the explanation ends at ${y + height}`);
}

async function hostileText(page) {
  assert.ok((await page.textContent("#failure figcaption")).includes(HOSTILE));
  assert.ok((await page.textContent("#timeline option")).includes(HOSTILE));
  assert.equal(await page.locator("img").count(), 0);
}

async function visibleSeconds(page) {
  const [from, to] = (await page.textContent("#timeline .readout")).match(/[\d.]+/g).map(Number);
  return { from, length: to - from };
}

async function zoom(page) {
  const chart = page.locator("svg.zoomable");
  await chart.press("0");
  const all = await visibleSeconds(page);
  await chart.press("+");
  await page.getByRole("button", { name: "Zoom in" }).press("Enter");
  const zoomed = await visibleSeconds(page);
  assert.ok(Math.abs(zoomed.length - all.length / 4) < 0.002, `${zoomed.length} of ${all.length} s`);
  await chart.press("ArrowLeft");
  assert.ok((await visibleSeconds(page)).from < zoomed.from);

  await chart.press("0");
  const box = await chart.boundingBox();
  await page.mouse.move(box.x + box.width * 0.5, box.y + 10);
  await page.mouse.down();
  await page.mouse.move(box.x + box.width * 0.6, box.y + 10);
  await page.mouse.up();
  assert.ok((await visibleSeconds(page)).length < all.length / 5);
}

async function followAnotherRecord(page) {
  await page.locator("svg.zoomable").press("0");
  const all = await visibleSeconds(page);
  await page.selectOption("#timeline select", { index: 2 });
  assert.ok((await visibleSeconds(page)).length < all.length);
  assert.match(await page.textContent(".followed:visible"), /fetches the record/);
  assert.ok((await page.locator("svg.zoomable line.step").count()) > 0);
}

async function narrowScreen(page) {
  await page.setViewportSize({ width: 400, height: 800 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 400);
}

runSteps([passedScenario, failedScenario, failedApplication, hostileText, zoom, followAnotherRecord, narrowScreen]);
