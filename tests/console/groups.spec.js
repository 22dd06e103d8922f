// Groups and locations in the console, with a second group of one node.

import { join } from "node:path";

import { expect, test } from "@playwright/test";

import { collectErrors, expectAccessible, signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const cluster = new Cluster();
test.afterAll(() => cluster.stop());

test("adds a group and a location, creates a bucket there, and shows that group", async ({ page }) => {
  const button = (name, within = page) => within.getByRole("button", { name, exact: true });
  const [dialog, row] = [page.getByRole("dialog"), (text) => page.getByRole("row").filter({ hasText: text })];
  const inspect = async (name) => {
    await expectAccessible(page);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}.png`) });
  };
  await cluster.start(["us-east"]);
  const [root] = cluster.nodes;
  const errors = collectErrors(page, new URL(root.console).origin);
  await signIn(page, root.console, ADMIN);
  await visit(page, "groups");
  await expect(row("Group 1")).toContainText("Ready");
  await expect(page.getByLabel("Group to show")).toHaveCount(0);

  await button("Add a group").click();
  await dialog.getByLabel("Name").fill("eu");
  await dialog.getByLabel("Regions").fill("eu-west");
  await dialog.getByLabel("Members").fill("1");
  await button("Add", dialog).click();
  const token = await dialog.locator(".copyable code").first().textContent();
  await button("Done", dialog).click();
  await expect(row("Group 2")).toContainText("0 of 1 joined");
  const member = await cluster.joinGroup("eu", "eu-west", token);
  await expect(row("Group 2")).toContainText("Ready");

  await button("Add a location").click();
  await dialog.getByLabel("Name").fill("europe");
  await dialog.getByLabel("eu", { exact: true }).check();
  await inspect("add-location");
  await button("Add", dialog).click();
  await expect(row("europe")).toContainText("eu-west");
  await inspect("groups");

  await visit(page, "buckets");
  await button("Create bucket").click();
  await dialog.getByLabel("Name").fill("patients");
  // The root group has no constraint. Its label must not be sent as one.
  await expect(dialog.getByLabel("Location")).toHaveValue("");
  await dialog.getByLabel("Location").selectOption("europe");
  await button("Create", dialog).click();
  await expect(page.getByText("in europe")).toBeVisible();
  await cluster.put("patients", "ada", "a record");
  await visit(page, "buckets");
  await expect(row("patients")).toContainText("europe");
  // The receipt verifies only under the policy of its own group.
  await visit(page, "buckets/patients/object?key=ada");
  await expect(page.getByText("Verified").first()).toBeVisible();

  await visit(page, "members");
  await expect(page.getByText("Replica 1, this node")).toBeVisible();
  await page.getByLabel("Group to show").selectOption("eu");
  await expect(page.getByText("Replica 200001")).toBeVisible();
  await inspect("members-of-group");
  await page.getByLabel("Group to show").selectOption("root");

  await cluster.run("bucket", "create", "scans");
  await cluster.put("scans", "large", "x".repeat(1 << 20));
  await cluster.run("bucket", "move", "scans", "--location", "europe", "--rate", "1KiB", "--no-wait");
  await visit(page, "groups");
  await expect(row("scans")).toContainText("Copying");
  await expect(page.getByRole("table").filter({ hasText: "Load of" })).toContainText(/1(\.0+)? Mi?B/);
  await inspect("move");
  await cluster.run("bucket", "move", "scans", "--location", "europe");
  await expect(row("scans")).toHaveCount(0);
  expect(errors).toEqual([]);

  member.process.kill("SIGKILL");
  await visit(page, "groups");
  await expect(row("Group 2")).toContainText("Not responding", { timeout: 60_000 });
  await visit(page, "overview");
  const health = page.getByRole("region", { name: "Health" });
  await expect(health).toContainText("The group eu is unavailable", { timeout: 60_000 });
  await inspect("dead-group");
});
