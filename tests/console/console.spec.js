// The console in a real browser, against three nodes. The tests share the cluster and one tab, and run in order.

import { randomBytes } from "node:crypto";
import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { pathToFileURL } from "node:url";

import { expect, test } from "@playwright/test";

import { collectErrors, expectAccessible, open, signIn, visit } from "./browser.js";
import { ADMIN, Cluster, freeUdpAddress, objectPath, sha256 } from "./cluster.js";

const NAMES = [
  "<script>alert(1)</script>",
  '"><img src=x onerror=alert(1)>',
  "it's 100% a+b &amp; c?d#e\\f",
  "مرحبا שלום.txt",
  "x".repeat(1024),
  "é".repeat(512),
];

let cluster, page, errors;
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const link = (name) => page.getByRole("link", { name, exact: true });
const dialog = () => page.getByRole("dialog").last();
const row = (hasText) => page.getByRole("row").filter({ hasText });

/** Fills the open dialog, submits it and waits until it is gone. */
async function submit(action, fields = {}) {
  const open = await dialog().elementHandle();
  for (const [label, value] of Object.entries(fields)) await dialog().getByLabel(label, { exact: true }).fill(value);
  await button(action, dialog()).click();
  await open.waitForElementState("hidden");
}

async function download(locator) {
  const [saved] = await Promise.all([page.waitForEvent("download"), locator.click()]);
  return { path: await saved.path(), name: saved.suggestedFilename() };
}

/** Takes the errors that Chromium logs for responses with a status that the test has provoked. */
function expectRefusals(status) {
  const others = errors.filter((error) => !error.includes(`status of ${status}`));
  expect(others.length).toBeLessThan(errors.length);
  errors.splice(0, errors.length, ...others);
}

test.describe.configure({ mode: "serial" });

test.beforeAll(async ({ browser }) => {
  cluster = new Cluster();
  await cluster.start(["us-east", "eu-west", "ap-north"]);
  page = await (await browser.newContext()).newPage();
  errors = collectErrors(page, new URL(cluster.nodes[0].console).origin);
});
test.afterEach(() => expect(errors).toEqual([]));
test.afterAll(() => cluster.stop());

test("signs in with the right secret only", async () => {
  await open(page, `http://${cluster.nodes[0].admin}/`);
  await page.getByLabel("Access key").fill(ADMIN.access_key);
  await page.getByLabel("Secret key").fill("wrong");
  await button("Sign in").click();
  await expect(page.getByRole("alert")).toContainText("secret is wrong");
  expectRefusals(403);
  await expectAccessible(page);
  await signIn(page, cluster.nodes[0].console, ADMIN);
  await page.reload();
  await expect(page.getByRole("region", { name: "Health" })).toContainText("can lose 1 more member");
  expect(await page.context().cookies()).toMatchObject([{ httpOnly: true, sameSite: "Strict" }]);
  expect(await page.evaluate(() => JSON.stringify({ ...localStorage }))).not.toContain(ADMIN.secret_key);
});

test("creates a bucket by keyboard", async () => {
  const press = async (...keys) => {
    for (const key of keys) await page.keyboard.press(key);
  };
  await press("Tab", "Tab", "Tab", "Tab");
  await expect(link("Buckets")).toBeFocused();
  await press("Enter");
  await expect(page.getByText("No buckets yet")).toBeVisible();
  await press("Tab", "Enter");
  await expect(dialog().getByLabel("Name", { exact: true })).toBeFocused();
  await page.keyboard.type("photos");
  await press("Tab", "Space");
  await expectAccessible(page);
  await press("Shift+Tab", "Enter");
  await expect(page.getByText("This bucket is empty")).toBeVisible();
  expect(await cluster.request("GET", "/photos", { query: "versioning=" })).toContain("Enabled");
});

