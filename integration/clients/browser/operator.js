// What the scripts share whose test runs commands for them: it answers each event `shell` with the output of its line.
const assert = require("node:assert/strict");
const readline = require("node:readline");
const { report, until } = require("./session.js");
const answers = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]();

/** @typedef {import("playwright-core").Page} Page */

/** @param {string} line @returns {Promise<string>} */
const shell = async line => {
  report("shell", { line });
  return JSON.parse((await answers.next()).value);
};

/** @param {Page} page @param {string} selector A link or button that loads another page. */
const open = async (page, selector) => {
  await Promise.all([page.waitForEvent("load"), page.click(selector)]);
  report("opened", { url: page.url() });
};

/** Waits on an activity's page, which updates itself, and returns the result. @param {Page} page */
const outcome = async page => {
  assert.match(page.url(), /\/ui\/activity\//);
  await until("the activity has ended", async () => await page.locator("[data-busy]").count() === 0);
  return page.innerText("#outcome");
};

/** @param {(options: object) => Promise<Page>} newPage @param {string} gateway @param {string} token */
const signIn = async (newPage, gateway, token) => {
  // The pages' content security policy would block the injected axe script. The cluster has its own CA.
  const page = await newPage({ bypassCSP: true, ignoreHTTPSErrors: true });
  await page.goto(gateway);
  assert.equal(await page.locator("input:visible").count(), 1);
  await page.getByLabel("Token", { exact: true }).fill(token);
  await open(page, "button:text('Sign in')");
  return page;
};

module.exports = { open, outcome, shell, signIn };
