// Starts Debian's Chromium for the tests' scripts, and prints their results as lines of JSON.
const fs = require("node:fs");
const path = require("node:path");

// Timeout of one step in milliseconds. The Rust test gives up after TEST_TIMEOUT_MS without output, so each step
// must fail earlier.
const STEP_TIMEOUT = Number(process.env.TEST_TIMEOUT_MS ?? 30_000) - 5_000;
const report = (event, more = {}) => console.log(JSON.stringify({ event, ...more }));

// Waits until an asynchronous function returns true. Playwright's `waitForFunction` treats any promise as true.
const until = async (what, condition) => {
  const end = Date.now() + STEP_TIMEOUT;
  while (!await condition()) {
    if (Date.now() > end) throw new Error(`not within ${STEP_TIMEOUT} ms: ${what}`);
    await new Promise(resume => setTimeout(resume, 250));
  }
  report("reached", { what });
};

// What is too wide at the widths of a laptop and a phone. With SCREENSHOTS=DIRECTORY it saves the page at both.
const layoutFaults = async (page, name) => {
  const size = page.viewportSize(), faults = [];
  for (const width of [1280, 390]) {
    await page.setViewportSize({ width, height: size.height });
    const tooWide = await page.evaluate(() => [...document.querySelectorAll("html, tbody tr > *, dt, dd")]
      .filter(element => element.scrollWidth > element.clientWidth + 1).map(element => element.outerHTML.slice(0, 200)));
    faults.push(...tooWide.map(html => `too wide at ${width} px: ${html}`));
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${width}.png`, fullPage: true });
  }
  await page.setViewportSize(size);
  return faults;
};

// Backticks, JSON and terms of Mesos in the page's own words. Logs and labels have the text of users.
/** @param {import("playwright-core").Page} page @returns {Promise<string[]>} */
const wordingFaults = async page => {
  if (/\/ui\/(frameworks|roles)/.test(page.url())) return [];
  const text = await page.evaluate(() => [...document.querySelectorAll(".log, .labels, .tabs, pre")]
    .reduce((rest, part) => rest.replace(part.innerText.trim(), ""), document.querySelector("main").innerText));
  const foreign = /`|[{[]"|TASK_[A-Z]|REASON_|\b(Mesos|Marathon|Chronos|Cpus|[Ff]rameworks?|\d+ offered|[Ss]andbox|[Pp]rincipal)\b/;
  return text.split("\n").filter(line => foreign.test(line)).map(line => `wording: ${line}`);
};

// Reports the text of a page with all of its tabs, and what makes it inaccessible. `folder` has axe-core.
const reportPage = async (folder, page, name) => {
  await page.evaluate(fs.readFileSync(path.join(folder, "node_modules/axe-core/axe.min.js"), "utf8"));
  const texts = [], faults = [];
  /** @param {string} part */
  const inspect = async part => {
    const { violations } = await page.evaluate(() => axe.run(document, { runOnly: ["wcag2a", "wcag2aa"] }));
    faults.push(...violations.map(one => `${one.id}: ${one.nodes[0].html}`), ...await layoutFaults(page, part), ...await wordingFaults(page));
    texts.push(await page.innerText("main"));
    report("inspected", { part });
  };

  await inspect(name);
  const [current] = await page.locator(".tabbar [aria-current]").allInnerTexts();
  for (const tab of await page.locator(".tabbar a:not([aria-current])").allInnerTexts()) {
    await page.click(`.tabbar a:text-is('${tab}')`);
    await inspect(`${name}-${tab}`);
  }
  if (current) await page.click(`.tabbar a:text-is('${current}')`);

  const menu = await page.locator(".nav a").evaluateAll(links => links.map(link => link.getAttribute("href")));
  report("page", { name, title: await page.title(), text: texts.join("\n"), menu, faults });
};

// Calls `steps` with a function that opens a page without cookies. `folder` has playwright-core. The last line is the
// event `done` or `failed`.
const withBrowser = async (folder, args, steps) => {
  let page;
  try {
    const { chromium } = require(path.join(folder, "node_modules/playwright-core"));
    // Chromium refuses the ports of SIP, which the tests' servers may get.
    const flags = ["--explicitly-allowed-ports=5060,5061", ...args];
    const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: flags, timeout: STEP_TIMEOUT });
    report("launched");
    await steps(async options => {
      page = await browser.newPage(options);
      page.setDefaultTimeout(STEP_TIMEOUT);
      page.on("pageerror", error => report("page error", { text: String(error) }));
      return page;
    });
    await browser.close();
    report("done");
    process.exit(0);
  } catch (error) {
    const shown = await page?.innerText("body", { timeout: 2_000 }).catch(() => undefined);
    report("failed", { text: error.stack, url: page?.url(), shown });
    process.exit(1);
  }
};

module.exports = { report, reportPage, until, withBrowser };