test("uploads 100 MiB in parts, downloads it and verifies its receipt", async () => {
  const body = randomBytes(100 * 1024 * 1024);
  writeFileSync(cluster.path("large.bin"), body);
  await page.locator("input[type=file]:not([webkitdirectory])").setInputFiles(cluster.path("large.bin"));
  await expect(page.getByRole("region", { name: "Uploads" })).toContainText("of 100 MiB");
  await expect(page.getByText("Uploaded 1 file")).toBeVisible({ timeout: 240_000 });
  await expectAccessible(page);
  await button("Close").click();
  await link("large.bin").click();
  await expect(page.getByText(/^[0-9a-f]{32}-7$/)).toBeVisible();
  const saved = await download(button("Download"));
  expect([saved.name, sha256(readFileSync(saved.path))]).toEqual(["large.bin", sha256(body)]);

  await expect(row("Upload complete")).toContainText("Verified");
  const receipt = await download(page.getByRole("button", { name: /^Receipt/ }));
  await visit(page, "proofs");
  const policy = await download(button("Trust file"));
  expect(await cluster.run("receipt", "verify", receipt.path, "--policy", policy.path)).toMatchObject({
    verified: true,
    key: "large.bin",
  });
  const text = readFileSync(receipt.path, "utf8");
  const forged = text.replace(
    /(BEGIN ENTANGLE RECEIPT-----\n.*\n.{20})(.)/,
    (_, before, char) => before + (char === "A" ? "B" : "A"),
  );
  for (const [file, verdict] of [
    [text, "Verified"],
    [forged, "Not verified"],
  ]) {
    await page
      .getByLabel("Receipt file")
      .setInputFiles({ name: "a.receipt", mimeType: "text/plain", buffer: Buffer.from(file) });
    await button("Verify").click();
    await expect(page.getByText(verdict, { exact: true })).toBeVisible();
  }
});

test("a link cannot name a native route as a bucket", async () => {
  await visit(page, "buckets/_entangle/object?key=v1/status");
  await expect(page.getByText("No such bucket")).toBeVisible();
});

test("names, metadata and tags stay text, in the feed too", async () => {
  await cluster.request("PUT", "/names");
  await visit(page, "buckets/names/changes");
  await expect(page.getByText("Live", { exact: true })).toBeVisible();
  const headers = { "content-type": "text/html", "x-amz-meta-note": NAMES[1], "x-amz-tagging": "kind=a%2Fb%20%3D%20c" };
  for (const key of NAMES)
    await cluster.put("names", key, `<script>alert(1)</script>${key}`, { headers, node: cluster.nodes[1] });
  for (const key of NAMES) await expect(link(key)).toBeVisible();
  for (const key of NAMES) {
    await visit(page, `buckets/names?${new URLSearchParams({ prefix: key })}`);
    await link(key.split("/").at(-1)).and(page.locator(".entry")).click();
    await expect(page.getByRole("definition").first()).toHaveText(key);
    await expect(page.locator(".pair")).toHaveText([`note${NAMES[1]}`, "kinda/b = c"]);
    await expect(row("Put")).toContainText("Verified");
    expect(readFileSync((await download(button("Download"))).path, "utf8")).toBe(`<script>alert(1)</script>${key}`);
    await expect(page.locator("main script, main img")).toHaveCount(0);
  }
  await cluster.put("names", "invoice\u202efdp.exe", "x");
  await visit(page, "buckets/names");
  await expect(link("invoice U+202E fdp.exe").or(link("invoiceU+202Efdp.exe"))).toBeVisible();
});

test("a page on the S3 port cannot use the session", async () => {
  await cluster.put("names", "page.html", "<title>stored</title>", { headers: { "content-type": "text/html" } });
  await visit(page, "buckets/names/object?key=page.html");
  await button("Share").click();
  await submit("Create link");
  const url = await dialog().locator("code").textContent();
  await button("Done").click();
  const other = await page.context().newPage();
  await other.goto(url);
  await expect(other).toHaveTitle("stored");
  const target = `${cluster.nodes[0].console}/api?/_entangle/v1/keys`;
  const sent = other.waitForResponse(target).catch(() => {});
  await other.evaluate(
    (target) => fetch(target, { method: "POST", mode: "no-cors", credentials: "include" }).catch(() => {}),
    target,
  );
  expect(await other.evaluate(() => document.cookie + JSON.stringify({ ...localStorage }))).toBe("{}");
  await other.close();
  await sent;
  expect((await cluster.native("GET", "keys")).keys).toHaveLength(1);
});

