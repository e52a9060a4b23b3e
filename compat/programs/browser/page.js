// Uses the browser page of a new cluster that has a Schema Registry.
const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { runSteps } = require("./chromium");

const HTML = '</script><img src="x" onerror="window.hasRun = 1"><i>italic</i>';
const FORGED = '{"value": "forged"}';
const YESTERDAY = new Date(Date.now() - 86400000).toISOString().slice(0, 10);
const NOON = Date.parse(`${YESTERDAY}T12:00Z`);
const { CHRONIK_BIN, SCHEMA_REGISTRY_URL, KAFKA_SASL_USERNAME: username, KAFKA_SASL_PASSWORD: password } = process.env;
let origin;

const cli = (words, input) => String(execFileSync(CHRONIK_BIN, words.split?.(" ") ?? words, { input, stdio: "pipe" }));
const data = (words) => JSON.parse(cli(`${words} --json`)).data;
const produce = (topic, ...records) => cli(`produce ${topic} --format json`, records.map((one) => JSON.stringify(one)).join("\n"));
const consume = (words) => cli(`consume ${words} --from-beginning --format json`).split("\n").filter(Boolean).map((line) => JSON.parse(line));
const open = (page, address) => page.goto(`${origin}/_ui#${new URLSearchParams(address)}`);
const shows = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const firstRow = (page, text) => shows(page, ".record:first-child", text);
const values = (page) => page.locator(".record .value").allTextContents();

async function enter(page, selector, text) {
  await page.fill(selector, text);
  await page.press(selector, "Enter");
}

async function register(subject, fields) {
  const response = await fetch(`${SCHEMA_REGISTRY_URL}/subjects/${encodeURIComponent(subject)}/versions`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ schema: JSON.stringify({ type: "record", name: "Payment", fields }) }),
  });
  assert.ok(response.ok, await response.text());
}

async function createTopics(page) {
  cli("topic create orders --partitions 1");
  cli("produce orders --count 1000000 --size 20");
  cli("group reset billing --topic orders --to 10");
  cli("topic create notes");
  cli("topic create payments --partitions 3 --config retention.ms=987654321");
  const fields = [{ name: "id", type: "int" }, { name: "status", type: "string" }];
  await register("payments-value", fields);
  produce("payments", ...Array.from({ length: 300 }, (_, id) =>
    ({ key: `customer-${id % 17}`, value: { id, status: "paid" }, headers: { trace: `t${id}` }, timestamp: id * 1000 + NOON })));
  await register("payments-value", [...fields, { name: "currency", type: "string", default: "EUR" }]);
  origin = `http://127.0.0.1:${data("status").page_port}`;
  await open(page, {});
  await page.click("#table-view a:text-is('orders')");
}

async function pageAndJump(page) {
  await firstRow(page, "999999...");
  assert.ok((await page.locator(".record").nth(15).boundingBox()).y < page.viewportSize().height, "16 rows fit");
  await page.click("#more");
  await shows(page, "#records-summary", "200 records in the newest 200 of 1,000,000 offsets");
  await shows(page, ".record:last-child", "999800...");
  await page.selectOption("#start", "offset");
  await enter(page, "#at", "500000");
  await firstRow(page, "500000...");
  await page.reload();
  await firstRow(page, "500000...");
  await page.click("#topics a:text-is('payments')");
  await firstRow(page, '"id":299,');
  await page.selectOption("#start", "time");
  await enter(page, "#at", "noon");
  await shows(page, "#records-summary", "Enter a time");
  await enter(page, "#at", `${YESTERDAY} 12:02`);
  await firstRow(page, '"id":120,');
}

async function filterWithoutIndex(page) {
  await open(page, { browse: "orders" });
  await firstRow(page, "999999...");
  await enter(page, "#filter", "23456.");
  await shows(page, "#records-summary", "matching");
  while (await page.isVisible("#more")) {
    await shows(page, "#records-summary", /in the newest [\d,]+ of 1,000,000 offsets/);
    await page.click("#more");
    await page.locator("#more:enabled").waitFor({ state: "attached" });
  }
  await shows(page, "#records-summary", "10 matching records in all 1,000,000 offsets");
}

