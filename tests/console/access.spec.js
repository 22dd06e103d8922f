// Public buckets, the list of keys, download names and the upload tray, against one node.

import { writeFileSync } from "node:fs";
import { join } from "node:path";

import { expect, test } from "@playwright/test";

import { collectErrors, expectAccessible, signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

let cluster, page, errors;
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const row = (hasText) => page.getByRole("row").filter({ hasText });
const confirm = (action) => button(action, page.getByRole("dialog")).click();

/** Checks the page on a desktop and on a phone. With SCREENSHOTS set, also photographs it. */
async function inspect(name, check = async () => {}) {
  for (const width of [375, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    await check();
    await expectAccessible(page);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}-${width}.png`) });
  }
}

test.beforeAll(async ({ browser }) => {
  cluster = new Cluster();
  await cluster.start(["us-east"]);
  await cluster.request("PUT", "/private");
  page = await (await browser.newContext()).newPage();
  errors = collectErrors(page, new URL(cluster.nodes[0].console).origin);
  await signIn(page, cluster.nodes[0].console, ADMIN);
});
test.afterEach(() => expect(errors).toEqual([]));
test.afterAll(() => cluster.stop());

test("shows which buckets are public, and blocks one", async () => {
  await cluster.request("PUT", "/dropbox", { headers: { "x-amz-acl": "public-read-write" } });
  await cluster.request("PUT", "/website");
  const Statement = { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: "arn:aws:s3:::website/*" };
  await cluster.request("PUT", "/website", { query: "policy=", body: JSON.stringify({ Statement }) });
  await visit(page, "buckets");
  await expect(row("dropbox")).toContainText("Public write");
  await expect(row("website")).toContainText("Public read");
  await expect(row("private")).not.toContainText("Public");
  await inspect("public-list");

  await visit(page, "buckets/dropbox");
  await expect(page.getByText("Anyone can list and write some or all")).toBeVisible();
  await inspect("public-bucket");
  await page.getByRole("link", { name: "Review its access" }).click();
  await expect(button("Block public access")).toBeVisible();
  await inspect("public-settings");
  const anonymousPut = async () =>
    (await fetch(new URL("/dropbox/k", cluster.nodes[0].endpoint), { method: "PUT", body: "x" })).status;
  expect(await anonymousPut()).toBe(200);
  await button("Block public access").click();
  await confirm("Block");
  await expect(button("Unblock public access")).toBeVisible();
  await expect(page.getByText("This bucket is public")).toHaveCount(0);
  expect(await anonymousPut()).toBe(403);
});

test("lists keys with their rights and last use, searches them, and disables one", async () => {
  const allow = ["write:s3://private/sensors/", "read:s3://website", "read:s3://dropbox", "read:s3://archive"];
  const ingest = await cluster.native("POST", "keys", {
    access_key: "ingest",
    description: "Sensor uploads",
    rights: { allow },
    expires_ms: Date.now() + 9e9,
  });
  const policy = JSON.stringify({ Statement: { Effect: "Allow", Action: ["s3:*", "ec2:*"], Resource: "*" } });
  await cluster.native("POST", "keys", { access_key: "backup", rights: { policy } });
  const write = async () => {
    cluster.credentials = ingest;
    await cluster.put("private", "sensors/1", "x").finally(() => (cluster.credentials = ADMIN));
  };
  await write();
  await visit(page, "access");
  await expect(row("ingest")).toContainText(/Write private\/sensors\/.*and 1 more.*(just now|ago)/);
  await expect(row("backup")).toContainText(/Policy.*No record/);

  await page.getByLabel("Search keys").fill("ARCHIVE sensor");
  await expect(page.locator("tbody tr")).toHaveText([/^ingest/]);
  await button("Disable ingest").click();
  await confirm("Disable");
  await expect(row("ingest")).toContainText("Disabled");
  await expect(page.getByText("1 of 3 keys")).toBeVisible();
  await expect(write()).rejects.toThrow("disabled");
  await page.getByLabel("Search keys").fill("");
  await inspect("keys");
  await button("Enable ingest").click();
  await expect(button("Disable ingest")).toBeVisible();
  await write();

  await button("Edit backup").click();
  await expect(page.getByRole("dialog")).toContainText(/may not work as you intend.*ec2/);
  await page.keyboard.press("Escape");
});

test("a download keeps its whole name, or as much as a file system takes", async () => {
  const long = `${"quarterly-report-é-".repeat(10)}final.tar.gz`;
  for (const [name, saved] of [
    [long, long],
    [`start-${"x".repeat(400)}.tar.gz`, /^start-x{200,}\.tar\.gz$/],
  ]) {
    await cluster.put("private", `folder/${name}`, "x");
    await visit(page, `buckets/private/object?${new URLSearchParams({ key: `folder/${name}` })}`);
    const [download] = await Promise.all([page.waitForEvent("download"), button("Download").click()]);
    expect(download.suggestedFilename()).toMatch(saved);
    expect(await download.failure()).toBeNull();
  }
});

test("the upload tray covers no button or link", async () => {
  await visit(page, "buckets/private?prefix=many/");
  const files = Array.from({ length: 30 }, (_, index) => ({
    name: `a-file-with-a-long-name-${index}.txt`,
    mimeType: "text/plain",
    buffer: Buffer.from("x"),
  }));
  await page.locator("input[type=file]:not([webkitdirectory])").setInputFiles(files);
  await expect(page.getByText("Uploaded 30 files")).toBeVisible();
  await expect(page.locator("tbody tr")).toHaveCount(30);
  const covered = () =>
    page.getByRole("region", { name: "Uploads" }).evaluate((tray) => {
      const box = tray.getBoundingClientRect();
      const overlaps = ({ left, right, top, bottom }) =>
        left < box.right && right > box.left && top < box.bottom && bottom > box.top;
      const controls = [...document.querySelectorAll("a, button:not(.skip), input")].filter(
        (other) => !tray.contains(other),
      );
      return controls.filter((other) => overlaps(other.getBoundingClientRect())).map((other) => other.outerHTML);
    });
  await inspect("uploads", async () => expect(await covered()).toEqual([]));
  await button("Close").click();
});

test("the diagram titles a member by its name", async () => {
  await visit(page, "overview");
  await expect(page.locator(".diagram .member text")).toHaveText(["node-1", "us-east · this node"]);
});

test("the diagram keeps wide names inside their box", async () => {
  const margins = await page.locator("body").evaluate(async (body, url) => {
    const { diagram } = await import(url);
    const drawing = body.appendChild(diagram([{ name: "W".repeat(18), region: "W".repeat(22), up: true }]));
    const [box, ...texts] = [...drawing.querySelectorAll("rect, text")].map((shape) => shape.getBoundingClientRect());
    drawing.remove();
    return texts.map((text) => box.right - text.right);
  }, "/console/assets/charts.js");
  expect(margins.map(Math.sign)).toEqual([1, 1]);
});

test("warns once the key of the backup job has a new secret", async () => {
  cluster.credentials = await cluster.native("POST", "keys", { access_key: "nightly", rights: { admin: true } });
  writeFileSync(cluster.path("backup.key"), "ab".repeat(32), { mode: 0o600 });
  await cluster.run("backup", "--to", cluster.path("backups"), "--key-file", cluster.path("backup.key"));
  cluster.credentials = ADMIN;
  await visit(page, "access");
  await page.getByRole("button", { name: "New secret nightly" }).click();
  await page.getByRole("button", { name: "Replace secret" }).click();
  const warning = page.locator(".notice").filter({ hasText: "The next backup may fail" });
  await expect(warning).toContainText("nightly");
  await visit(page, "overview");
  await expect(warning).toContainText("nightly");
});
