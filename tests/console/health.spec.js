// The state that the console shows, compared with that of `entangle status`.

import { mkdirSync, renameSync, statfsSync, writeFileSync } from "node:fs";

import { expect, test } from "@playwright/test";

import { inspect, signIn } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

let cluster;
test.afterEach(() => cluster.stop());

test("little free space is a warning, which neither degrades the cluster nor hides a fault", async ({ page }) => {
  cluster = new Cluster();
  const { bavail, bsize } = statfsSync(cluster.directory);
  const node = await cluster.serve("node", "--disk-reserve", String(Math.round(0.7 * bavail * bsize)));
  const state = async () => (await cluster.run("status")).status.health.cluster.state;
  await expect.poll(state).toBe("healthy");
  await signIn(page, node.console, ADMIN);
  const [banner, badge] = [page.getByRole("region", { name: "Health" }), page.locator("header .health")];
  await expect(banner).toContainText("is free on this node");
  await expect(banner.getByRole("heading")).toHaveText("Healthy, with warnings");
  await expect(badge).toHaveText("Healthy, with warnings");
  await inspect(page, "overview-warning");

  const to = cluster.path("repository");
  mkdirSync(to);
  await cluster.native("PUT", "backup-schedule", { schedule: { to, every_s: 86_400 } });
  const backup = async () => (await cluster.native("GET", "backup-schedule")).backup;
  await expect.poll(async () => (await backup()).last_success, { timeout: 120_000 }).toBeTruthy();
  renameSync(to, cluster.path("moved"));
  writeFileSync(to, "");
  await cluster.native("POST", "backup-schedule/run", { task: "backup" });
  await expect.poll(state, { timeout: 120_000 }).toBe("degraded");
  await expect(badge).toHaveText("Degraded");
  await expect(banner).toContainText(/The cluster is degraded.*backup/);
});
