// Notification targets and a bucket's rules in the console, with a webhook.

import { once } from "node:events";
import { createServer } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";

import { expect, test } from "@playwright/test";

import { expectAccessible, signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const RULES = `<NotificationConfiguration><QueueConfiguration>
  <Queue>arn:aws:sqs:::hook</Queue><Event>s3:ObjectCreated:*</Event>
</QueueConfiguration></NotificationConfiguration>`;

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
  const inspect = async (name) => {
    await expectAccessible(page);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}.png`) });
  };
  const editRules = async (rules) => {
    await visit(page, "buckets/photos/settings");
    await button("Edit Notification rules").click();
    await page.getByLabel("XML").fill(rules);
    await button("Save").click();
  };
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
  await inspect("add-target");
  await button("Add", dialog).click();
  await button("Test hook").click();
  await expect.poll(() => received).toEqual([expect.stringMatching(/^Bearer hush .*s3:TestEvent/)]);
  await editRules(RULES);
  await expect(page.getByText("1 rule")).toBeVisible();

  status = 503;
  await cluster.put("photos", "cat.jpg", "x");
  await visit(page, "overview");
  await expect(page.getByText("The notification target hook is failing")).toBeVisible();
  await visit(page, "events");
  await expect(row).toContainText("status 503");
  await inspect("failing-target");
  status = 200;
  await expect(row).toContainText("OK");
  expect(received[1]).toContain("cat.jpg");

  await editRules("");
  await button("Remove", dialog).click();
  await expect(page.getByText("1 rule")).toHaveCount(0);
  expect((await cluster.run("target", "remove", "hook")).targets).toEqual([]);
});
