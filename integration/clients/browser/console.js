// Uses the web console in Debian's Chromium as a person would, and prints what the pages show as lines of JSON.
// Usage: node console.js FOLDER MASTER-URL MARATHON-URL PAGES
// FOLDER has playwright-core and axe-core, PAGES an index.html.
const { report, reportPage, until, withBrowser } = require("./session.js");
const [folder, master, marathon, pages] = process.argv.slice(2);

withBrowser(folder, [], async newPage => {
  // The pages' content security policy would block the injected axe script.
  const page = await newPage({ bypassCSP: true }), context = page.context();
  const own = [new URL(master).origin, new URL(marathon).origin];
  page.on("request", request => {
    if (!own.includes(new URL(request.url()).origin)) report("foreign request", { url: request.url() });
  });
  page.on("dialog", dialog => { report("dialog", { text: dialog.message() }); dialog.dismiss() });
  const checkPage = async (name, url) => {
    if (url) await page.goto(url, { waitUntil: "load" });
    await reportPage(folder, page, name);
  };

  // Clicks a button that sends a form, and waits until the next page has loaded with its script.
  const submit = async selector => {
    await Promise.all([page.waitForEvent("load"), page.click(selector)]);
    report("submitted", { url: page.url() });
  };
  const instancesRun = count => until(`${count} instances run`, async () => await page.locator("[aria-labelledby=instances] td .ok").count() === count);
  const deploymentEnds = () => until("the deployment ends", async () => await page.locator("#deployment *").count() === 0);

  await checkPage("cluster", `${master}/`);
  await checkPage("agents", `${master}/ui/agents`);
  await page.click("tbody th a");
  await page.waitForURL("**/ui/agent/**");
  await checkPage("agent", page.url());
  await checkPage("frameworks", `${master}/ui/frameworks`);
  await checkPage("new", `${marathon}/ui/new`);
  const fill = async values => { for (const [name, value] of Object.entries(values)) await page.locator(`[name="${name}"]`).fill(value) };
  const value = name => page.locator(`[name="${name}"]`).inputValue();
  const check = (name, found, expected) => { if (found !== expected) report("failed", { name, found, expected }) };
  // The health check succeeds only if the port is mapped into the container and the volume is mounted.
  await fill({ id: "/shop/web", cmd: "echo '<script>alert(1)</script>'; exec busybox httpd -f -p 8000 -h site", mem: "many", target: "/index.html", interval: "1" });
  await fill({ "ports.0.name": "http", "ports.0.inside": "8000", "volumes.0.inside": "site", "volumes.0.host": pages });
  await page.selectOption("[name=check]", "HTTP");
  await submit("button.pri");
  await page.getByText("expected a number, not many").waitFor();
  check("what was typed", await value("volumes.0.host"), pages);
  await fill({ mem: "32" });
  // The JSON tab shows the same values. Changes there appear in the form.
  await submit("button[value=json]");
  await fill({ json: JSON.stringify({ ...JSON.parse((await value("json")).replaceAll("8000", "8080")), labels: { "tepui.stack": "shop" } }) });
  await submit("button[value=form]");
  check("the container's port", await value("ports.0.inside"), "8080");
  // The form has an empty row at the end of each list.
  await fill({ "ports.1.name": "more" });
  await submit("text=Another port");
  check("the added port", await value("ports.2.name"), "");
  await fill({ "ports.1.name": "" });
  // While the server is unreachable, the page stays open and shows a message.
  await context.setOffline(true);
  await page.click("button.pri");
  await page.getByText("The server doesn't answer").waitFor();
  await context.setOffline(false);
  await submit("button.pri");
  await page.waitForURL("**/ui/app/shop/web");
  report("created");
  await instancesRun(1);
  await page.locator("[aria-labelledby=instances] tr", { hasText: "Healthy" }).waitFor();
  await deploymentEnds();
  await until("the app has charts", async () => { await page.reload(); return await page.locator(".chart").count() === 2 });
  await page.click(".tabbar a:text-is('Log')");
  await page.locator("#merged-log", { hasText: "<script>alert(1)</script>" }).waitFor();
  await checkPage("app");
  await submit(".crumbs a[href='/ui/stack/shop']");
  await checkPage("stack");
  await submit("tbody th a");
  await page.click("text=Change");
  await page.waitForURL("**/ui/edit/shop/web");
  await fill({ env: "COLOUR=blue" });
  await submit("button.pri");
  await page.locator("tr", { hasText: "Variable COLOUR" }).getByText("blue").waitFor();
  await checkPage("changes");
  await submit("button.pri");
  await page.waitForURL("**/ui/app/shop/web");
  await deploymentEnds();
  report("changed");
  await page.click("button[popovertarget=scale]");
  await page.fill("#inst", "2");
  await submit("#scale button.pri");
  await instancesRun(2);
  report("scaled");
  await page.click("[aria-labelledby=instances] tbody th a");
  // The app's page has the same line in its log.
  await page.waitForURL("**/ui/task/**");
  await page.locator(".log", { hasText: "<script>alert(1)</script>" }).waitFor();
  // The page goes without the instance's name while Marathon is slow.
  await until("the instance has its name", async () => { await page.reload(); return (await page.title()).startsWith("web-") });
  await checkPage("task");
  // A shell in the task's container, and a full-screen program.
  await page.click("[data-open-terminal]");
  const shows = async text => {
    await page.locator(".term").filter({ hasText: text }).waitFor();
    report("shown", { wanted: String(text) });
  };
  await shows(/[#$] /);
  await page.keyboard.type("echo $((6 * 7))2\n");
  await shows("422");
  await page.keyboard.type("busybox vi note; echo $((40 + 2)) saved\n");
  await shows("~");
  await page.keyboard.type("iwritten in a browser");
  await shows("I note");
  await page.keyboard.press("Escape");
  // Busybox treats bytes within 50 ms of Escape as one escape sequence, so wait until it has left insert mode.
  await shows("- note");
  await page.keyboard.type(":wq\n");
  await shows("42 saved");
  await page.keyboard.type("wc -w note\n");
  await shows("4 note");
  // Keys are sent as by xterm, also from non-Latin keyboards. The browser's own shortcuts still work.
  // The first line of output shows that `cat` runs in the foreground, where Ctrl+C reaches it.
  await page.keyboard.type("echo $((9 * 9)) reads | cat -v - /dev/tty\n");
  await shows("81 reads");
  await page.keyboard.press("Control+ArrowLeft");
  await shows("^[[1;5D");
  const isLeftToBrowser = key => page.locator(".term textarea").evaluate((input, key) =>
    input.dispatchEvent(new KeyboardEvent("keydown", { cancelable: true, ...key })), key);
  check("Ctrl and -", await isLeftToBrowser({ key: "-", code: "Minus", ctrlKey: true }), true);
  check("Ctrl and 0", await isLeftToBrowser({ key: "0", code: "Digit0", ctrlKey: true }), true);
  check("Enter of an input method", await isLeftToBrowser({ key: "Enter", keyCode: 229 }), true);
  check("Ctrl and C", await isLeftToBrowser({ key: "с", code: "KeyC", ctrlKey: true }), false);
  // Waits for the prompt, since `cat` could still read the next line.
  await shows(/\^C.*[#$] /s);
  await page.keyboard.type("echo again $((5 * 5))\n");
  await shows("again 25");
  await page.keyboard.type("exit\n");
  await page.getByText("The shell has exited.").waitFor();
  // Behind a proxy without WebSockets.
  await page.evaluate(() => {
    window.WebSocket = class extends EventTarget { constructor() { super(); setTimeout(() => this.dispatchEvent(new Event("close"))) } };
  });
  await page.click("[data-open-terminal]");
  await shows(/[#$] /);
  await page.keyboard.type("echo $((7 * 7)) by requests\n");
  await shows("49 by requests");
  await page.keyboard.type("exit\n");
  await page.getByText("The shell has exited.").waitFor();
  report("typed");
  await checkPage("apps", `${marathon}/ui/apps`);
  // A job, from its form to the end of a run.
  await page.goto(`${master}/ui/jobs`);
  await page.click("text=Create job");
  await page.waitForURL("**/ui/new-job");
  await checkPage("new job");
  await fill({ name: "night", command: "echo $WHAT '<script>alert(1)</script>'", starts: "at night" });
  await submit("button.pri");
  await page.locator("[role=alert]", { hasText: "schedule" }).waitFor();
  check("what was typed", await value("name"), "night");
  await fill({ starts: "30 2 * * *" });
  await submit("button.pri");
  await page.waitForURL("**/ui/job/night");
  report("job created");
  await page.click("text=Change");
  await page.waitForURL("**/ui/edit-job/night");
  await fill({ env: "WHAT=changed" });
  await submit("button.pri");
  await page.waitForURL("**/ui/job/night");
  await submit("button[value=run]");
  await page.locator("#all-runs", { hasText: "Succeeded" }).waitFor();
  report("job has run");
  await checkPage("job", page.url());
  await page.click("text=Log and files");
  await page.locator(".log", { hasText: "changed <script>" }).waitFor();
  await checkPage("jobs", `${master}/ui/jobs`);
  await checkPage("cluster with apps and jobs", `${master}/ui/cluster`);
});