async function expandRow(page) {
  await open(page, { browse: "payments", filter: '"ID":12' });
  await shows(page, "#records-summary", "11 matching records in all");
  await page.click(".record:has-text('\"id\":127')");
  await shows(page, ".detail", /"id": 127,[^]*trace = t127/);
}

async function showSchemas(page) {
  await page.click("text=decoded with schema 1");
  await shows(page, "#table-view", "Avro · schema id 1 · compatibility BACKWARD");
  assert.doesNotMatch(await page.textContent("#table-view"), /currency/);
  await page.click("#table-view a:text-is('Version 2')");
  await shows(page, "#table-view pre", "currency");
}

async function showGroupsAndSettings(page) {
  await page.click("#sections a:text-is('Consumer groups')");
  await page.click("a:text-is('billing')");
  await shows(page, "#table-view", "lag 999,990");
  await open(page, { browse: "orders", view: "partitions" });
  await shows(page, "#table-view td", "1,000,000");
  await open(page, { browse: "payments", view: "settings" });
  await shows(page, "#table-view tr", "retention.ms987654321topic");
}

async function rejectWrongRecord(page) {
  await page.click("#open-produce");
  await shows(page, "#encode-with", "payments-value (Avro, version 2)");
  await page.fill("#new-key", "by-hand");
  await page.fill("#new-value", '{"id": 7}');
  await page.fill("#new-headers", "a=b=c\nd=");
  await page.selectOption("#new-partition", "2");
  await page.click("#send");
  await shows(page, "#produce-error", "the field status is missing");
}

async function produceWithForm(page) {
  await page.fill("#new-value", '{"id": 7, "status": "new"}');
  await page.click("#send");
  await page.click("#produced a");
  await firstRow(page, "by-hand");
  for (const checkbox of ["#encode", "#tombstone"]) {
    await page.click("#open-produce");
    await page.click(checkbox);
    await page.click("#send");
    await shows(page, "#produced", "partition 2");
  }
  const [encoded, raw, tombstone, ...others] = consume("payments").filter((record) => record.key === "by-hand");
  assert.deepEqual(JSON.parse(encoded.value), { id: 7, status: "new", currency: "EUR" });
  assert.deepEqual(encoded.headers, [{ key: "a", value: "b=c" }, { key: "d", value: "" }]);
  assert.deepEqual([encoded.partition, raw.value, tombstone.value, others], [2, '{"id": 7, "status": "new"}', null, []]);
}

async function showHtmlAsText(page) {
  produce("notes", { key: HTML, value: HTML, headers: { [HTML]: HTML } });
  cli(["group", "reset", HTML, "--topic", "notes", "--to", "0"]);
  await register(HTML, [{ name: "text", type: "string", default: HTML }]);
  await open(page, { browse: "notes" });
  await page.click(".record:has-text('italic')");
  assert.equal((await page.textContent(".detail")).split(HTML).length - 1, 4);
  for (const [address, selector] of [
    [{ browse: "notes", filter: HTML }, ".record"],
    [{ browse: HTML }, "#title"],
    [{ view: "groups" }, "#table-view a"],
    [{ view: "schema", subject: HTML }, "#table-view pre"],
    [{ view: "schemas" }, "#table-view a"],
    [{ q: "italic" }, "#hits"],
  ]) {
    assert.equal(await page.locator("img, i").count(), 0);
    await open(page, address);
    await shows(page, selector, "<i>italic</i>");
  }
  assert.equal(await page.evaluate(() => window.hasRun ?? document.querySelector("img, i")), null);
  await assert.rejects(page.evaluate((html) => { document.body.innerHTML = html; }, HTML), /TrustedHTML/);
}

// Runs in the page of another site. Returns the status of the request that the real page sends, if it is visible.
async function tryToPost([url, body]) {
  const post = { method: "POST", body, credentials: "include" };
  await fetch(url, { ...post, mode: "no-cors" }).catch(() => null);
  return fetch(url, { ...post, headers: { "content-type": "application/json" } }).then(({ status }) => status, () => null);
}

