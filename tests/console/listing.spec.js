// Sorted listings, the list of unfinished uploads, and the audit log.

import { expect, test } from "@playwright/test";

import { button, collectErrors, inspect, signIn, submit, visit } from "./browser.js";
import { ADMIN, Cluster, objectPath } from "./cluster.js";

let cluster, page, errors;
const names = () => page.locator("tbody .entry");

test.beforeAll(async ({ browser }) => {
  cluster = new Cluster();
  const node = await cluster.serve("node", "--bucket", "few", "--bucket", "many");
  page = await (await browser.newContext()).newPage();
  errors = collectErrors(page, new URL(node.console).origin);
  await signIn(page, node.console, ADMIN);
});
test.afterEach(() => expect(errors).toEqual([]));
test.afterAll(() => cluster.stop());

test("sorting says whether it covers the whole listing", async () => {
  const sizes = { b: 30, c: 1, a: 20, "folder/d": 9000 };
  for (const [key, size] of Object.entries(sizes)) await cluster.put("few", key, "x".repeat(size));
  await visit(page, "buckets/few");
  await page.getByLabel("Sort by").selectOption("largest");
  await expect(names()).toHaveText(["folder/", "b", "a", "c"]);
  await expect(page.getByText("whole listing (3 objects). The contents of its folders are not")).toBeVisible();
  await inspect(page, "sorted");
  await page.getByLabel("Sort by").selectOption("smallest");
  await page.reload();
  await expect(names()).toHaveText(["folder/", "c", "a", "b"]);

  for (let start = 1000; start < 2000; start += 20) {
    const keys = Array.from({ length: 20 }, (_, index) => String(start + index));
    await Promise.all(keys.map((key) => cluster.put("many", key, key === "1500" ? "xx" : "x")));
  }
  await cluster.put("many", "largest", "xxx");
  await visit(page, "buckets/many?sort=largest");
  await expect(names().first()).toHaveText("1500");
  await expect(page.getByText("only the 1,000 objects on this page")).toBeVisible();
  await button(page, "Next page").click();
  await expect(names()).toHaveText(["largest"]);
  await expect(page.getByText("only the 1 object on this page")).toBeVisible();

  await visit(page, "buckets");
  await page.getByLabel("Sort by").selectOption("objects");
  await expect(names()).toHaveText(["many", "few"]);
});

test("lists unfinished uploads with their sizes, and aborts one and then all", async () => {
  const key = "<b>a & b 100%+.bin";
  const start = async (key) =>
    /<UploadId>(.*?)</.exec(await cluster.request("POST", objectPath("few", key), { query: "uploads=" }))[1];
  const stored = async () =>
    (await cluster.request("GET", "/few", { query: "uploads=" })).match(/(?<=<UploadId>)\w+/g) ?? [];
  const [first, second] = [await start(key), await start(key)];
  for (const part of [1, 2])
    await cluster.put("few", key, "x".repeat(1024), { query: `partNumber=${part}&uploadId=${first}` });
  const others = await Promise.all(Array.from({ length: 24 }, (_, index) => start(`more/${10 + index}`)));
  await visit(page, "buckets/few/settings");
  await page.getByRole("link", { name: "Show uploads" }).click();
  const row = page.getByRole("row").filter({ hasText: "2.0 KiB" });
  await expect(row).toContainText(key);
  await expect(row.locator("[data-label=Parts]")).toHaveText("2");
  await inspect(page, "unfinished");
  await button(page, "Next").click();
  await expect(page.locator("tbody tr")).toHaveText([/^more\/33/]);
  await button(page, "Previous").click();
  await button(row, `Abort ${key}`).click();
  await submit(page, "Abort upload");
  expect(await stored()).toEqual([second, ...others]);

  await visit(page, "buckets/few/uploads?prefix=more/3");
  await expect(page.locator("tbody tr")).toHaveCount(4);
  await expect(button(page, "Abort all")).toHaveCount(0);
  await page.getByRole("link", { name: "Show all" }).click();
  await button(page, "Abort all").click();
  await submit(page, "Abort uploads");
  await expect(page.getByText("No unfinished uploads")).toBeVisible();
  expect(await stored()).toEqual([]);
});

test("the audit log finds who wrote under a prefix", async () => {
  await cluster.put("few", "audited/plan.txt", "plan");
  await page.getByRole("link", { name: "Audit", exact: true }).click();
  await page.getByLabel("Bucket").fill("few");
  await page.getByLabel("Key prefix").fill("audited/");
  await expect(async () => {
    await button(page, "Search").click();
    await expect(page.locator("tbody tr")).toHaveText([/Putfew\/audited\/plan.txtconsole-admin$/], { timeout: 2000 });
  }).toPass();
});
