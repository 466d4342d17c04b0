// Runs an OpenID Connect provider, and Debian's Chromium to sign in with. Commands and results are lines of JSON.
// Usage: node sign_in.js CLIENTS ISSUER SECRET REDIRECT…
// CLIENTS is the folder of install.sh. A login such as anna@shop.example+ops is that address with that group.
const path = require("node:path");
const readline = require("node:readline");
const [clients, issuer, secret, ...redirects] = process.argv.slice(2);
const { chromium } = require(path.join(clients, "browser/node_modules/playwright-core"));
const report = (event, more = {}) => console.log(JSON.stringify({ event, ...more }));

const startProvider = async () => {
  const { default: Provider } = await import(path.join(clients, "oidc/node_modules/oidc-provider/lib/index.js"));
  const provider = new Provider(issuer, {
    clients: [{
      client_id: "tepui",
      client_secret: secret,
      redirect_uris: redirects,
      grant_types: ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"],
    }],
    claims: { openid: ["sub"], email: ["email", "email_verified"], groups: ["groups"] },
    features: { deviceFlow: { enabled: true } },
    findAccount: (_, id) => {
      const [email, ...groups] = id.split("+");
      return { accountId: id, claims: () => ({ sub: id, email, email_verified: true, groups }) };
    },
  });
  const { hostname, port } = new URL(issuer);
  await new Promise(listening => provider.listen(port, hostname, listening));
};

// Opens a page, clicks a link or button, signs in at the provider, and reports the page at which that ends.
const signIn = async (browser, { open, click, login }) => {
  const context = await browser.newContext();
  // The provider's pages would load fonts from the internet.
  await context.route(url => !url.hostname.startsWith("127."), route => route.abort());
  const page = await context.newPage();
  page.setDefaultTimeout(25_000);
  await page.goto(open);
  await page.click(click);
  await page.fill("input[name=login]", login);
  await page.fill("input[name=password]", "any");
  await page.click("button:text('Sign-in')");
  await page.click("button:text('Continue')");
  await page.waitForURL(url => !url.pathname.startsWith("/interaction/"));
  report("page", { address: page.url(), text: await page.innerText("body") });
  await context.close();
};

const main = async () => {
  await startProvider();
  const browser = await chromium.launch({ executablePath: "/usr/bin/chromium" });
  report("ready");
  for await (const line of readline.createInterface({ input: process.stdin })) await signIn(browser, JSON.parse(line));
  await browser.close();
};

main().then(() => process.exit(0), error => { report("failed", { text: String(error) }); process.exit(1) });
