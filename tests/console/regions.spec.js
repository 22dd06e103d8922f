// Arbiters, the loss of a region, and the plan.

import { expect, test } from "@playwright/test";

import { button, inspect, signIn, submit, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

let cluster;
test.beforeEach(() => void (cluster = new Cluster()));
test.afterEach(() => cluster.stop());

test("an administrator makes an arbiter, and sees what the loss of a centre costs", async ({ page }) => {
  const row = (name) => page.getByRole("row", { name });
  const changeRole = async () => {
    await button(page, "Change role node-3 (replica 3)").click();
    await submit(page, "Change role");
  };
  await cluster.start(["east", "west", "north"]);
  await cluster.request("PUT", "/photos");
  await signIn(page, cluster.nodes[0].console, ADMIN);
  await visit(page, "members");
  await expect(row(/^east Yes Yes/)).toContainText(/west: small [\d.]+ ms, large [\d.]+ ms/);

  await changeRole();
  await expect(row(/Arbiter/)).toContainText("node-3");
  await expect(row(/^east No Yes/)).toContainText("large writes fail");
  await inspect(page, "arbiter");
  await visit(page, "overview");
  await expect(row(/^east No/)).toContainText("--min-copies 1");
  await inspect(page, "region-losses");

  // Saving the form again must keep the minimum.
  for (const fields of [{ "Minimum copies (optional)": "1" }, {}]) {
    await visit(page, "storage");
    await button(page, "Edit placement of the cluster").click();
    await submit(page, "Save", fields);
    await visit(page, "members");
    await expect(row(/^east Yes Yes/)).toBeVisible();
  }
  await changeRole();
  await expect(row(/Arbiter/)).toHaveCount(0);
});
