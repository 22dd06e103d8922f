// The preview in the rollback dialog.

import { expect, test } from "@playwright/test";

import { collectErrors, inspect, signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const MARKUP = "<img src=x onerror=alert(1)>.txt";
const DIFF = /\/diff$/;

const cluster = new Cluster();
let node;
test.beforeAll(async () => void (node = await cluster.serve("node")));
test.afterAll(() => cluster.stop());

const button = (scope, name) => scope.getByRole("button", { name, exact: true });
const listed = (dialog, effect) => dialog.getByLabel(`Objects that will be ${effect}`).getByRole("listitem");

/** Creates a bucket with these keys, and its snapshot `v1`. */
async function prepare(bucket, keys = []) {
  await cluster.request("PUT", `/${bucket}`);
  for (const key of keys) await cluster.put(bucket, key, "old");
  await cluster.native("POST", `snapshots/${bucket}`, { create: { name: "v1" } });
}

async function openDialog(page, bucket, query = "") {
  await signIn(page, node.console, ADMIN);
  await visit(page, `buckets/${bucket}/snapshots${query}`);
  await page.getByRole("button", { name: /^Roll back to/ }).click();
  return page.getByRole("dialog");
}

test("shows what a rollback deletes, changes and restores", async ({ page }) => {
  const errors = collectErrors(page, new URL(node.console).origin);
  await prepare("photos", ["same.txt", "edited.txt", "lost.txt"]);
  await cluster.put("photos", "edited.txt", "longer text");
  await cluster.request("DELETE", "/photos/lost.txt");
  for (const key of [MARKUP, "new.txt"]) await cluster.put("photos", key, "x");
  const dialog = await openDialog(page, "photos");
  await expect(dialog).toContainText("Newer objects are deleted.");
  await expect(dialog).toContainText("The rollback affects 4 objects.");
  await expect(dialog).toContainText("2 objects will be deleted");
  await expect(listed(dialog, "deleted")).toHaveText([`${MARKUP}1 B`, "new.txt1 B"]);
  await dialog.getByText("1 object will be changed").click();
  await expect(listed(dialog, "changed")).toHaveText(["edited.txt11 B → 3 B"]);
  await dialog.getByText("1 object will be restored").click();
  await expect(listed(dialog, "restored")).toHaveText(["lost.txt3 B"]);
  await inspect(page, "rollback");
  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize({ width: 375, height: 800 });
  await inspect(page, "rollback-phone");

  await dialog.getByLabel("Type photos to confirm").fill("photos");
  await button(dialog, "Roll back").click();
  await expect(dialog).toHaveCount(0);
  await button(page, "Roll back to v1").click();
  await expect(dialog).toContainText("No object differs");
  expect(errors).toEqual([]);
});

test("previews a rollback to a time, over several pages of differences", async ({ page }) => {
  await cluster.request("PUT", "/logs");
  await cluster.native("POST", "snapshots/logs", { window: { keep_s: 3600 } });
  const { window } = await cluster.native("GET", "snapshots/logs");
  await expect.poll(() => Date.now()).toBeGreaterThan(window.oldest_ms + 10);
  for (let batch = 0; batch < 21; batch++) {
    await Promise.all(Array.from({ length: 50 }, (_, index) => cluster.put("logs", `${batch}/${index}`, "x")));
  }
  const dialog = await openDialog(page, "logs", `?time=${window.oldest_ms}`);
  await expect(dialog.getByText("1,050 objects will be deleted", { exact: true })).toBeVisible();
  await expect(listed(dialog, "deleted")).toHaveCount(50);
  await expect(dialog).toContainText("Only the first 50 are listed.");
  await expect(dialog).toContainText("No objects will be restored");
});

test("says that a preview is incomplete, and continues it", async ({ page }) => {
  await prepare("large");
  // Twelve pages with one key each stand for a bucket with more differences than one round counts.
  await page.route(DIFF, (route) => {
    const key = Number(route.request().postDataJSON().after) + 1;
    const differences = [{ key: String(key), from: null, to: { size: 1 } }];
    return route.fulfill({ json: { differences, next: key < 12 ? String(key) : null } });
  });
  const dialog = await openDialog(page, "large");
  await expect(dialog).toContainText("The preview is incomplete");
  await expect(dialog).toContainText("At least 10 objects will be deleted");
  await expect(dialog).not.toContainText("No objects will be");
  await inspect(page, "rollback-incomplete");
  await button(dialog, "Continue counting").click();
  await expect(dialog.getByText("12 objects will be deleted", { exact: true })).toBeVisible();
  await expect(dialog).not.toContainText("incomplete");
});

test("waits for the preview, and says that it failed", async ({ page }) => {
  await prepare("flaky");
  await cluster.put("flaky", "new.txt", "x");
  let fail;
  const failing = new Promise((resolve) => (fail = resolve));
  await page.route(DIFF, (route) => failing.then(() => route.fulfill({ status: 503 })), { times: 1 });
  const dialog = await openDialog(page, "flaky");
  await dialog.getByLabel("Type flaky to confirm").fill("flaky");
  await page.keyboard.press("Enter");
  await expect(button(dialog, "Roll back")).toBeDisabled();
  fail();
  await expect(dialog).toContainText("The preview failed");
  await expect(dialog).not.toContainText("No object");
  await expect(button(dialog, "Roll back")).toBeEnabled();
  await inspect(page, "rollback-failed");
  await button(dialog, "Try again").click();
  await expect(dialog).toContainText("1 object will be deleted");
});
