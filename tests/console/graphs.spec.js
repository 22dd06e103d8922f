// The graphs of the last day.

import { once } from "node:events";
import { writeFileSync } from "node:fs";

import { expect, test } from "@playwright/test";

import { collectErrors, inspect, signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const cluster = new Cluster();
test.afterAll(() => cluster.stop());

/** A day with an outage of an hour, as a file of the data directory. The reads of node N are always 10 N a second. */
function savedDay(number) {
  const lines = ["entangle-timeline-v1"];
  for (let age = 1439; age > 0; age--) {
    if (age > 600 && age <= 660) continue;
    const writes = Math.round(300 + 200 * Math.sin(age / 100));
    const latencies = [400, 2000 * number, 20 * writes, 50 * writes];
    const free = number * 2 ** 36 + age * 2 ** 24;
    lines.push(
      [Date.now() - age * 60_000, 60_000, 600 * number, writes, age === 661 ? 90 : 0, ...latencies, free].join(" "),
    );
  }
  return lines.join("\n");
}

test("adds up the saved day of all members, shows gaps, and names a member that is missing", async ({ page }) => {
  await cluster.start(["us-east", "eu-west"]);
  for (const [index, { process }] of cluster.nodes.entries()) {
    process.kill("SIGKILL");
    await once(process, "exit");
    writeFileSync(cluster.path(`node-${index + 1}/timeline`), savedDay(index + 1));
  }
  const restarted = Date.now();
  cluster.nodes = await Promise.all([cluster.serve("node-1"), cluster.serve("node-2")]);
  await cluster.request("PUT", "/photos");
  await cluster.put("photos", "cat", "a cat");
  const errors = collectErrors(page, new URL(cluster.nodes[0].console).origin);
  await signIn(page, cluster.nodes[0].console, ADMIN);
  await page.getByRole("link", { name: "Last day" }).click();
  const expectEarly = async (name, text) => {
    const chart = page.getByRole("slider", { name });
    await expect(async () => {
      await chart.press("Home");
      await chart.press("PageUp");
      expect(await chart.getAttribute("aria-valuetext")).toContain(text);
    }).toPass({ timeout: 30_000 });
  };
  await expectEarly("Requests", "30.0 reads");
  await expectEarly("Read latency", "4.0 ms p99");
  expect((await page.locator(".line.value").getAttribute("d")).match(/M/g)).toHaveLength(2);
  await inspect(page, "graphs");
  await page.getByLabel("Member", { exact: true }).selectOption("node-2");
  await expectEarly("Requests", "20.0 reads");
  await page.getByRole("link", { name: "Last hour" }).click();
  await expect(page.getByRole("slider").first()).toHaveAttribute("aria-valuemax", "59");
  await expectEarly("Requests", "20.0 reads");
  expect(errors).toEqual([]);

  const sampled = () => cluster.request("GET", "/_entangle/v1/timeline", { query: `after_ms=${restarted}` });
  await expect.poll(sampled, { timeout: 180_000 }).toContain('"writes":1,');
  cluster.nodes[1].process.kill("SIGKILL");
  await visit(page, "graphs");
  await expect(page.locator(".notice")).toContainText("node-2");
  await expectEarly("Requests", "10.0 reads");
});
