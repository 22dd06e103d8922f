// The progress of long operations, and cancelling them.

import { execFileSync } from "node:child_process";
import { mkdirSync, renameSync, writeFileSync } from "node:fs";
import { pathToFileURL } from "node:url";

import { expect, test } from "@playwright/test";

import { button, collectErrors, inspect, signIn, submit, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

let cluster;
test.beforeEach(() => void (cluster = new Cluster()));
test.afterEach(() => cluster.stop());

async function cancel(page, what) {
  await button(page, `Cancel ${what}`).click();
  await submit(page, "Cancel it");
  await expect(page.getByText(`Cancelled ${what}.`)).toBeVisible();
}

test("a move shows its total and an estimate, and can be cancelled", async ({ page }) => {
  await cluster.start(["us-east"]);
  await cluster.addGroup("eu", "eu-west");
  await cluster.run("location", "add", "europe", "--groups", "eu");
  await cluster.request("PUT", "/scans");
  for (let number = 0; number < 128; number++) await cluster.put("scans", `${number}`, "x".repeat(32 << 10));
  const errors = collectErrors(page, new URL(cluster.nodes[0].console).origin);
  await signIn(page, cluster.nodes[0].console, ADMIN);
  await cluster.run("bucket", "move", "scans", "--location", "europe", "--rate", "12KiB", "--no-wait");
  const row = page.getByRole("row").filter({ hasText: "Copying" });
  for (const address of ["overview", "buckets/scans", "groups", "jobs"]) {
    await visit(page, address);
    await expect(row).toContainText(/of 4.0 MiB.*of 128 objects/);
  }
  await expect(row).toContainText(/About \d+ min left/, { timeout: 120_000 });
  await inspect(page, "jobs-move");
  await cancel(page, "the move of scans");
  await expect.poll(async () => (await cluster.native("GET", "moves")).moves).toEqual([]);
  expect((await cluster.native("GET", "bucket-groups/scans")).groups).toMatchObject([{ name: "root" }]);
  expect(await cluster.request("GET", "/scans/0")).toHaveLength(32 << 10);
  expect(errors).toEqual([]);
});

test("the drains of a disk and of a vault can be cancelled", async ({ page }) => {
  const node = await cluster.serve("node", "--repair-rate", "1KiB");
  const [path, spare, vault] = ["disk", "spare", "vault"].map((name) => cluster.path(name));
  [path, spare, vault].forEach((directory) => mkdirSync(directory));
  await cluster.native("POST", "disks", { add: { path } });
  await cluster.native("POST", "storage", { add: { name: "north", url: pathToFileURL(vault).href, region: "north" } });
  for (const bucket of ["near", "far"]) await cluster.request("PUT", `/${bucket}`);
  const place = (rule) => cluster.native("POST", "storage", { placement: { bucket: "far", ...rule } });
  await place({ vaults: ["north"], data: 1, parity: 0, force: true });
  for (const bucket of ["near", "far"]) for (const key of "abcd") await cluster.put(bucket, key, key.repeat(1 << 20));
  await cluster.run("scrub");
  await place({});
  await cluster.native("POST", "disks", { add: { path: spare } });
  await cluster.native("POST", "disks", { drain: { path } });
  await cluster.native("POST", "storage", { drain: { name: "north" } });

  await signIn(page, node.console, ADMIN);
  await visit(page, "jobs");
  await expect(page.getByRole("row").filter({ hasText: /Drain of.* of [\d.]+ MiB/ })).toHaveCount(2);
  const { drain_total_bytes: totals } = await cluster.native("GET", "jobs");
  expect(Object.keys(totals)).toEqual([path, "north"]);
  expect(Math.min(...Object.values(totals))).toBeGreaterThanOrEqual(1 << 20);
  await inspect(page, "jobs-drains");
  await cancel(page, "the drain of the vault north");
  await page.getByRole("button", { name: `Cancel the drain of ${path}` }).click();
  await submit(page, "Cancel it");
  const { health } = await cluster.native("GET", "storage");
  expect(health.vaults).toMatchObject([{ state: "active" }]);
  expect(health.disks.find((disk) => disk.path === path)).toMatchObject({ draining: false });
});

test("the console and the CLI cancel a scrub at another member", async ({ page }) => {
  await cluster.start(["us-east", "eu-west"]);
  const [first, node] = cluster.nodes;
  // A scrub reads this file. A pipe without a writer keeps it running.
  execFileSync("mkfifo", [cluster.path("pipe")]);
  renameSync(cluster.path("pipe"), cluster.path("node-2/format"));
  const scrub = async (method) => JSON.parse(await cluster.request(method, "/_entangle/v1/scrub", { node }));
  const cancelled = { done: true, error: `it was cancelled by ${ADMIN.access_key}` };
  await scrub("POST");
  // The other member must apply the rights of the console's user, and not those of the node that forwards.
  const monitor = await cluster.native("POST", "keys", { access_key: "on-call", rights: { monitor: true } });
  await signIn(page, first.console, monitor);
  const statuses = await page.evaluate(() => {
    const token = localStorage["entangle-csrf-token"];
    const headers = { "x-csrf-token": token, "x-entangle-group": "1", "x-entangle-member": "2" };
    const send = async (method, route) =>
      (await fetch(`/console/api?/_entangle/v1/${route}`, { method, headers })).status;
    return Promise.all([send("GET", "jobs"), send("DELETE", "scrub")]);
  });
  expect(statuses).toEqual([200, 403]);
  await button(page, "Sign out").click();
  await button(page, "Sign in").waitFor();
  await signIn(page, first.console, ADMIN);
  await visit(page, "jobs");
  await page.getByRole("link", { name: "node-2" }).click();
  await expect(page.getByText("requested-scrub")).toBeVisible();
  await inspect(page, "jobs-scrub");
  await cancel(page, "the scrub at node-2");
  expect(await scrub("GET")).toMatchObject(cancelled);

  expect(await scrub("POST")).toMatchObject({ done: false });
  expect(await cluster.run("scrub", "--cancel")).toMatchObject({ cancelled: [2] });
  expect(await scrub("GET")).toMatchObject(cancelled);
  expect(await cluster.run("scrub", "--cancel")).toMatchObject({ cancelled: [] });
});

test("the console resumes an interrupted scrub", async ({ page }) => {
  const node = await cluster.serve("node");
  await signIn(page, node.console, ADMIN);
  await visit(page, "storage");
  await button(page, "Scrub now").click();
  await page.getByLabel("Resume an interrupted scrub").check();
  await submit(page, "Start", {}, "No reachable member has an interrupted scrub");
  // What a scrub of everything leaves when it is interrupted halfway.
  writeFileSync(cluster.path("node/scrub-position"), Buffer.from([2, 0x83, 0xf6, 1, 0x18, 0x80]));
  await submit(page, "Start");
  await expect(page.getByText("At 50 % of a scrub")).toBeVisible();
  await expect(page.getByText("Finished")).toBeVisible();
});
