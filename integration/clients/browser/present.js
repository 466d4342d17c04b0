// The console shows the present, and offers the right action: while things change, stop, drain and die.
// Usage: node present.js FOLDER GATEWAY-URL ADMIN-TOKEN EDITOR-TOKEN VIEWER-TOKEN
// FOLDER has playwright-core and axe-core. The lines of `shell` run as an admin in the project's directory, or after
// `server: ` on the server. `power off` cuts the power of the host h2.
const assert = require("node:assert/strict");
const { open, shell, signIn } = require("./operator.js");
const { report, reportPage, until, withBrowser } = require("./session.js");
const [folder, gateway, ...tokens] = process.argv.slice(2);

/** @typedef {import("playwright-core").Page} Page */

const IMAGE = "--image=tepui.internal/shop/base:1 --mem=32";

/** @param {Page} page @param {string} path */
const go = (page, path) => page.goto(`${gateway}/ui/${path}`);

/** Waits, without a reload, until a part of the page has a text. @param {Page} page @param {string} selector @param {RegExp} hasText */
const shows = (page, selector, hasText) => until(`${selector} shows ${hasText}`, async () => await page.locator(selector, { hasText }).count() > 0);

/** A page's markup, without what changes by itself: numbers, times, charts and logs. @param {Page} page */
const markup = page => page.evaluate(() => {
  const copy = document.querySelector("main").cloneNode(true);
  copy.querySelectorAll("time, svg, .log, .use").forEach(part => part.remove());
  copy.querySelectorAll("[aria-current], [open]").forEach(part => ["aria-current", "open"].forEach(name => part.removeAttribute(name)));
  // Morphing keeps no order of attributes.
  const describe = node => node.nodeType === Node.TEXT_NODE ? node.data.trim()
    : [node.tagName, ...[...node.attributes].map(({ name, value }) => `${name}=${value}`).sort(), ...[...node.childNodes].map(describe)].join("\n");
  return `${document.title}\n${describe(copy)}`.replace(/[\d.,]+ ?([KMG]i?B|%|seconds?|minutes?)/g, "N");
});

/** Runs `change` while pages are open, and requires that each comes to differ, and to equal a new load. */
const follow = async (/** @type {Page} */ page, /** @type {string[]} */ paths, /** @type {() => Promise<unknown>} */ change) => {
  const tabs = [];
  for (const path of paths) {
    const [tab] = await Promise.all([page.waitForEvent("popup"), page.evaluate(path => { window.open(`/ui/${path}`) }, path)]);
    await tab.waitForLoadState();
    tab.on("pageerror", error => report("page error", { text: String(error) }));
    tabs.push({ path, tab, before: await markup(tab) });
  }

  await change();
  for (const { path, tab, before } of tabs) {
    let [shown, loaded] = ["", ""];
    await until(`${path} is as a new load`, async () => {
      await go(page, path);
      [shown, loaded] = [await markup(tab), await markup(page)];
      return shown === loaded && shown !== before;
    }).catch(() => {
      assert.notEqual(shown, before, `${path} has not changed`);
      assert.equal(shown, loaded, path);
    });
    await tab.close();
  }
};

/** @param {Page} page @param {string} host */
const agentPath = async (page, host) => {
  await go(page, "agents");
  return (await page.getAttribute(`tbody th a:text-is('${host}')`, "href")).slice("/ui/".length);
};

/** @param {Page} page */
const followEveryPage = async page => {
  await shell(`tepui app create --id=/shop/solo ${IMAGE} --command='exec sleep 1000' && tepui job create --name=night --group=/shop --schedule=@yearly ${IMAGE} --command=true`);
  await go(page, "app/shop/solo");
  const task = (await page.getAttribute("[aria-labelledby=instances] tbody th a", "href")).slice("/ui/".length);
  await go(page, "frameworks");
  const framework = (await page.getAttribute("tbody th a:text-is('marathon')", "href")).slice("/ui/".length);

  const workloads = ["cluster", "stacks", "stack/shop", "apps", "app/shop/solo", task, "agents", await agentPath(page, "h2")];
  await follow(page, [...workloads, "volumes", "networks", "frameworks", framework, "roles", "roles?role=shop", "teams", "team/shop"],
    () => shell("RELEASE=one tepui apply && tepui app restart /shop/solo"));
  await follow(page, ["jobs", "job/night", "app/shop/solo", "images", "secrets", "users", "tokens"], () => shell([
    "tepui job run night", "tepui app delete /shop/solo", "tepui image push oci:../image tepui.internal/shop/other:1",
    "echo x | tepui secret set /shop/key", "tepui token create ci --name=pipeline --role=view --path=/shop",
  ].join(" && ")));
};

