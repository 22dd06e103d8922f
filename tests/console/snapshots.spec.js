// Bucket snapshots in the console: take, browse, restore, roll back, fork and attest.

import { readFileSync } from "node:fs";

import { expect, test } from "@playwright/test";

import { collectErrors, expectAccessible, signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const HOSTILE = "<img src=x onerror=alert(1)>.txt";
const READER = { access_key: "snapshot-reader", secret_key: "snapshot-reader-secret-0123456789" };

const cluster = new Cluster();
let node;
test.beforeAll(async () => void (node = await cluster.serve("node")));
test.afterAll(() => cluster.stop());

const press = (scope, name) => scope.getByRole("button", { name, exact: true }).click();

/** Fills in the open dialog and submits it. */
async function answer(page, action, fields = {}) {
  const dialog = page.getByRole("dialog");
  for (const [label, text] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(text);
  await press(dialog, action);
  await expect(dialog).toHaveCount(0);
}

async function keysOf(bucket) {
  const listing = await cluster.request("GET", `/${bucket}`, { query: "list-type=2" });
  return [...listing.matchAll(/<Key>(.*?)<\/Key>/g)].map(([, key]) => key);
}

test("takes a snapshot, browses it, and undoes a deletion", async ({ page }) => {
  const errors = collectErrors(page, new URL(node.console).origin);
  await cluster.request("PUT", "/photos");
  for (const key of ["cat.txt", "2026/dog.txt", `2026/${HOSTILE}`]) await cluster.put("photos", key, `old ${key}`);
  const original = await keysOf("photos");
  await signIn(page, node.console, ADMIN);
  await visit(page, "buckets/photos");
  await page.getByRole("link", { name: "Snapshots" }).click();
  await expect(page.getByText("No snapshots")).toBeVisible();
  await press(page, "Take a snapshot");
  await answer(page, "Take", { Name: "v1" });
  await expect(page.getByText("photos--v1-s3alias")).toBeVisible();

  await cluster.request("DELETE", "/photos/cat.txt");
  await cluster.request("DELETE", "/photos/2026/dog.txt");
  await cluster.put("photos", "ransom.txt", "pay");
  await expect(page.getByText("27 B that only the history holds")).toBeVisible();
  await expectAccessible(page);

  await page.getByRole("link", { name: "v1", exact: true }).click();
  const saved = page.waitForEvent("download");
  await press(page, "Download cat.txt");
  expect(readFileSync(await (await saved).path(), "utf8")).toBe("old cat.txt");
  await expect(page.getByText("ransom.txt")).toHaveCount(0);
  await page.getByRole("link", { name: "2026/" }).click();
  await expect(page.getByText(HOSTILE, { exact: true })).toBeVisible();
  await expectAccessible(page);
  await press(page, "Restore 2026/dog.txt");
  await answer(page, "Restore");
  const damaged = await keysOf("photos");
  expect(damaged).toEqual([...original.slice(0, 2), "ransom.txt"]);

  await visit(page, "buckets/photos/snapshots");
  await press(page, "Roll back to v1");
  await answer(page, "Roll back", { "Type photos to confirm": "photos" });
  expect(await keysOf("photos")).toEqual(original);
  await page.getByRole("button", { name: /^Roll back to undo-/ }).click();
  await answer(page, "Roll back", { "Type photos to confirm": "photos" });
  expect(await keysOf("photos")).toEqual(damaged);

  await press(page, "Attest v1");
  await expect(page.getByText("Attested", { exact: true })).toBeVisible();
  await press(page, "Fork v1");
  await answer(page, "Fork", { "New bucket": "trial" });
  await expect(page.getByRole("link", { name: "cat.txt" })).toBeVisible();
  await visit(page, "buckets/trial/snapshots");
  await expect(page.getByText("A fork of photos at v1")).toBeVisible();
  await page.setViewportSize({ width: 390, height: 800 });
  await visit(page, "buckets/photos/snapshots");
  await expectAccessible(page);
  expect(errors).toEqual([]);
});

test("sets the window and the schedule, and browses a past time", async ({ page }) => {
  await cluster.request("PUT", "/logs");
  await cluster.put("logs", "gone.txt", "text");
  await signIn(page, node.console, ADMIN);
  await visit(page, "buckets/logs/snapshots");
  await press(page, "Set the window");
  await answer(page, "Save", { Keep: "3" });
  await expect(page.getByText("3 days, readable from")).toBeVisible();
  await press(page, "Set the schedule");
  await answer(page, "Save", { Every: "6", "Snapshots to keep": "4" });
  await expect(page.getByText("Every 6 hours, keeping 4")).toBeVisible();
  const { window } = await cluster.native("GET", "snapshots/logs");
  await cluster.request("DELETE", "/logs/gone.txt");
  await press(page, "Set the window");
  await answer(page, "Save", { Keep: "0" });
  await press(page, "Restore the window");
  await expect(page.getByText("3 days, readable from")).toBeVisible();
  await visit(page, `buckets/logs/snapshots?time=${window.oldest_ms}`);
  await expect(page.getByText("gone.txt", { exact: true })).toBeVisible();
});

test("offers a reader no administrator's action", async ({ page }) => {
  await cluster.request("PUT", "/shared");
  await cluster.native("POST", "snapshots/shared", { create: { name: "v1" } });
  await cluster.native("POST", "keys", { ...READER, rights: { allow: ["read:s3://shared"] } });
  await signIn(page, node.console, READER);
  await visit(page, "buckets/shared/snapshots");
  await expect(page.getByText("shared--v1-s3alias")).toBeVisible();
  await expect(page.getByRole("button", { name: /Roll back|Delete|Attest|schedule/ })).toHaveCount(0);
  await press(page, "Take a snapshot");
  await page.getByLabel("Name", { exact: true }).fill("v2");
  await press(page.getByRole("dialog"), "Take");
  await expect(page.getByRole("dialog").getByRole("alert")).toContainText("Ask an administrator");
});
