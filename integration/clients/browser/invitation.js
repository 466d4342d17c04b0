// A viewer goes from an invitation link to an old log line, and an administrator reads the pages about access.
// Usage: node invitation.js FOLDER LINK EXPIRED-LINK ADMIN-TOKEN
// FOLDER has playwright-core and axe-core. With SCREENSHOTS=DIRECTORY it saves each page.
const { report, reportPage, withBrowser } = require("./session.js");
const [folder, link, expiredLink, adminToken] = process.argv.slice(2);
const gateway = new URL(link).origin;
const LISTS = ["Teams", "Users", "Tokens", "Images", "Secrets"];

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
  await page.getByLabel("Password or token").fill(token);
  await open(page, "button:text('Sign in')");
};

/** @param {Page} page @param {string} user */
const readLists = async (page, user) => {
  for (const list of LISTS) {
    await open(page, `.nav a:text-is('${list}')`);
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
  await page.getByLabel("Search the log").fill("payment 4711");
  await open(page, "button:text-is('Search')");
  await check(page, "found");
  report("log", { lines: await page.locator("#merged-log span").allTextContents() });
};

withBrowser(folder, ["--no-proxy-server"], async (/** @type {(options: object) => Promise<Page>} */ newPage) => {
  // The pages' content security policy would block the injected axe script. The cluster has its own CA.
  const options = { bypassCSP: true, ignoreHTTPSErrors: true };
  const preview = await newPage({ ignoreHTTPSErrors: true });
  await preview.goto(link);
  await preview.waitForURL(url => !url.hash);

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

  const admin = await newPage({ ...options, colorScheme: "dark" });
  await signIn(admin, adminToken);
  await readLists(admin, "admin");
});
