// A viewer goes from an invitation link to an old log line, and an administrator uses the pages about access.
// Usage: node invitation.js FOLDER LINK EXPIRED-LINK ADMIN-TOKEN
// FOLDER has playwright-core and axe-core. With SCREENSHOTS=DIRECTORY it saves each page.
const { report, reportPage, withBrowser } = require("./session.js");
const [folder, link, expiredLink, adminToken] = process.argv.slice(2);
const gateway = new URL(link).origin;
// Each list with its entry in the menu.
const LISTS = { Teams: "Access", Users: "Access", Tokens: "Access", Images: "Storage", Secrets: "Secrets" };

/** @typedef {import("playwright-core").Page} Page */

/** @param {Page} page @param {string} selector A link or button that loads another page. */
const open = (page, selector) => Promise.all([page.waitForEvent("load"), page.click(selector)]);

/** @param {Page} page @param {string} name */
const check = (page, name) => reportPage(folder, page, name);

/** @param {Page} page @param {string} url @param {string} name */
const accept = async (page, url, name) => {
  await page.goto(url);
  await open(page, "text=Accept the invitation");
  await check(page, name);
};

/** @param {Page} page @param {string} token */
const signIn = async (page, token) => {
  await page.goto(gateway);
  await page.getByLabel("Token", { exact: true }).fill(token);
  await open(page, "button:text('Sign in')");
};

/** @param {Page} page @param {string} user */
const readLists = async (page, user) => {
  for (const [list, entry] of Object.entries(LISTS)) {
    await open(page, `.nav a:text-is('${entry}')`);
    if (list !== entry) await open(page, `.tabs a:text-is('${list}')`);
    await check(page, `${list}-${user}`);
    report("rows", { list, user, rows: await page.locator("tbody th").allInnerTexts() });
  }
};

/** Searches the log of the stack's service for a line that the app's page no longer shows. @param {Page} page */
const findOldLine = async page => {
  await open(page, ".nav a[href='/ui/stacks']");
  await open(page, "a[href='/ui/stack/shop']");
  await check(page, "stack");
  await open(page, "tbody a[href='/ui/app/shop/web']");
  for (const summary of await page.locator("summary").all()) await summary.click();
  await check(page, "app");
  await page.click(".tabbar a:text-is('Log')");
  await page.getByLabel("Search the log").fill("payment 4711");
  await open(page, "button:text-is('Search')");
  await check(page, "found");
  report("log", { lines: await page.locator("#merged-log span").allTextContents() });
};

/** @param {Page} page @param {string} list @param {string} button @param {Record<string, string>} values By label. */
const submit = async (page, list, button, values) => {
  await page.goto(`${gateway}/ui/${list}`);
  await open(page, `a:text-is('${button}')`);
  for (const [label, value] of Object.entries(values)) {
    if (label === "Role") await page.selectOption("select[name=role]", value);
    else await page.getByLabel(label, { exact: true }).fill(value);
  }
  await check(page, `${list}-form`);
  await open(page, "button.pri");
  await check(page, `${list}-result`);
};

/** Sets a secret, and creates an invitation and a token. @param {Page} page */
const useForms = async page => {
  /** @param {string} selector */
  const copy = async selector => {
    await page.click(`${selector} [data-copy]`);
    return page.evaluate(() => navigator.clipboard.readText());
  };
  await submit(page, "secrets", "Set a secret", { Path: "/shop/typed", Value: "hunter7 +&ü\nb\n" });
  await submit(page, "users", "Invite a user", { Name: "ines", Role: "edit", Path: "/shop" });
  const invitation = await copy(".form");
  await submit(page, "tokens", "Create a CI token", { Name: "pipeline", Path: "/shop" });
  const token = await copy(".form");
  await page.reload();
  report("copied", { invitation, token });
};

withBrowser(folder, ["--no-proxy-server"], async (/** @type {(options: object) => Promise<Page>} */ newPage) => {
  // The pages' content security policy would block the injected axe script. The cluster has its own CA.
  const options = { bypassCSP: true, ignoreHTTPSErrors: true };
  const preview = await newPage({ ignoreHTTPSErrors: true });
  await preview.goto(link);
  await preview.waitForURL(url => !url.hash);

  const admin = await newPage({ ...options, colorScheme: "dark", permissions: ["clipboard-read", "clipboard-write"] });
  await signIn(admin, adminToken);
  await useForms(admin);

  const page = await newPage(options);
  page.on("request", request => {
    const sent = request.url() + JSON.stringify(request.headers());
    if (sent.includes(link.slice(-20))) report("foreign request", { sent });
  });
  await page.goto(link);
  await check(page, "invitation");
  await open(page, "text=Accept the invitation");
  await check(page, "accepted");
  const token = await page.getByLabel("Your token").inputValue();
  await open(page, "text=Open the console");
  await findOldLine(page);
  await readLists(page, "vera");
  for (const path of ["cluster", "stacks", "apps", "team/shop", "team/bank"]) {
    await page.goto(`${gateway}/ui/${path}`);
    await check(page, path.replace("/", "-"));
  }

  await open(page, "text=Sign out");
  await accept(page, link, "used");
  await accept(page, expiredLink, "expired");
  await accept(page, link.slice(0, -1), "incomplete");
  await signIn(page, token);
  await page.getByText("Sign out vera").waitFor();
  const cookies = await page.context().cookies();
  report("session", { token, cookie: cookies.map(({ name, value }) => `${name}=${value}`).join("; ") });

  await readLists(admin, "admin");
});
