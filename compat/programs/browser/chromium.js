// Runs steps in a tab of headless Chromium. SCREENSHOTS names a folder for a picture after each step.
const assert = require("node:assert/strict");
const { execSync } = require("node:child_process");
const { chromium } = require("playwright-core");

// Fails on an error of a script, a violation of the content security policy, or a request to another host.
async function runSteps(steps, options = {}) {
  const browser = await chromium.launch({
    executablePath: String(execSync("command -v chromium")).trim(),
    args: ["--host-resolver-rules=MAP rebound.example 127.0.0.1"],
  });
  try {
    const context = await browser.newContext(options);
    const page = await context.newPage();
    const problems = [];
    page.on("pageerror", (error) => problems.push(error));
    page.on("console", (line) => line.text().includes("Content Security Policy") && problems.push(line.text()));
    page.on("request", (request) => /^(file:|http:\/\/127\.0\.0\.1:)/.test(request.url()) || problems.push(request.url()));
    const folder = process.env.SCREENSHOTS;
    for (const step of steps) {
      await step(page).finally(() => folder && page.screenshot({ path: `${folder}/${step.name}.png` }));
      assert.deepEqual(problems, [], step.name);
    }
  } finally {
    await browser.close();
  }
}

module.exports = { runSteps };
