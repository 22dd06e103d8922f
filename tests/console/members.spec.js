// What one member's console shows and changes at the other members: disks, space and jobs.

import { mkdirSync, rmSync } from "node:fs";

import { expect, test } from "@playwright/test";

import { button, inspect, signIn, submit, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

let cluster, page;
const row = (hasText) => page.getByRole("row").filter({ hasText });
const disksOf = async (node) => JSON.parse(await cluster.request("GET", "/_entangle/v1/disks", { node })).disks;

test.describe.configure({ mode: "serial" });

test.beforeAll(async ({ browser }) => {
  cluster = new Cluster();
  await cluster.start(["us-east", "eu-west", "ap-north"], "--scrub-period", "10m");
  page = await (await browser.newContext()).newPage();
  await signIn(page, cluster.nodes[0].console, ADMIN);
});
test.afterAll(() => cluster.stop());

test("the menu groups the pages, and takes two rows on a phone", async () => {
  const links = page.getByRole("navigation", { name: "Main" }).getByRole("link");
  await page.setViewportSize({ width: 390, height: 800 });
  await links.getByText("Cluster").click();
  await expect(links).toHaveText([
    ..."Overview Buckets Access Cluster".split(" "),
    ..."Members Storage Jobs Groups Autopilot Runbooks Backups Audit".split(" "),
  ]);
  const rows = await links.evaluateAll((all) => new Set(all.map((link) => link.offsetTop)).size);
  expect(rows).toBe(2);
  await links.getByText("Jobs").click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("Jobs");
  await page.setViewportSize({ width: 1280, height: 900 });
});

test("adds, drains and removes a disk of another member", async () => {
  const [path, confirmed] = [
    cluster.path("disk"),
    { [`Type ${cluster.path("disk")} to confirm`]: cluster.path("disk") },
  ];
  mkdirSync(path);
  await visit(page, "storage");
  for (const name of ["node-1", "node-2", "node-3"]) await expect(row(name)).toContainText(/Up.*[MGT]iB/);
  await button(page, "Add a disk").click();
  await page.getByRole("dialog").getByLabel("Member").selectOption("node-2");
  await submit(page, "Test and add", { Path: path });
  expect(await Promise.all(cluster.nodes.map(disksOf))).toMatchObject([[], [{ path, draining: false }], []]);
  await expect(row(`${path} of node-2`)).toContainText("Online");
  await inspect(page, "disks");
  await button(page, `Drain ${path} of node-2`).click();
  await submit(page, "Drain", confirmed);
  expect(await disksOf(cluster.nodes[1])).toMatchObject([{ draining: true }]);
  await button(page, `Remove ${path} of node-2`).click();
  await submit(page, "Remove", confirmed);
  expect(await disksOf(cluster.nodes[1])).toEqual([]);
});

test("shows only the jobs that need attention, at any member", async () => {
  await visit(page, "jobs");
  await expect(page.getByText(/None of the \d+ jobs at 3 members/)).toBeVisible();
  await expect(page.getByRole("row")).toHaveCount(0);
  // The background scrub saves its position in this file.
  rmSync(cluster.path("node-2/scrub"), { force: true });
  mkdirSync(cluster.path("node-2/scrub"));
  await expect(row("scrub at node-2")).toContainText(/Is a directory.*(Retrying|Failing)/);
  await expect(row("repair")).toHaveCount(0);
  await inspect(page, "jobs-attention");
});

test("does not call the disks and jobs of a dead member fine", async () => {
  cluster.nodes[2].process.kill("SIGKILL");
  await visit(page, "storage");
  await expect(row("node-3")).toContainText(/Its disks are unknown.*Unreachable/);
  await visit(page, "jobs");
  await expect(page.locator(".notice", { hasText: "The jobs of some members are unknown" })).toContainText("node-3");
  await expect(page.getByText("No job needs attention")).toHaveCount(0);

  await visit(page, "overview");
  await page.getByRole("link", { name: "docs/runbooks/lost-host.md" }).click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("A host or a site is lost");
});
