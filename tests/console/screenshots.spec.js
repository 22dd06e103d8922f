// Photographs every page over `entangle demo --stay`, for a person to look at. SCREENSHOTS names the directory; docs/console.png is
// the top of its overview-light.png.

import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { expect, test } from "@playwright/test";

import { collectErrors, expectAccessible, open, signIn, visit } from "./browser.js";
import { Cluster } from "./cluster.js";

const REPORT = "reports/2026/annual-report.pdf";
const PAGES = {
  overview: "overview",
  buckets: "buckets",
  objects: "buckets/documents?prefix=reports/2026/",
  object: `buckets/documents/object?key=${REPORT}`,
  changes: "buckets/telemetry/changes",
  settings: "buckets/documents/settings",
  cors: "buckets/documents/settings/cors",
  lifecycle: "buckets/documents/settings/lifecycle",
  notifications: "buckets/documents/settings/notification",
  snapshots: "buckets/documents/snapshots",
  uploads: "buckets/documents/uploads",
  connect: "connect?bucket=documents",
  events: "events",
  groups: "groups",
  backups: "backups",
  runbooks: "runbooks",
  runbook: "runbooks/lost-disk",
  audit: "audit",
  proofs: "proofs",
  autopilot: "autopilot",
  members: "members",
  storage: "storage",
  graphs: "graphs?period=1h",
  jobs: "jobs",
  access: "access",
};

let cluster;
test.afterEach(() => cluster.stop());

async function populate() {
  await Promise.all(["documents", "telemetry", "app-config"].map((bucket) => cluster.request("PUT", `/${bucket}`)));
  const body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
  await cluster.request("PUT", "/documents", { query: "versioning=", body });
  await cluster.native("PUT", "quotas/documents", { bytes: 16 << 20 });
  const headers = {
    "content-type": "application/pdf",
    "x-amz-meta-department": "finance",
    "x-amz-tagging": "status=final&retain=10y",
  };
  for (const size of [480_000, 910_000, 1_240_000])
    await cluster.put("documents", REPORT, randomBytes(size), { headers });
  const files = [
    "drafts/outline.md",
    "scans/0001.tiff",
    "board-minutes.docx",
    "budget.xlsx",
    "q1-revenue.csv",
    "q2-revenue.csv",
    "تقرير.pdf",
  ];
  await Promise.all(
    files.map((name, index) => cluster.put("documents", `reports/2026/${name}`, randomBytes(900 * 3 ** index))),
  );
  await cluster.request("POST", "/documents/videos/all-hands.mp4", { query: "uploads=" });
  await cluster.put("app-config", "flags/web.json", "{}");
  await cluster.native("POST", "keys", {
    access_key: "ingest",
    description: "Sensor uploads",
    rights: { allow: ["write:s3://telemetry"] },
    expires_ms: Date.now() + 9e9,
  });
  await cluster.native("POST", "keys", {
    access_key: "on-call",
    description: "Read-only operations",
    rights: { monitor: true },
  });
  await cluster.native("PUT", "roles/analytics", {
    description: "Nightly reports",
    rights: { allow: ["read:s3://telemetry"] },
    trusted_keys: ["ingest"],
  });
}

/** Reads and writes at one region, at a rate that rises and falls. */
async function load(node, phase, signal) {
  for (let count = 0; !signal.aborted; count++) {
    const reads = Array.from({ length: 3 }, () => cluster.request("GET", "/app-config/flags/web.json", { node }));
    const write = cluster.put("telemetry", `${node.region}/${10_000 + count}.json`, randomBytes(300 + (count % 700)), {
      node,
    });
    await Promise.all([...reads, write, sleep(800 + 400 * Math.sin(Date.now() / 9000 + phase))]);
  }
}

test("every page, in light and dark and on a phone", async ({ page }) => {
  test.skip(!process.env.SCREENSHOTS, "set SCREENSHOTS to a directory");
  test.setTimeout(900_000);
  cluster = new Cluster();
  const demo = await cluster.spawn("demo", "--stay");
  Object.assign(cluster, { nodes: demo.endpoints, credentials: demo });
  await populate();
  const running = new AbortController();
  const loads = Promise.all(cluster.nodes.map((node, index) => load(node, index, running.signal)));
  // The chart shows two minutes.
  await sleep(120_000);
  const errors = collectErrors(page, new URL(demo.console).origin);
  const shoot = (name) => page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}.png`), fullPage: true });
  await open(page, demo.console);
  await page.getByLabel("Access key").waitFor();
  await shoot("sign-in");
  await signIn(page, demo.console, demo);
  for (const [look, colorScheme, width] of [
    ["light", "light", 1280],
    ["dark", "dark", 1280],
    ["phone", "light", 375],
  ]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 930 });
    for (const [name, address] of Object.entries(PAGES)) {
      await visit(page, address);
      await sleep(["overview", "changes", "members"].includes(name) ? 2500 : 0);
      await shoot(`${name}-${look}`);
      if (look === "dark") await expectAccessible(page);
    }
    await page.getByRole("button", { name: "Edit ingest" }).click();
    await page.getByRole("dialog").waitFor();
    await shoot(`dialog-${look}`);
    await visit(page, "autopilot");
    await page.getByRole("button", { name: "Explain app-config" }).click();
    await page.getByRole("dialog").waitFor();
    await expect(page.getByRole("dialog").getByRole("heading")).toBeInViewport();
    await shoot(`explain-${look}`);
  }
  running.abort();
  await loads;
  expect(errors).toEqual([]);
});
