// Takes the README's pictures of the web console, for integration/applications/screenshots/run.sh.
// Usage: node screenshots.js FOLDER GATEWAY-URL TOKEN OUT
// FOLDER has playwright-core.
const { withBrowser } = require("./session.js");
const [folder, gateway, token, out] = process.argv.slice(2);

withBrowser(folder, [], async (/** @type {(options: object) => Promise<import("playwright-core").Page>} */ newPage) => {
  const viewport = { width: 1280, height: 720 };
  const page = await newPage({ viewport, colorScheme: "light", reducedMotion: "reduce", ignoreHTTPSErrors: true });
  await page.goto(gateway);
  await page.getByLabel("Token", { exact: true }).fill(token);
  await page.getByRole("button", { name: "Sign in" }).click();
  // The pages update themselves.
  await page.locator("#problems", { hasText: "import-rates" }).waitFor();
  await page.screenshot({ path: `${out}/console-cluster.png`, fullPage: true });

  await page.goto(`${gateway}/ui/stack/shop`);
  await page.locator("#status", { hasText: "Running" }).waitFor();
  await page.screenshot({ path: `${out}/console-stack.png`, fullPage: true });

  await page.click(".head a:text-is('Roll back')");
  await page.locator("#preview").waitFor();
  await page.setViewportSize({ width: 1280, height: 400 });
  await page.screenshot({ path: `${out}/console-rollback.png`, fullPage: true });
});