test("pages through a folder, searches it and deletes it after a confirmation", async () => {
  const operations = Array.from({ length: 130 }, (_, index) => ({
    put: { bucket: "names", key: `logs/${1000 + index}` },
  }));
  for (const part of [operations.slice(0, 65), operations.slice(65)])
    await cluster.native("POST", "txn", { operations: part });
  await visit(page, "buckets/names?prefix=logs/");
  await expect(page.locator("tbody tr")).toHaveCount(100);
  await button("Next").click();
  await expect(page.locator("tbody tr")).toHaveCount(30);
  await page.getByLabel("Search by prefix").fill("112");
  await expect(page.locator("tbody tr")).toHaveCount(10);
  await link("names").click();
  for (const key of ["logs/", NAMES[1], NAMES[2]]) await page.getByLabel(`Select ${key}`, { exact: true }).check();
  await button("Delete 3").click();
  await dialog().getByRole("textbox").fill("no");
  await button("Delete", dialog()).click();
  await expect(dialog().getByRole("alert")).toContainText("Type delete");
  await submit("Delete", { "Type delete to confirm": "delete" });
  expect(await cluster.request("GET", "/names")).not.toMatch(/logs\/|onerror|100%/);
});

test("uploads a folder, and restores a deleted version", async () => {
  mkdirSync(cluster.path("trip/day 1"), { recursive: true });
  writeFileSync(cluster.path("trip/day 1/notes.txt"), "first");
  await visit(page, "buckets/photos");
  await page.locator("input[webkitdirectory]").setInputFiles(cluster.path("trip"));
  await expect(link("trip/")).toBeVisible();
  await button("Close").click();
  const key = "trip/day 1/notes.txt";
  await cluster.put("photos", key, "second!");
  await cluster.request("DELETE", objectPath("photos", key));
  await visit(page, `buckets/photos/object?${new URLSearchParams({ key })}`);
  await expect(page.getByText("This object does not exist")).toBeVisible();
  await expect(page.getByText("Verified", { exact: true })).toHaveCount(3);
  await row("5 B")
    .getByRole("button", { name: /^Restore/ })
    .click();
  await expect(page.getByText("Verified", { exact: true })).toHaveCount(4);
  expect(await cluster.request("GET", objectPath("photos", key))).toBe("first");
});

test("changes the settings of a bucket", async () => {
  const setting = (hasText) => page.locator(".setting").filter({ hasText });
  await visit(page, "buckets/names/settings");
  await button("Turn on encryption").click();
  await expect(button("Turn off encryption")).toBeVisible();
  await button("Edit quota").click();
  await submit("Save", { "Size in GiB": "2" });
  await expect(setting(/^Quota/)).toContainText("2.0 GiB");
  await button("Edit inline limit").click();
  await submit("Save", { "Size in KiB": "4" });
  await expect(page.locator(".setting", { hasText: "New objects up to this size" })).toContainText("4.0 KiB");
  await button("Edit Bucket policy").click();
  const editor = dialog().getByRole("textbox");
  await editor.fill(await editor.getAttribute("placeholder"));
  await submit("Save");
  await expect(setting("Bucket policy")).toContainText("Public");
  // The stored document is accepted as it is shown.
  await button("Edit Bucket policy").click();
  await submit("Save");
  await button("Edit Bucket policy").click();
  await submit("Save", { JSON: "" });
  await submit("Remove");
  await expect(setting("Bucket policy")).toContainText("None");
  await cluster.request("PUT", "/scratch");
  await visit(page, "buckets/scratch/settings");
  await button("Delete bucket").click();
  await submit("Delete bucket", { "Type scratch to confirm": "scratch" });
  await expect(page.getByText("2 buckets")).toBeVisible();
});

test("adds, drains and removes a disk", async () => {
  const path = cluster.path("disk<b>");
  const confirmed = { [`Type ${path} to confirm`]: path };
  mkdirSync(path);
  await visit(page, "storage");
  await button("Add a disk").click();
  await submit("Test and add", { Path: path });
  await expect(row(path)).toContainText("Online");
  await button(`Drain ${path} of node-1`).click();
  await submit("Drain", confirmed);
  await expect(row(path)).toContainText("Drained");
  await button(`Remove ${path} of node-1`).click();
  await submit("Remove", confirmed);
  await expect(row("node-1")).toContainText("Data directory, with large objects");
});

