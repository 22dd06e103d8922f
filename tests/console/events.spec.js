// Notification targets and a bucket's rules in the console, with a webhook.

import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";

import { expect, test } from "@playwright/test";

import { inspect, signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const cluster = new Cluster();
const received = [];
let status = 200;
const webhook = createServer(async (request, response) => {
  const body = await text(request);
  if (status === 200) received.push(`${request.headers.authorization} ${body}`);
  response.writeHead(status).end();
});
test.afterAll(async () => {
  await cluster.stop();
  webhook.close();
});

test("adds a target and a rule, and shows a failing target until it recovers", async ({ page }) => {
  const button = (name, within = page) => within.getByRole("button", { name, exact: true });
  const [dialog, row] = [page.getByRole("dialog"), page.getByRole("row").filter({ hasText: "hook" })];
  await once(webhook.listen(0, "127.0.0.1"), "listening");
  const node = await cluster.serve("node");
  await cluster.request("PUT", "/photos");
  await signIn(page, node.console, ADMIN);
  await visit(page, "events");
  await button("Add a target").click();
  await dialog.getByLabel("Name").fill("hook");
  await dialog.getByLabel("URL").fill(`http://127.0.0.1:${webhook.address().port}/`);
  await dialog.getByText("Authentication").click();
  await dialog.getByLabel("Token").fill("hush");
  await inspect(page, "add-target");
  await button("Add", dialog).click();
  await button("Test hook").click();
  await expect.poll(() => received).toEqual([expect.stringMatching(/^Bearer hush .*s3:TestEvent/)]);
  await visit(page, "buckets/photos/settings/notification");
  await button("Add a rule").click();
  await dialog.getByLabel("Target").selectOption("hook");
  await dialog.getByLabel("Any new object").check();
  await button("Save").click();
  await expect(row).toContainText("Any new object");

  status = 503;
  await cluster.put("photos", "cat.jpg", "x");
  await visit(page, "overview");
  await expect(page.getByText("The notification target hook is failing")).toBeVisible();
  await visit(page, "events");
  await expect(row).toContainText("status 503");
  await inspect(page, "failing-target");
  status = 200;
  await expect(row).toContainText("OK");
  expect(received[1]).toContain("cat.jpg");

  await visit(page, "buckets/photos/settings/notification");
  await button("Remove rule-1").click();
  await button("Remove", dialog).click();
  await expect(page.getByText("No rules")).toBeVisible();
  expect((await cluster.run("target", "remove", "hook")).targets).toEqual([]);
});
