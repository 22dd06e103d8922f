// SSE-KMS: a key is registered, becomes the default of a bucket, and is revoked.

import { writeFileSync } from "node:fs";

import { expect, test } from "@playwright/test";

import { signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const cluster = new Cluster();
test.afterAll(() => cluster.stop());

test("registers a KMS key, and shows when it cannot be used", async ({ page }) => {
  // A key service that reverses its input, until the file `revoked` exists.
  const script = `test -e '${cluster.path("revoked")}' && exit 77
    if [ "$1" = wrap ]; then base64 | rev; else rev | base64 -d; fi`;
  writeFileSync(cluster.path("service"), script);
  const command = `/bin/sh,${cluster.path("service")}`;
  const node = await cluster.serve("node", "--kms-service", "command", "--kms-command", command);
  await cluster.request("PUT", "/docs");
  await signIn(page, node.console, ADMIN);
  await visit(page, "access");
  await page.getByRole("button", { name: "Register KMS key" }).click();
  await page.getByLabel("Key ID").fill("alias/app");
  await page.getByLabel("Cache time in seconds").fill("1");
  await page.getByRole("button", { name: "Save" }).click();
  const row = page.getByRole("row", { name: "alias/app" });
  await expect(row).toContainText("Usable");

  await visit(page, "buckets/docs/settings");
  await page.getByRole("button", { name: "Choose key" }).click();
  await page.getByLabel("Key ID").fill("alias/app");
  await page.getByRole("button", { name: "Save" }).click();
  await expect(page.getByText("KMS key alias/app")).toBeVisible();

  writeFileSync(cluster.path("revoked"), "");
  await expect.poll(async () => (await cluster.native("GET", "kms-keys")).keys[0].state).toBe("denied");
  await visit(page, "access");
  await expect(row).toContainText("Denied");
});
