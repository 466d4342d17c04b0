// Runs an OpenID Connect provider, and Debian's Chromium to sign in with. Commands and results are lines of JSON.
// Usage: node sign_in.js CLIENTS ISSUER SECRET REDIRECT…
// CLIENTS is the folder of install.sh. A login such as anna@shop.example+ops is that address with that group.
const path = require("node:path");
const readline = require("node:readline");
const { report, withBrowser } = require("../browser/session.js");
const [clients, issuer, secret, ...redirects] = process.argv.slice(2);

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
const signIn = async (page, { open, click, login }) => {
  // The provider's pages would load fonts from the internet.
  await page.route(url => !url.hostname.startsWith("127."), route => route.abort());
  await page.goto(open);
  await page.click(click);
  await page.fill("input[name=login]", login);
  await page.fill("input[name=password]", "any");
  await page.click("button:text('Sign-in')");
  await page.click("button:text('Continue')");
  await page.waitForURL(url => !url.pathname.startsWith("/interaction/"));
  report("page", { address: page.url(), text: await page.innerText("body") });
  await page.close();
};

withBrowser(path.join(clients, "browser"), [], async newPage => {
  await startProvider();
  report("ready");
  for await (const line of readline.createInterface({ input: process.stdin })) await signIn(await newPage(), JSON.parse(line));
});
