// Gaps in the ledger and a pending retention in the console.

import { writeFileSync } from "node:fs";

import { expect, test } from "@playwright/test";

import { expectAccessible, signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const cluster = new Cluster();
test.afterAll(() => cluster.stop());

test("shows a gap and a shorter retention, and cancels the retention", async ({ page }) => {
  const node = await cluster.serve("node");
  writeFileSync(cluster.path("node/ledger/entries"), "damage", { flag: "r+" });
  await cluster.native("POST", "scrub", { accept_loss: true });
  await cluster.native("POST", "storage", { retention: { seconds: 30 * 86400 } });
  await signIn(page, node.console, ADMIN);
  await visit(page, "storage");
  await expect(page.getByText("the loss of entries 0 to 255")).toBeVisible({ timeout: 60000 });
  await expect(page.getByText("instead of for ever")).toBeVisible();
  await expectAccessible(page);
  await page.getByRole("button", { name: "Cancel the change" }).click();
  await expect(page.getByText("Kept for ever")).toBeVisible();
  await expect(page.getByText("A shorter ledger retention is pending")).toBeHidden();
});
