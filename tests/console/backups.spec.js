// The page for backups, against a cluster that backs itself up into a directory.

import { mkdirSync, renameSync, writeFileSync } from "node:fs";

import { expect, test } from "@playwright/test";

import { button, inspect, signIn, submit, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const SLOW = { timeout: 240_000 };

let cluster, page;
const section = (name) => page.locator("section").filter({ has: page.getByRole("heading", { name, exact: true }) });
const task = (name) => section("Tasks").getByRole("row", { name: new RegExp(`^${name}`) });
const stored = () => cluster.native("GET", "backup-schedule");

function schedule(directory) {
  mkdirSync(cluster.path(directory));
  const drill = { every_s: 7 * 86_400, on: "node-1" };
  const wanted = { to: cluster.path(directory), every_s: 90 * 60, keep: 30, drill };
  return cluster.native("PUT", "backup-schedule", { schedule: wanted });
}

/** Starts a task in the console, and returns the run that the cluster has recorded for it. */
async function run(action, name) {
  const before = (await stored()).history[0].number;
  await button(page, action).click(SLOW);
  await submit(page, "Start");
  await expect.poll(async () => (await stored())[name].last?.number ?? 0, SLOW).toBeGreaterThan(before);
  return (await stored())[name].last;
}

test.describe.configure({ mode: "serial", timeout: 600_000 });

test.beforeAll(async ({ browser }) => {
  cluster = new Cluster();
  await cluster.start(["us-east"]);
  await cluster.request("PUT", "/photos");
  await cluster.put("photos", "cat.jpg", "cat");
  page = await (await browser.newContext()).newPage();
  await signIn(page, cluster.nodes[0].console, ADMIN);
});
test.afterAll(() => cluster.stop());

test("says that there are no backups", async () => {
  await page.getByRole("link", { name: "none recorded" }).click();
  await expect(page.getByText("The cluster does not back itself up")).toBeVisible();
  await expect(task("Backup")).toContainText(/Not run yet.*Never.*Not scheduled/);
  await expect(button(page, "Back up now")).toHaveCount(0);
  await inspect(page, "backups-none");
});

test("shows the schedule, and starts a backup, a verification and a drill", async () => {
  await schedule("repository");
  await expect(section("Schedule")).toContainText(
    /Every 90 minutes; the last 30 backups kept.*Every 7 days, on node-1/,
  );
  await expect(task("Backup")).toContainText("Succeeded", SLOW);
  await expect(task("Drill")).toContainText("Succeeded", SLOW);
  for (const [action, name] of [
    ["Back up now", "backup"],
    ["Verify now", "verification"],
    ["Drill now", "drill"],
  ]) {
    const last = await run(action, name);
    expect(last).toMatchObject({ task: name, error: null, member: "node-1" });
    await expect(section("Recent runs").locator("tbody tr").first()).toContainText(
      new RegExp(`^${name}${last.backup}Succeeded`, "i"),
    );
  }
});

test("shows whether the recovery kit is missing, current or out of date", async () => {
  const kit = section("Recovery kit");
  await expect(kit).toContainText(/Not written.*entangle kit write/);
  const { id } = await cluster.run("kit", "write", cluster.path("kit.txt"));
  await expect(kit).toContainText(new RegExp(`Current.*${id}`));
  await inspect(page, "backups");
  await schedule("second");
  await expect(kit).toContainText(/Out of date.*entangle kit write/);
});

test("shows a failed backup with its runbook, also to a monitor, who can start nothing", async () => {
  await expect.poll(async () => (await stored()).backup.next_ms, SLOW).toBeGreaterThan(Date.now() + 600_000);
  await expect(page.getByText("Running at")).toHaveCount(0, SLOW);
  renameSync(cluster.path("second"), cluster.path("moved"));
  writeFileSync(cluster.path("second"), "");
  expect((await run("Back up now", "backup")).error).toBeTruthy();
  await expect(task("Backup")).toContainText("Failed");
  await inspect(page, "backups-failed");

  const monitor = await cluster.native("POST", "keys", { access_key: "on-call", rights: { monitor: true } });
  await button(page, "Sign out").click();
  await button(page, "Sign in").waitFor();
  await signIn(page, cluster.nodes[0].console, monitor);
  await visit(page, "backups");
  await expect(task("Backup")).toContainText("Failed");
  await expect(section("Tasks").getByRole("button")).toHaveCount(0);
  await page.locator(".notice.bad").getByRole("link").first().click();
  await expect(page.getByRole("article").locator(":focus")).toContainText(/backup/i);
});
