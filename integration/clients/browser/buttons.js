// An editor rolls a stack back and restores backups, at the widths of a laptop and a phone. A viewer can't.
// Usage: node buttons.js FOLDER GATEWAY-URL EDITOR-TOKEN VIEWER-TOKEN
// FOLDER has playwright-core and axe-core. The test runs each line of the event `shell` as an admin in the project's
// directory, and answers with its output.
const assert = require("node:assert/strict");
const readline = require("node:readline");
const { report, reportPage, until, withBrowser } = require("./session.js");
const [folder, gateway, editorToken, viewerToken] = process.argv.slice(2);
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

/** @param {Page} page @param {string} name */
const check = (page, name) => reportPage(folder, page, name);

/** Waits on an activity's page, which updates itself, and returns the result. @param {Page} page */
const outcome = async page => {
  assert.match(page.url(), /\/ui\/activity\//);
  await until("the activity has ended", async () => await page.locator("[data-busy]").count() === 0);
  return page.innerText("#outcome");
};

const running = () => shell("tepui exec web sh -c 'echo $RELEASE'");
const data = () => shell("tepui exec web cat /data/value /files/value | xargs");
/** @param {string} value */
const write = value => shell(`tepui exec web sh -c 'echo ${value} | tee /data/value /files/value'`);

/** A preview that an apply has overtaken is refused, and the next one works after its page is closed. @param {Page} page */
const rollBackAfterAnotherApply = async page => {
  await page.goto(`${gateway}/ui/stack/shop`);
  await check(page, "stack");
  await open(page, ".head a:text-is('Roll back')");
  assert.match(await page.innerText("main"), /to release 1\?[^]*RELEASE: two -> one/);
  await check(page, "preview");

  await shell("RELEASE=three tepui apply");
  await open(page, "button:text-is('Roll back')");
  assert.match(await page.innerText("main"), /has changed since the preview[^]*RELEASE: three -> two/);
  assert.equal(await running(), "three");

  await open(page, "button:text-is('Roll back')");
  const activity = page.url();
  await page.goto("about:blank");
  await until("the rollback has finished", async () => /rolled back to release 2/.test(await shell("tepui compose history")));
  assert.equal(await running(), "two");
  await page.goto(activity);
  assert.match(await outcome(page), /Done shop: rolled back to release 2/);
  await check(page, "rolled-back");

  await page.goto(`${gateway}/ui/rollback/shop`);
  assert.match(await page.innerText("h1"), /Undo the last rollback of shop, and deploy release 3 again/);
  return activity;
};

/** Rolls back to a named release, which is refused while a command holds the lease. @param {Page} page */
const rollBackToFirst = async page => {
  await page.goto(`${gateway}/ui/stack/shop`);
  await page.click(".tabbar a:text-is('Releases')");
  await open(page, "[aria-label='Roll back to release 1']");

  /** @param {string} change */
  const lease = change => shell(`curl -sSfk --oauth2-bearer $(tepui context token) ${gateway}/mesos/stacks --json '{"name": "shop", "lease": "a", "change": "${change}"}'`);
  await lease("acquire");
  await open(page, "button:text-is('Roll back')");
  assert.match(await page.innerText("main"), /Nothing was changed[^]*admin is changing this stack/);
  await lease("release");

  await open(page, "text=Look again");
  await open(page, "button:text-is('Roll back')");
  assert.match(await outcome(page), /rolled back to release 1/);
  assert.equal(await running(), "one");
};

/** A rollback whose release crashes fails also when it is resumed, and the way back has a link. @param {Page} page */
const failToRollBack = async page => {
  await shell("tepui exec web touch /data/breaks-two");
  await page.goto(`${gateway}/ui/rollback/shop?release=2`);
  for (const attempt of ["first", "second"]) {
    await open(page, "form.acts button");
    assert.match(await outcome(page), /Not finished[^]*the rollback to release 2 has failed/, attempt);
    await open(page, "text=Try again");
  }

  await page.goto(`${gateway}/ui/stack/shop#releases-tab`);
  assert.match(await page.innerText("#last-result"), /by dana, failed/);
  await open(page, "[aria-label='Roll back to release 1']");
  await open(page, "form.acts button");
  assert.match(await outcome(page), /rolled back to release 1/);
};

/** Types a name, and presses the button below it. @param {Page} page @param {string} name */
const confirmWith = async (page, name) => {
  await page.getByLabel("Name of the").fill(name);
  await open(page, "form.form button");
};

/** Replaces the data of a volume that no stack owns. @param {Page} page @param {string} volume @param {string} name */
const replaceCopy = async (page, volume, name) => {
  await shell(`tepui volume backup ${volume}`);
  await shell(`echo other >value && tar -c ./value | tepui volume import ${volume} --yes && rm value`);
  await page.goto(`${gateway}/ui/backups?volume=${volume}`);
  await open(page, "#backup-rows tr:has-text('on 10.') a:text-is('Restore')");
  await open(page, "text=Replace the live data instead");
  await check(page, `replace-${name}`);

  await confirmWith(page, "/shop/files");
  assert.match(await page.innerText("main"), /Nothing was changed/);
  await confirmWith(page, volume);
  assert.match(await outcome(page), /Done/);
  assert.equal(await shell(`tepui volume export ${volume} | tar -xO ./value`), name);
};

/** Returns the stack to its last moment, whose data is `name`, and back. @param {Page} page @param {string} name */
const restoreStack = async (page, name) => {
  assert.match(await page.innerText("#schedule-rows"), /\/shop\/files\s+Every 1days/);
  await check(page, `moments-${name}`);
  await open(page, "#moment-rows tr:first-child a:text-is('Restore')");
  assert.match(await page.innerText("#preview"), /\/shop\/data: from the backup[^]*\/shop\/files: from the backup/);
  await check(page, `restore-${name}`);

  await confirmWith(page, "blog");
  assert.match(await page.innerText("main"), /Nothing was changed/);
  assert.equal(await data(), "damaged damaged");
  await confirmWith(page, "shop");
  assert.match(await outcome(page), /Done shop: restored to/);
  assert.equal(await data(), `${name} ${name}`);

  await open(page, "text=Continue");
  await check(page, `restored-${name}`);
  await open(page, "a:text-is('Undo the restore')");
  await confirmWith(page, "shop");
  assert.match(await outcome(page), /Done shop: undid/);
  assert.equal(await data(), "damaged damaged");

  await page.goto(`${gateway}/ui/moments/shop`);
  await open(page, "text=Back up now");
  assert.match(await outcome(page), /Done backed up \/shop\/data as \w+, \/shop\/files as/);
};

/** Takes a backup, and restores it as a copy and with its stack. @param {Page} page @param {string} name */
const restore = async (page, name) => {
  await write(name);
  await page.goto(`${gateway}/ui/stack/shop`);
  await page.click(".tabbar a:text-is('Volumes')");
  await open(page, "tr:has-text('/shop/data') a:text-is('Backups')");
  await open(page, "text=Back up now");
  const id = (await outcome(page)).match(/\/shop\/data as (\w{8})/)?.[1];
  await write("damaged");

  await open(page, "text=Continue");
  await check(page, `backups-${name}`);
  await open(page, `tr:has-text('${id}') a:text-is('Restore')`);
  const form = page.url();
  await check(page, `copy-${name}`);
  await open(page, "button:text-is('Restore as a copy')");
  assert.match(await outcome(page), /Done/);
  assert.equal(await shell(`tepui volume export /shop/data-${id} | tar -xO ./value`), name);
  assert.equal(await data(), "damaged damaged");

  await replaceCopy(page, `/shop/data-${id}`, name);
  await page.goto(form);
  await open(page, "text=Restore the stack shop instead");
  await restoreStack(page, name);
  return form;
};

/** @param {Page} page @param {string} activity The editor's. @param {string} restoreForm */
const refuseViewer = async (page, activity, restoreForm) => {
  for (const path of ["stack/shop", "moments/shop", "backups?volume=/shop/data"]) {
    await page.goto(`${gateway}/ui/${path}`);
    assert.doesNotMatch(await page.locator("main").textContent() ?? "", /Roll back|Back up now|Restore/);
  }
  assert.notEqual(await page.locator("#backup-rows tr").count(), 0);

  const current = restoreForm.replace(/&copy=[^&]*/, "");
  const paths = ["rollback/shop", "moments/shop", "restore-stack/shop?undo=1", "backups?volume=/shop/data"];
  for (const url of [...paths.map(path => `${gateway}/ui/${path}`), current, `${current}&replace=1`]) {
    const body = "release=2&name=/shop/data";
    assert.equal(await page.evaluate(async ([url, body]) => (await fetch(url, { method: "POST", body })).status, [url, body]), 403, url);
  }
  assert.equal((await page.goto(activity))?.status(), 404);
};

withBrowser(folder, ["--no-proxy-server"], async (/** @type {(options: object) => Promise<Page>} */ newPage) => {
  /** @param {string} token */
  const signIn = async token => {
    // The pages' content security policy would block the injected axe script. The cluster has its own CA.
    const page = await newPage({ bypassCSP: true, ignoreHTTPSErrors: true });
    await page.goto(gateway);
    assert.equal(await page.locator("input:visible").count(), 1);
    await page.getByLabel("Token", { exact: true }).fill(token);
    await open(page, "button:text('Sign in')");
    return page;
  };

  const page = await signIn(editorToken);
  await check(page, "overview");
  const activity = await rollBackAfterAnotherApply(page);
  await restore(page, "laptop");

  await page.setViewportSize({ width: 390, height: 800 });
  const rows = await page.locator(".nav a").evaluateAll(links => links.map(link => link.getBoundingClientRect().top));
  assert.equal(new Set(rows).size, 1);
  await rollBackToFirst(page);
  const form = await restore(page, "phone");
  await failToRollBack(page);

  await refuseViewer(await signIn(viewerToken), activity, form);
});