test("manages vaults, scrubs, roles, gateways and the autopilot", async () => {
  await visit(page, "storage");
  for (const name of ["north", "south"]) {
    mkdirSync(cluster.path(name));
    await button("Add a vault").click();
    await submit("Test and add", { Name: name, URL: pathToFileURL(cluster.path(name)).href, Region: name });
    await expect(row(name)).toContainText("Active");
  }
  await visit(page, "buckets/names/settings");
  await button("Edit placement").click();
  await dialog().getByLabel("Store large objects").selectOption("shards");
  await submit("Save", { "Code: data shards": "2", "Code: parity shards": "1" });
  await expect(page.getByText("Erasure code 2+1 over the disks of the members")).toBeVisible();
  await button("Edit placement").click();
  await dialog().getByLabel("Store large objects").selectOption("vaults");
  for (const box of await dialog().getByRole("checkbox").all()) await box.check();
  await submit("Save");
  await visit(page, "storage");
  await expect(row("names")).toContainText("2 copies in north, south");
  await button("Scrub now").click();
  await submit("Start", { Bucket: "names" });
  await expect(page.getByText("Finished")).toBeVisible();

  await visit(page, "access");
  await button("Create role").click();
  await submit("Create", { Name: "reader", "Bucket and prefix": "photos", "Trusted access keys": ADMIN.access_key });
  expect(await cluster.native("GET", "roles/reader")).toMatchObject({ rights: { allow: ["read:s3://photos"] } });
  for (const action of ["Turn on", "Turn off"]) {
    await button(`${action} strict mode`).click();
    await submit(action);
    expect(await cluster.native("GET", "strict")).toEqual({ strict: action === "Turn on" });
  }

  await visit(page, "autopilot");
  await button("Change mode").click();
  await dialog().getByLabel("Mode").selectOption("optimizer");
  await submit("Save");
  await expect(page.getByText("Optimizer", { exact: true })).toBeVisible();

  await visit(page, "members");
  await button("Add a gateway").click();
  const token = await dialog().locator(".copyable code").first().textContent();
  await button("Done").click();
  const gateway = await cluster.spawn("gateway", "--join", token, "--s3", "127.0.0.1:0", "--admin", "off");
  await expect(page.getByText("Data only", { exact: true })).toBeVisible();
  await button(`Revoke token ${gateway.token_id}`).click();
  await submit("Revoke");
  await expect(page.getByText("No gateways")).toBeVisible();
});

for (const [colorScheme, width] of [
  ["light", 1280],
  ["dark", 375],
]) {
  test(`every page is accessible in ${colorScheme} at ${width} px`, async () => {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 900 });
    const buckets = [
      "",
      "/names",
      "/photos?versions=1",
      "/names/changes",
      "/names/uploads",
      "/names/settings",
      "/names/settings/lifecycle",
      "/names/settings/notification",
      `/names/object?key=${NAMES[4]}`,
    ];
    for (const address of [
      "overview",
      "connect",
      "backups",
      "runbooks",
      "audit",
      "proofs",
      "autopilot",
      "members",
      "storage",
      "graphs",
      "jobs",
      "events",
      "nowhere",
      ...buckets.map((rest) => `buckets${rest}`),
      "access",
    ]) {
      await visit(page, address);
      await expect(page.getByText("This could not be loaded")).toHaveCount(0);
      await expectAccessible(page);
    }
    await button("Create role").click();
    await expectAccessible(page);
    await page.keyboard.press("Escape");
    await page.setViewportSize({ width: 1280, height: 900 });
  });
}

test("a limited key sees its limits, and loses its session with the key", async () => {
  await visit(page, "access");
  await button("Create key").click();
  await dialog().getByLabel("Access key ID").fill("ada+app@example.org");
  await expect(dialog().locator("input[name=id]:valid")).toHaveCount(1);
  await submit("Create", { "Access key ID": "viewer", "Bucket and prefix": "photos/trip/" });
  const first = await dialog().locator("code").last().textContent();
  await button("Done").click();
  await button("Edit viewer").click();
  await submit("Save", { Description: NAMES[1], "Expires (optional)": "2999-01-01T12:00" });
  await expect(row(NAMES[1])).toContainText("2999");
  await button("New secret viewer").click();
  await submit("Replace secret");
  const secret_key = await dialog().locator("code").last().textContent();
  expect(secret_key).not.toBe(first);
  await button("Done").click();
  await button("Sign out").click();
  await expect(button("Sign in")).toBeVisible();
  await signIn(page, cluster.nodes[0].console, { access_key: "viewer", secret_key });
  await expect(page.getByRole("navigation", { name: "Main" }).getByRole("link")).toHaveText([
    "Buckets",
    "Connect an application",
    "Access",
    "Proofs",
  ]);
  await expect(page.locator("tbody tr")).toHaveText([/^photos/]);
  await link("photos").click();
  await expect(link("day 1/")).toBeVisible();
  await visit(page, "access");
  await expect(page.getByRole("main")).toContainText("Reads3://photos/trip/");
  expect(errors).toEqual([]);

  await visit(page, "buckets/photos");
  await expect(page.getByText("Your key may not list this folder")).toBeVisible();
  await link("trip/").click();
  await page.locator("input[type=file]:not([webkitdirectory])").setInputFiles(cluster.path("trip/day 1/notes.txt"));
  await expect(page.getByRole("region", { name: "Uploads" })).toContainText("Access Denied");
  await expectAccessible(page);
  expectRefusals(403);

  await cluster.native("DELETE", "keys/viewer");
  // No click: a request that follows the upload may already have ended the session, and removed the links.
  await page.evaluate(() => (location.hash = "#/buckets"));
  await expect(page.getByText("Your session has ended")).toBeVisible();
  expectRefusals(401);
});

