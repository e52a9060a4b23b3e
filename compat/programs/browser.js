// Uses the browser page in headless Chromium. Runs under `chronik-dev run`; SCREENSHOT names a file for a picture.
const assert = require("node:assert/strict");
const { execFileSync, execSync } = require("node:child_process");
const { chromium } = require("playwright-core");

const HTML = '<img src="x" onerror="document.title = 1"><b>bold</b>';

function cli(words, input) {
  return JSON.parse(execFileSync(process.env.CHRONIK_BIN, [...words.split(" "), "--json"], { input, stdio: "pipe" })).data;
}

const produce = (record) => cli("produce orders --format json", JSON.stringify(record));
const newest = (page, text) => page.locator("#records > li:first-child", { hasText: text }).waitFor();

async function browse(page) {
  await newest(page, "offset 999999");
  await page.click("#older");
  await newest(page, "offset 999949");
  await page.fill("#offset", "500000");
  await page.press("#offset", "Enter");
  await newest(page, "500000...");
  await page.locator("#groups", { hasText: "lag 999,990" }).waitFor();
}

async function followTail(page) {
  await page.check("#tail");
  await newest(page, "offset 999999");
  for (let number = 0; number < 6; number++) {
    if (number === 3) cli("kill leader:orders/0");
    produce({ value: { number } });
  }
  await newest(page, '"number": 5');
  const shown = await page.locator("#records p.text").allTextContents();
  assert.deepEqual(shown.slice(0, 6), [5, 4, 3, 2, 1, 0].map((number) => `{\n  "number": ${number}\n}`));
  assert.match(shown[6], /^999999\./);
  await page.locator("#nodes .dead").waitFor();
}

async function showHtmlAsText(page) {
  produce({ key: HTML, value: HTML, headers: { [HTML]: HTML } });
  await newest(page, HTML);
  assert.equal(await page.getByText(HTML, { exact: true }).count(), 4);
  assert.equal(await page.locator("#records img, #records b").count(), 0);
}

async function main() {
  cli("topic create orders");
  cli("produce orders --count 1000000 --size 20");
  cli("group reset billing --topic orders --to 10");
  // The page comes from the node that will be killed.
  const leader = cli("topic describe orders").partitions[0].leader;
  const port = cli("status").nodes[leader - 1].ports.search;
  const browser = await chromium.launch({ executablePath: String(execSync("command -v chromium")).trim() });
  try {
    const page = await browser.newPage(), problems = [];
    page.on("pageerror", (error) => problems.push(error));
    page.on("request", (request) => request.url().startsWith("http://127.0.0.1:") || problems.push(request.url()));
    await page.goto(`http://127.0.0.1:${port}/_ui`);
    for (const step of [browse, followTail, showHtmlAsText]) await step(page);
    if (process.env.SCREENSHOT) await page.screenshot({ path: process.env.SCREENSHOT });
    assert.deepEqual(problems, []);
  } finally {
    await browser.close();
  }
}

main();
