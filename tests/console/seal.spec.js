// Sealing the keys of the members.

import { expect, test } from "@playwright/test";

import { button, inspect, signIn, submit, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const SERVICE = "/bin/sh,-c,if [ $0 = wrap ]; then base64; else base64 -d; fi";

let cluster;
test.beforeEach(() => void (cluster = new Cluster()));
test.afterEach(() => cluster.stop());

test("an administrator seals and unseals the keys", async ({ page }) => {
  const node = await cluster.serve("node", "--kms-service", "command", "--kms-command", SERVICE);
  const { recovery } = await cluster.run("seal", "recovery-key", cluster.path("recovery.key"));
  await signIn(page, node.console, ADMIN);
  await visit(page, "members");
  await button(page, "Seal").click();
  await page.getByLabel(/^Key/).fill("main");
  await page.getByLabel("Public recovery key").fill(recovery);
  await submit(page, "Seal");
  await expect(page.getByRole("row", { name: /Sealed.*command.*main/ })).toBeVisible();
  await inspect(page, "sealed-keys");
  await button(page, "Unseal").click();
  await page.getByLabel("Type unseal").fill("unseal");
  await submit(page, "Unseal");
  await expect(page.getByRole("row", { name: /Plain/ })).toBeVisible();
});
