// An editor rolls a stack back and restores backups, at the widths of a laptop and a phone. A viewer can't.
// Usage: node buttons.js FOLDER GATEWAY-URL EDITOR-TOKEN VIEWER-TOKEN
// FOLDER has playwright-core and axe-core. The test runs each line of the event `shell` as an admin in the project's
// directory, and answers with its output.
const assert = require("node:assert/strict");
const { open, outcome, shell, signIn } = require("./operator.js");
const { reportPage, until, withBrowser } = require("./session.js");
const [folder, gateway, editorToken, viewerToken] = process.argv.slice(2);

/** @typedef {import("playwright-core").Page} Page */

/** @param {Page} page @param {string} name */
const check = (page, name) => reportPage(folder, page, name);

const running = () => shell("tepui exec web sh -c 'echo $RELEASE'");
const data = () => shell("tepui exec web cat /data/value /files/value | xargs");
/** @param {string} value */
const write = value => shell(`tepui exec web sh -c 'echo ${value} | tee /data/value /files/value'`);

/** A preview that an apply has overtaken is refused, and the next one works after its page is closed. @param {Page} page */
const rollBackAfterAnotherApply = async page => {
  await page.goto(`${gateway}/ui/stack/shop`);
  await check(page, "stack");
  await open(page, ".head a:text-is('Roll back to release 1')");
  assert.match(await page.innerText("main"), /to release 1\?[^]*RELEASE: two -> one/);
  await check(page, "preview");

  await shell("RELEASE=three tepui apply");
  await open(page, "button:text-is('Roll back')");
  assert.match(await page.innerText("main"), /has changed since the preview[^]*RELEASE: three -> one/);
  assert.equal(await running(), "three");

  await page.goto(`${gateway}/ui/stack/shop`);
  await open(page, ".head a:text-is('Roll back to release 2')");
  await open(page, "button:text-is('Roll back')");
  const activity = page.url();
  await page.goto("about:blank");
  await until("the rollback has finished", async () => /rolled back to release 2/.test(await shell("tepui compose history")));
  assert.equal(await running(), "two");
  await page.goto(activity);
  assert.match(await outcome(page), /Done shop: rolled back to release 2/);
  await check(page, "rolled-back");

  await page.goto(`${gateway}/ui/stack/shop`);
  assert.equal(await page.innerText(".head a:has-text('Roll back')"), "Roll back to release 1");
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
    assert.match(await outcome(page), /Failed[^]*the rollback to release 2 has failed/, attempt);
    await open(page, "text=Try again");
  }

  await page.goto(`${gateway}/ui/stack/shop#releases-tab`);
  assert.match(await page.innerText("#last-result"), /by dana, failed/);
  await open(page, ".head a:text-is('Roll back to release 1')");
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

/** A restore with which an app crashes isn't done, and can be undone. @param {Page} page */
const restoreBadData = async page => {
  const command = "if test -e /data/bad; then sleep 1; exit 1; fi; touch /data/started; exec sleep 1000";
  await shell(`tepui app create --id=/shop/notes --image=tepui.internal/shop/base:1 --mem=32 --volume=notes:/data --command='${command}'`);
  await until("the app has read its data", async () => await shell("tepui exec /shop/notes ls /data") === "started");
  await shell("tepui exec /shop/notes touch /data/bad && tepui volume backup /shop/notes && tepui exec /shop/notes rm /data/bad");
  await page.goto(`${gateway}/ui/backups?volume=/shop/notes`);
  await open(page, "#backup-rows tr a:text-is('Restore')");
  await open(page, "text=Replace the live data instead");
  await confirmWith(page, "/shop/notes");
  assert.match(await outcome(page), /Failed[^]*its apps don't work/);

  await open(page, "a:text-is('Undo the restore')");
  await check(page, "undo");
  await open(page, "form.form button");
  assert.match(await outcome(page), /Done \/shop\/notes: the former data is back/);
  assert.equal(await shell("tepui exec /shop/notes ls /data"), "started");
};

/** A restore that leaves a volume out needs consent, and one that has failed is resumed. @param {Page} page */
const resumePartialRestore = async page => {
  await shell("tepui volume schedule /shop/files --never && tepui volume backup /shop/data");
  await write("later");
  await page.goto(`${gateway}/ui/moments/shop`);
  await open(page, "#moment-rows tr:first-child a:text-is('Restore')");
  await page.getByRole("checkbox", { name: /two times/ }).check();
  await shell("tepui exec web touch /files/breaks-one");
  await confirmWith(page, "shop");
  assert.match(await outcome(page), /Failed[^]*is unfinished/);

  await shell("tepui run -v /shop/files:/files --mem=32 tepui.internal/shop/base:1 rm /files/breaks-one");
  await page.goto(`${gateway}/ui/stack/shop`);
  await open(page, "a:text-is('Resume')");
  await confirmWith(page, "shop");
  assert.match(await outcome(page), /Done shop: restored to/);
  assert.equal(await data(), "damaged later");
};

/** A restore that has failed can be given up, so that the stack takes other changes. @param {Page} page */
const abandonRestore = async page => {
  await shell("tepui exec web touch /files/breaks-one && ! tepui compose -p shop restore latest --partial --yes");
  await page.goto(`${gateway}/ui/stack/shop`);
  await open(page, "a:text-is('Give it up')");
  await open(page, "form.form button");
  assert.match(await outcome(page), /Done \/shop\/data has the restored data/);
  await shell("tepui run -v /shop/files:/files --mem=32 tepui.internal/shop/base:1 rm /files/breaks-one && tepui compose -p shop restart");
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
  const paths = ["rollback/shop", "moments/shop", "restore-stack/shop?undo=1", "abandon-restore/shop", "backups?volume=/shop/data"];
  for (const url of [...paths.map(path => `${gateway}/ui/${path}`), current, `${current}&replace=1`]) {
    const body = "release=2&name=/shop/data";
    assert.equal(await page.evaluate(async ([url, body]) => (await fetch(url, { method: "POST", body })).status, [url, body]), 403, url);
  }
  assert.equal((await page.goto(activity))?.status(), 404);
};

withBrowser(folder, ["--no-proxy-server"], async (/** @type {(options: object) => Promise<Page>} */ newPage) => {
  const page = await signIn(newPage, gateway, editorToken);
  await check(page, "overview");
  const activity = await rollBackAfterAnotherApply(page);
  await restore(page, "laptop");

  await page.setViewportSize({ width: 390, height: 800 });
  const rows = await page.locator(".nav a").evaluateAll(links => links.map(link => link.getBoundingClientRect().top));
  assert.equal(new Set(rows).size, 1);
  await rollBackToFirst(page);
  const form = await restore(page, "phone");
  await failToRollBack(page);
  await shell("tepui exec web rm /data/breaks-two");
  await resumePartialRestore(page);
  await abandonRestore(page);
  await restoreBadData(page);

  await refuseViewer(await signIn(newPage, gateway, viewerToken), activity, form);
});
