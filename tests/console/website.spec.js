// A static website: configured in the console, and browsed in Chromium.

import { expect, test } from "@playwright/test";

import { signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const FILES = {
  "index.html": '<link rel="stylesheet" href="site.css"><h1>Home</h1><a href="guide">Guide</a>',
  "site.css": "h1 { color: rgb(1, 2, 3) }",
  "guide/index.html": '<h1>Guide</h1><a href="ü 1.html">Next</a>',
  "guide/ü 1.html": '<h1>Next</h1><a href="/v1/">Old</a>',
  "404.html": "<h1>Nothing here</h1>",
};
const CONFIGURATION = `<WebsiteConfiguration>
  <IndexDocument><Suffix>index.html</Suffix></IndexDocument><ErrorDocument><Key>404.html</Key></ErrorDocument>
  <RoutingRules><RoutingRule>
    <Condition><KeyPrefixEquals>v1/</KeyPrefixEquals></Condition>
    <Redirect><ReplaceKeyPrefixWith>guide/</ReplaceKeyPrefixWith></Redirect>
  </RoutingRule></RoutingRules>
</WebsiteConfiguration>`;

const cluster = new Cluster();
test.afterAll(() => cluster.stop());

test("browses a site that was configured in the console", async ({ page }) => {
  const node = await cluster.serve("node", "--website", "127.0.0.1:0");
  await cluster.request("PUT", "/docs");
  for (const [key, body] of Object.entries(FILES)) {
    const type = key.endsWith(".css") ? "text/css" : "text/html; charset=utf-8";
    await cluster.put("docs", key, body, { headers: { "content-type": type } });
  }
  await signIn(page, node.console, ADMIN);
  await visit(page, "buckets/docs/settings");
  await page.getByRole("button", { name: "XML of the website" }).click();
  await page.getByLabel("XML", { exact: true }).fill(CONFIGURATION);
  await page.getByRole("button", { name: "Save" }).click();
  await expect(page.getByText("Index document index.html")).toBeVisible();

  const site = `http://docs.localhost:${node.website.split(":").pop()}`;
  expect((await page.goto(site)).status()).toBe(403);
  const Statement = { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: "arn:aws:s3:::docs/*" };
  await cluster.request("PUT", "/docs", { query: "policy=", body: JSON.stringify({ Statement }) });
  await page.goto(site);
  const heading = page.getByRole("heading");
  await expect(heading).toHaveCSS("color", "rgb(1, 2, 3)");
  for (const [link, title, path] of [
    ["Guide", "Guide", "/guide/"],
    ["Next", "Next", "/guide/%C3%BC%201.html"],
    ["Old", "Guide", "/guide/"],
  ]) {
    await page.getByRole("link", { name: link }).click();
    await expect(page).toHaveURL(site + path);
    await expect(heading).toHaveText(title);
  }
  expect((await page.goto(`${site}/console`)).status()).toBe(404);
  await expect(heading).toHaveText("Nothing here");
});