test("shows the version, free space and clock offset of every member", async () => {
  await signIn(page, cluster.nodes[0].console, ADMIN);
  await visit(page, "members");
  for (const name of ["node-1", "node-2", "node-3"]) {
    const row = page.getByRole("row").filter({ hasText: "Replica" }).filter({ hasText: name });
    await expect(row).toContainText(/\d+\.\d+\.\d+.*[MGT]iB.*\d ms/);
  }
});

test("shows the jobs of this member", async () => {
  await visit(page, "jobs");
  await link("node-1").click();
  const repair = page.getByRole("row").filter({ has: page.getByText("repair", { exact: true }) });
  await expect(repair).toContainText(/Idle|Running/);
  await expect(page.getByText("On duty: node-1")).toBeVisible();
  await expectAccessible(page);
});

test("shows a killed node within 5 s", async () => {
  await visit(page, "overview");
  const health = page.getByRole("region", { name: "Health" });
  await expect(health).toContainText("Healthy");
  await cluster.request("PUT", "/traffic");
  await cluster.put("traffic", "key", "x", { node: cluster.nodes[1] });
  await expect(page.getByText("Per second, at 3 members")).toBeVisible();
  const killed = Date.now();
  cluster.nodes[2].process.kill("SIGKILL");
  await health.getByText("node-3 is unreachable").waitFor({ timeout: 5000 });
  console.log(`the killed node was shown after ${Date.now() - killed} ms`);
  await expect(health).toContainText("cannot lose another member");
  await expectAccessible(page);
});

test("replaces that node", async () => {
  await visit(page, "members");
  await button("Add a node").click();
  await dialog().getByLabel("The new node").selectOption("node");
  await submit("Create token");
  const token = await dialog().locator(".copyable code").first().textContent();
  await button("Done").click();
  const ports = ["--s3", "127.0.0.1:0", "--admin", "off", "--mesh", await freeUdpAddress()];
  cluster.nodes[2] = await cluster.spawn(
    "serve",
    "--data",
    cluster.path("node-4"),
    "--name",
    "node-4",
    "--join",
    token,
    ...ports,
  );
  await expect(row("Joined, not a member")).toContainText("node-4");
  await button("Replace node-3 (replica 3)").click();
  await button("Replace", dialog()).click();
  await expect(page.getByText("node-3 was replaced")).toBeVisible({ timeout: 240_000 });
  await visit(page, "overview");
  await expect(page.getByRole("region", { name: "Health" })).toContainText("can lose 1 more member");
});

test("says what to do without a quorum, and without a node", async () => {
  const health = page.getByRole("region", { name: "Health" });
  cluster.nodes.slice(1).forEach((node) => node.process.kill("SIGKILL"));
  await expect(health).toContainText("entangle cluster rescue");
  await expect(health).toContainText("docs/runbooks/lost-quorum.md");
  await button("Sign out").click();
  await expect(button("Sign in")).toBeVisible();
  await signIn(page, cluster.nodes[0].console, ADMIN);
  await expect(health).toContainText("Unavailable");
  cluster.nodes[0].process.kill("SIGKILL");
  await expect(page.getByText("This node does not respond")).toBeVisible();
  await page.close();
  errors.splice(0, errors.length, ...errors.filter((error) => !error.startsWith("Failed to load resource")));
});