/** A refresh leaves the user's focus, text and open panel. @param {Page} page */
const keepInput = async page => {
  await go(page, "app/shop/web");
  await page.click("button[popovertarget=scale]");
  await page.fill("#inst", "7");
  await shell("RELEASE=two tepui apply");
  await shows(page, "[aria-labelledby=versions]", /two/);
  assert.equal(await page.inputValue("#scale:popover-open #inst:focus"), "7");
};

/** @param {Page} page */
const stopAndStart = async page => {
  const job = { name: "native", group: "/shop", schedule: "@yearly", command: "true", labels: { "tepui.stack": "shop" }, container: { image: "tepui.internal/shop/base:1" } };
  await shell(`echo '${JSON.stringify(job)}' | tepui job create -`);
  await go(page, "stack/shop");
  await page.click("button[popovertarget=stop]");
  await open(page, "#stop button.del");
  await shows(page, "#status", /Stopping.*yet to end/);
  await shows(page, "#status", /^Stopped\s*$/);
  const isDisabled = () => shell("tepui job list --json | jq '.. | objects | select(.name? // \"\" | endswith(\"native\")) | .disabled // false' | head -1");
  assert.equal(await isDisabled(), "true");

  await open(page, "button[value=start]");
  await shows(page, "#status", /Running/);
  assert.equal(await isDisabled(), "false");
  assert.match(await page.textContent("#history-rows"), /started[^]*stopped/);
  await shell("tepui job delete native");
};

/** @param {Page} page */
const chooseRelease = async page => {
  await shell("tepui app update /shop/web --env=RELEASE=edited");
  await go(page, "stack/shop#releases-tab");
  await shows(page, ".head a", /Roll back to release 2/);
  await shows(page, "#releases-tab", /no recorded release/);

  // It has no traffic at its deploy.
  await shell("RELEASE=three STATUS=500 tepui apply");
  await shows(page, "#release-rows tr:first-child", /Good/);
  const requests = `for i in $(seq 15); do curl -sk -o /dev/null -H 'Host: shop.example' ${gateway.replace(":8000", "")}/; done`;
  await until("the release isn't good", async () => {
    await shell(requests);
    await shell(`server: ${requests}`);
    return /Failed requests/.test(await page.innerText("#release-rows tr:first-child"));
  });

  await shell("RELEASE=four tepui apply");
  await shows(page, "#release-rows tr:first-child", /^4/);
  await shows(page, ".head a", /Roll back to release 2/);
  assert.match(await shell("tepui rollback --dry_run 2>&1"), /3 \(failed requests\)[^]*returning to release 2/);

  await shell("tepui rollback");
  await go(page, "audit?q=back+to+release");
  assert.equal(await page.locator("main form").count(), 1);
  assert.deepEqual((await page.innerText("#entries")).match(/back to release \d/g), ["back to release 2"]);
};

/** @param {Page} page */
const runNothingUnasked = async page => {
  await go(page, "new-job");
  await page.fill("[name=name]", "idle");
  await page.fill("[name=command]", "sleep 1000");
  await open(page, "button.pri");
  assert.match(await page.innerText("#all-runs"), /None yet/);

  await open(page, "button[value=run]");
  await shows(page, "#all-runs", /Running/);
  await open(page, "button[value=run]");
  await page.click("button[popovertarget=stop]");
  await open(page, "#stop button.del");
  await shows(page, "#all-runs", /Stopped[^]*Stopped|Stopped, 2 runs/);
  assert.doesNotMatch(await page.innerText("#all-runs"), /Running|Waiting/);

  await shell(`tepui job create --name=report --group=/shop --parents=night ${IMAGE} --command=true`);
  await go(page, "job/night");
  await open(page, "button[value=off]");
  await page.click("button[popovertarget=delete]");
  assert.match(await page.innerText("#delete"), /stay idle/);
  await open(page, "#delete button.del");
  await go(page, "job/report");
  assert.match(await page.innerText("#status"), /Switched off/);
};

