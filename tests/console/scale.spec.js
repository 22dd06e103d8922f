// What the console costs: the first page, opening a very large bucket, and the CPU of an open tab. Needs a release build and an idle
// machine. CONSOLE_OBJECTS sets the size of the bucket, and CONSOLE_FILL_BINARY another build that fills it.

import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";

import { expect, test } from "@playwright/test";

import { signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const OBJECTS = Number(process.env.CONSOLE_OBJECTS ?? 1_000_000);
const IDLE_MS = 15_000;

let cluster;
test.beforeEach(() => void (cluster = new Cluster()));
test.afterEach(() => cluster.stop());

/** The share of one core that a process uses while nothing else is asked of it, in percent. */
async function cpuPercent({ pid }) {
  const ticks = () =>
    readFileSync(`/proc/${pid}/stat`, "utf8")
      .split(") ")[1]
      .split(" ")
      .slice(11, 13)
      .reduce((sum, field) => sum + Number(field), 0);
  const before = ticks();
  await new Promise((resolve) => setTimeout(resolve, IDLE_MS));
  return ((ticks() - before) * 1000) / IDLE_MS;
}

test("a large bucket opens in under 300 ms", async ({ page }) => {
  test.setTimeout(1_800_000);
  cluster.binary = process.env.CONSOLE_FILL_BINARY ?? cluster.binary;
  const filler = await cluster.serve("single");
  await cluster.run(
    "bench",
    "--api",
    "native",
    "--bucket",
    "large",
    "--size",
    "1",
    "--clients",
    "256",
    "--warm-up",
    "0",
    "--requests",
    `${OBJECTS}`,
  );
  // A restart empties the node's caches.
  filler.process.kill();
  await once(filler.process, "exit");
  Object.assign(cluster, { binary: process.env.NODE_BINARY, nodes: [] });
  const began = Date.now();
  const node = await cluster.serve("single");
  const restartMs = Date.now() - began;
  await expect
    .poll(async () => (await cluster.native("GET", "usage")).buckets[0].objects ?? 0, { timeout: 600_000 })
    .toBeGreaterThanOrEqual(OBJECTS);
  const [resident] = readFileSync(`/proc/${node.process.pid}/status`, "utf8").match(/VmRSS.*/);
  const disk = execFileSync("du", ["-m", "-d1", cluster.path("single")]);
  console.log(`restart ${restartMs} ms; ${resident}; MiB on disk:\n${disk}`);
  await signIn(page, node.console, ADMIN);
  await visit(page, "buckets");
  // From the click to the first frame with the new rows, for the bucket and then for each folder down to the objects.
  for (let depth = 0; await page.locator(depth ? "a.folder" : "a.entry").count(); depth++) {
    const ms = await page.evaluate(async () => {
      const [link, began] = [document.querySelector("a.entry"), performance.now()];
      link.click();
      while (link.isConnected || !document.querySelector("a.entry")) await new Promise(requestAnimationFrame);
      await new Promise((resolve) => setTimeout(resolve));
      return Math.round(performance.now() - began);
    });
    console.log(
      `${OBJECTS} objects: ${new URL(page.url()).hash} showed ${await page.locator("a.entry").count()} rows after ${ms} ms`,
    );
    expect.soft(ms).toBeLessThan(300);
  }
  await expect(page.locator("a.entry")).toHaveCount(100);
});

test("the first page is under 300 kB, and an open console costs under 2 % of a core", async ({ page }) => {
  await cluster.start(["us-east", "eu-west", "ap-north"]);
  const [node] = cluster.nodes;
  const without = await cpuPercent(node.process);
  await signIn(page, node.console, ADMIN);
  await expect(page.getByRole("region", { name: "Health" })).toBeVisible();
  const bytes = await page.evaluate(() =>
    performance.getEntries().reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0),
  );
  console.log(`${bytes} bytes from the first request to the overview`);
  expect.soft(bytes).toBeLessThan(300_000);
  for (const address of ["overview", "members", "autopilot"]) {
    await visit(page, address);
    const percent = await cpuPercent(node.process);
    console.log(
      `${address}: the node uses ${percent.toFixed(1)} % of a core, and ${without.toFixed(1)} % without a console`,
    );
    expect.soft(percent - without).toBeLessThan(2);
  }
});