async function refuseOtherSites(page) {
  const path = "/_ui/records?topic=notes";
  const site = createServer((_, response) => response.setHeader("content-type", "text/html").end(`
    <iframe src="${origin}/_ui"></iframe>
    <form method="post" enctype="text/plain" action="${origin}${path}"><button name='{"value": "' value='"}'>Go</button></form>`));
  await once(site.listen(0, "127.0.0.1").unref(), "listening");
  const other = await page.context().newPage();
  await other.goto(`http://127.0.0.1:${site.address().port}`);
  assert.match(other.frames()[1].url(), /^chrome-error:/);
  assert.equal(await other.evaluate(tryToPost, [origin + path, FORGED]), null);
  assert.equal(await other.evaluate(tryToPost, [`${origin}/_ui/chores`, '{"action": "empty_topic", "topic": "notes"}']), null);
  await other.click("button");
  await shows(other, "body", "requests from other web pages are not allowed");
  await other.goto(origin.replace("127.0.0.1", "rebound.example"));
  assert.equal(await other.evaluate(tryToPost, [path, FORGED]), 403);
  await other.close();
  assert.equal(consume("notes").length, 1);
}

async function doChores(page) {
  const topics = () => data("topic list").map((topic) => topic.name);
  await open(page, { view: "topics" });
  await shows(page, "#table-view tr", /^orders.*1,000,000[\d.]+ MB$/);
  await page.click("#create-topic");
  await enter(page, "#topic-name", "no spaces");
  await shows(page, "#chore-error", "InvalidTopic");
  await page.fill("#topic-partitions", "2");
  await enter(page, "#topic-name", "drafts");
  await page.click("#table-view a:text-is('drafts')");
  produce("drafts", { value: "first" });
  await firstRow(page, "first");

  await page.click("#empty-topic");
  await page.keyboard.press("Enter");
  assert.equal(consume("drafts").length, 1, "Enter cancels");
  await page.click("#empty-topic");
  await page.click("#chore-confirm");
  await shows(page, "#produced", "Emptied drafts");
  assert.equal(consume("drafts").length, 0);

  await page.click("#delete-topic");
  assert.ok(topics().includes("drafts"), "the page asks first");
  await page.click("#chore-confirm");
  await shows(page, "#produced", "Deleted drafts");
  assert.ok(!topics().includes("drafts"));

  await open(page, { view: "group", name: "billing" });
  await page.click("#reset-group");
  await page.selectOption("#reset-to", "latest");
  await page.click("#chore-confirm");
  await shows(page, "#table-view", "lag 0");
}

async function surviveKill(page) {
  await open(page, { browse: "orders" });
  await page.reload();
  await firstRow(page, "999999...");
  for (let number = 0; number < 5; number++) {
    if (number === 3) cli("kill leader:orders/0");
    produce("orders", { value: `tail ${number}` });
  }
  await firstRow(page, "tail 4");
  await page.locator("#nodes .dead").waitFor();
  await page.click("#open-produce");
  await page.fill("#new-value", "tail 5");
  await page.click("#send");
  await firstRow(page, "tail 5");
  const shown = await values(page);
  assert.deepEqual(shown.slice(0, 6), [5, 4, 3, 2, 1, 0].map((number) => `tail ${number}`));
  assert.match(shown[6], /^999999\./);
}

async function fitNarrowScreen(page) {
  await page.setViewportSize({ width: 390, height: 800 });
  await page.emulateMedia({ colorScheme: "dark" });
  await expandRow(page);
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);
}

runSteps([
  createTopics, pageAndJump, filterWithoutIndex, expandRow, showSchemas, showGroupsAndSettings, rejectWrongRecord,
  produceWithForm, showHtmlAsText, refuseOtherSites, doChores, surviveKill, fitNarrowScreen,
], { httpCredentials: username && { username, password }, timezoneId: "Asia/Tokyo" });