/** @param {Page} page */
const administer = async page => {
  const address = new URL(gateway).hostname;
  assert.match(await shell(`! tepui network create near --subnet=${address.replace(/\d+$/, "0/24")} 2>&1`), /address of a host/);

  await go(page, "users");
  await open(page, "tr:has-text('pipeline') a:text-is('Change')");
  await page.selectOption("[name=role]", "edit");
  await open(page, "form.form button");
  assert.match(await page.innerText("tr:has-text('pipeline')"), /edit \/shop/);

  await shell("tepui team update shop --add=pipeline --force --yes");
  await open(page, "tr:has-text('pipeline') a:text-is('Change')");
  await page.selectOption("[name=role]", "view");
  await open(page, "form.form button");
  assert.match(await page.innerText("main"), /would keep edit at \/shop, as a member of the team shop/);

  await go(page, "users");
  await open(page, "tr:has-text('pipeline') a:text-is('Remove')");
  await open(page, "form.form button");
  assert.doesNotMatch(await shell("tepui access list"), /pipeline/);

  await go(page, "moments/shop");
  await open(page, "text=Set the schedule");
  await page.fill("[name=every]", "6h");
  await open(page, "form.form button");
  assert.match(await page.innerText("#schedule-rows"), /Every 6hrs/);

  await go(page, "new");
  await Promise.all([page.waitForResponse(response => response.request().method() === "POST" && response.ok()), open(page, "button[value=json]")]);
  page.on("dialog", dialog => dialog.accept());
};

/** @param {Page} page */
const keepScrollOnPhone = async page => {
  await page.setViewportSize({ width: 390, height: 400 });
  await go(page, "stack/shop");
  await page.evaluate(() => scrollTo(0, 120));
  await page.click(".tabbar a:text-is('Releases')");
  assert.notEqual(await page.evaluate(() => scrollY), 0);
  await page.setViewportSize({ width: 1280, height: 800 });
};

/** Checks the layout and the wording of pages, for each user. @param {Page[]} pages @param {string} state @param {string[]} paths */
const walk = async (pages, state, paths) => {
  for (const [user, page] of pages.entries()) {
    for (const [index, path] of paths.entries()) {
      await go(page, path);
      await reportPage(folder, page, `${state}-${user}-${index}`);
    }
  }
};

/** @param {Page[]} pages */
const loseHost = async pages => {
  const [page] = pages, agent = await agentPath(page, "h2");
  await go(page, agent);
  await page.click("button[popovertarget=drain]");
  await open(page, "#drain button.del");
  await shows(page, "#status .warn", /The drain waits for \/shop\/web/);
  await walk([page], "drain", [agent]);
  await go(page, "cluster");
  assert.match(await page.innerText("[aria-labelledby=cap]"), /Without 1 agent[^]*of 3 requested/);
  await shell("tepui agents reactivate h2");

  await go(page, "stack/shop");
  await shell("power off");
  await shows(page, "#problems", /web waits for h2[^]*tepui agents remove/);
  assert.equal(await page.getAttribute("#problems a:text-is('View agent') >> nth=0", "href"), `/ui/${agent}`);
  await go(page, "cluster");
  assert.match(await page.innerText("[aria-labelledby=cap]"), /Without 1 agent[^]*of 3 requested/);
  await walk([page], "dead", ["cluster", agent]);
  await walk(pages, "waiting", ["stack/shop"]);

  await shell(`tepui agents remove ${agent.slice("agent/".length)} --force --powered_off`);
  await shows(page, "#problems", /Volume missing\s*\/shop\/data/);
};

withBrowser(folder, ["--no-proxy-server"], async (/** @type {(options: object) => Promise<Page>} */ newPage) => {
  const pages = [];
  for (const token of tokens) pages.push(await signIn(newPage, gateway, token));

  const [admin, editor] = pages;
  await followEveryPage(admin);
  await keepInput(editor);
  await stopAndStart(editor);
  await chooseRelease(admin);
  await runNothingUnasked(admin);
  await administer(admin);
  await keepScrollOnPhone(admin);
  await loseHost(pages);
});
