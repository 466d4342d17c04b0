// Uses the console's pages about stacks and apps as an administrator and as a team member, in both themes.
// Usage: node stack.js FOLDER GATEWAY-URL SECRET
// FOLDER has playwright-core and axe-core. With SCREENSHOTS=DIRECTORY it saves each page.
const { report, reportPage, until, withBrowser } = require("./session.js");
const [folder, gateway, secret] = process.argv.slice(2);

/** @typedef {import("playwright-core").Page} Page */

/** @param {Page} page @param {string} selector A link or button that loads another page. */
const open = async (page, selector) => {
  await Promise.all([page.waitForEvent("load"), page.click(selector)]);
  report("opened", { url: page.url() });
};

/** @param {Page} page @param {Record<string, string>} values Texts by the names of inputs. */
const fill = async (page, values) => {
  for (const [name, value] of Object.entries(values)) await page.fill(`[name="${name}"]`, value);
};

/** Reloads the page until it shows a text. @param {Page} page @param {string} selector @param {RegExp} hasText */
const shows = (page, selector, hasText) => until(`${selector} shows ${hasText}`, async () => {
  await page.reload();
  return await page.locator(selector, { hasText }).count() > 0;
});

/** @param {Page} page @param {string} name */
const check = (page, name) => reportPage(folder, page, name);

/** Goes from the list of stacks to a healthy and a crashing app. @param {Page} page @param {string} name */
const browse = async (page, name) => {
  await open(page, ".nav a[href='/ui/stacks']");
  await check(page, `stacks-${name}`);
  await open(page, "a[href='/ui/stack/shop']");
  await shows(page, "#problems", /Crash loop/);
  await check(page, `stack-${name}`);
  await open(page, "tbody a[href='/ui/app/shop/web']");
  await shows(page, ".chart", /Memory/);
  await shows(page, "#merged-log", /tick 2/);
  await check(page, `app-${name}`);
  await page.goto(`${gateway}/ui/app/shop/worker`);
  await shows(page, "#merged-log", /no database/);
  await check(page, `crash-loop-${name}`);
};

/** The log gets new lines of both instances without a reload. @param {Page} page */
const followLog = async page => {
  await page.goto(`${gateway}/ui/app/shop/web#log`);
  const last = page.locator("#merged-log span:not(:empty)").last();
  const before = await last.textContent();
  await until("the log grows", async () => await last.textContent() !== before);
  const prefixes = await page.locator("#merged-log span").evaluateAll(lines => lines.map(line => line.dataset.prefix));
  report("instances in the log", { count: new Set(prefixes.slice(-10).map(prefix => prefix.split(" ")[1])).size });
};

/** Follows and searches a task's log, whose chunks end within escape codes. @param {Page} page */
const followColours = async page => {
  await page.goto(`${gateway}/ui/app/shop/web#log`);
  await page.locator("#merged-log .fg2", { hasText: "tick" }).first().waitFor();
  await page.click(".tabbar a:text-is('Overview')");
  await open(page, "[aria-labelledby=instances] tbody th a");
  const log = page.locator(".log").first();
  const before = await log.locator(".fg2").count();
  await until("coloured lines arrive", async () => await log.locator(".fg2").count() > before + 2);
  await page.fill("[data-find]", "ick 2 <b>");
  await log.locator(".fg2 mark", { hasText: "ick" }).waitFor();
  const lines = (await log.locator("span").allTextContents()).filter(line => line.includes("tick"));
  report("unexpected log lines", { lines: lines.filter(line => !/^tick \d+ <b>$/.test(line)) });
  await check(page, "task");
  await page.press("[data-find]", "Enter");
  await page.locator(".log.stored .fg2 mark", { hasText: "ick" }).waitFor();
  await check(page, "task-search");
};

/** Opens the pages that show a digest, long labels and a long volume name. @param {Page} page */
const showLongValues = async page => {
  for (const path of ["apps", "volumes", "cluster", "job/report", "app/shop/built"]) {
    await page.goto(`${gateway}/ui/${path}`);
    for (const summary of await page.locator("summary").all()) await summary.click();
    await check(page, path.replaceAll("/", "-"));
  }
  const width = await page.locator("aside dd").evaluateAll(all => Math.min(...all.map(value => value.clientWidth)));
  report("side column", { isReadable: width > 150 });
};

/** Creates an app with volumes and secrets. @param {Page} page */
const createDatabase = async page => {
  await page.goto(`${gateway}/ui/new`);
  await fill(page, {
    id: "/shop/db", mem: "32",
    cmd: "touch data/a files/b && echo got $PASSWORD and $(cat key) && exec sleep 1000",
    "persistent.0.name": "data", "persistent.0.size": "10", "named.0.name": "shop/files-that-customers-have-uploaded-to-production", "named.0.inside": "files",
    "secrets.0.source": "/shop/password", "secrets.0.target": "PASSWORD",
  });
  await open(page, "text=Another secret");
  await fill(page, { "secrets.1.source": "/shop/password", "secrets.1.target": "key" });
  await page.selectOption("[name='secrets.1.kind']", "file");
  await check(page, "form");
  await open(page, "button.pri");
  await shows(page, "#merged-log", /got hunter2 and hunter2/);
  await shows(page, "[aria-labelledby=versions]", /Deployed/);
  await check(page, "database");
  await open(page, ".acts a:text('Change')");
  await open(page, "button.pri");
  await page.getByText("Nothing would change.").waitFor();
  page.on("dialog", dialog => dialog.accept());
  await page.goto(`${gateway}/ui/app/shop/db`);
  await open(page, "[aria-labelledby=instances] a[href^='/ui/agent/']");
  await check(page, "agent");
};

/** Deploys a version that fails, and rolls it back. @param {Page} page */
const failRollout = async page => {
  await page.goto(`${gateway}/ui/edit/shop/web`);
  await fill(page, { cmd: "echo ERROR broken >&2; exit 3" });
  await open(page, "button.pri");
  await open(page, "button.pri");
  await shows(page, "#merged-log", /ERROR broken/);
  await shows(page, "[aria-labelledby=versions]", /Failing/);
  await check(page, "rollout");
  await page.click("#deployment header button");
  await open(page, "button[value=undo]");
  await shows(page, "[aria-labelledby=versions]", /Failed/);
  await check(page, "rolled-back");
};

withBrowser(folder, [], async newPage => {
  let page;
  for (const [user, colorScheme] of [["ops", "dark"], ["ben", "light"]]) {
    await page?.close();
    // The pages' content security policy would block the injected axe script.
    page = await newPage({ bypassCSP: true, colorScheme, viewport: { width: 1400, height: 900 } });
    await page.goto(`${gateway}/ui/stacks`);
    await page.getByLabel("Name").fill(user);
    await page.getByLabel("Password or token").fill(secret);
    await open(page, "button:text('Sign in')");
    await browse(page, `${user}-${colorScheme}`);
  }
  await followLog(page);
  await followColours(page);
  await createDatabase(page);
  await showLongValues(page);
  await failRollout(page);
  await page.setViewportSize({ width: 390, height: 800 });
  await browse(page, "phone");
});
