// Uses the page of python/web_server.py in Debian's Chromium, at each address, and prints what it shows as lines of JSON.
// Usage: node websocket.js FOLDER RULES USER PASSWORD PAGE…
// FOLDER has playwright-core, RULES are addresses of host names as for Chromium's --host-resolver-rules. The first page
// needs a login, whose session no page may use.
const { report, withBrowser } = require("./session.js");
const [folder, rules, user, password, ...pages] = process.argv.slice(2);

withBrowser(folder, [`--host-resolver-rules=${rules}`], async newPage => {
  const page = await newPage();
  await page.goto(pages[0]);
  await page.fill("#uid", user);
  await page.fill("#password", password);
  await page.click("button");
  await page.waitForURL(url => url.pathname.endsWith(new URL(pages[0]).pathname));
  for (const address of pages) {
    await page.goto(address);
    const shows = text => page.locator("#answers").filter({ hasText: text }).waitFor();
    await shows("connected");
    // The second text needs a longer form of WebSocket frames.
    for (const text of ["first", "x".repeat(1000)]) {
      await page.fill("input", text);
      await page.press("input", "Enter");
      await shows(text);
    }
    const statuses = await page.evaluate(operators => {
      const status = (url, options) => fetch(url, options).then(response => response.status, () => "blocked");
      return Promise.all([
        status("form", { method: "POST", headers: { "Content-Type": "application/json" }, body: "{}" }),
        status(`${operators}/mesos/state`, { credentials: "include" }),
        status("../../mesos/state", { credentials: "include" }).then(own => location.host === new URL(operators).host ? own : "blocked"),
      ]);
    }, new URL(pages[0]).origin);
    if (statuses.join() !== "200,blocked,blocked") throw new Error(`${address} got ${statuses}`);
    report("page", { address });
  }
});
