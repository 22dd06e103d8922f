// Copies of buckets in another store, which is a second cluster.

import { expect, test } from "@playwright/test";

import { button, inspect, signIn, submit, visit } from "./browser.js";
import { ADMIN, Cluster, objectPath } from "./cluster.js";

const MARKUP = '<img src=x onerror="alert(1)"> & ';
const PREFIX = " a&b <c>/";
const STATE = /v1\/replication$/;

let source, store, page;
const exceptions = [];
const row = (target) => page.getByRole("row").filter({ hasText: `Target ${target},` });
const notice = (text) => page.locator(".notice").filter({ hasText: text });
const dialog = () => page.getByRole("dialog");
const health = () => page.getByRole("region", { name: "Health" });
const rules = (bucket) => source.request("GET", `/${bucket}`, { query: "replication=" });
const ruleOf = (document, id) => document.match(/<Rule>.*?<\/Rule>/gs).find((rule) => rule.includes(`<ID>${id}<`));
const targets = async () => (await source.native("GET", "replication")).targets;
const copied = (bucket, key) => store.request("GET", objectPath(bucket, key)).catch((error) => error.message);
const url = (bucket) => new URL(bucket, store.nodes[0].endpoint).href;
const fields = (bucket) => ({
  "URL of the copy": url(bucket),
  "Access key": ADMIN.access_key,
  "Secret key": ADMIN.secret_key,
});

async function openForm(bucket) {
  await button(page, "Start a copy").click();
  await dialog().getByLabel("Bucket", { exact: true }).selectOption(bucket);
}

async function inspectBothWidths(name) {
  for (const width of [375, 1280]) {
    await page.setViewportSize({ width, height: 1400 });
    await inspect(page, `${name}-${width}`);
  }
}

test.describe.configure({ mode: "serial" });

test.beforeAll(async ({ browser }) => {
  [source, store] = [new Cluster(), new Cluster()];
  await Promise.all([source.serve("source"), store.serve("store")]);
  for (const bucket of ["photos", "logs"]) await source.request("PUT", `/${bucket}`);
  for (const bucket of ["photos-copy", "photos-second", "logs-copy"]) await store.request("PUT", `/${bucket}`);
  await source.put("photos", "cat.jpg", "cat");
  await source.put("photos", `${PREFIX}dog.jpg`, "dog");
  page = await (await browser.newContext()).newPage();
  page.on("pageerror", (error) => exceptions.push(error.stack));
  await signIn(page, source.nodes[0].console, ADMIN);
});
test.afterEach(() => expect(exceptions).toEqual([]));
test.afterAll(() => Promise.all([source.stop(), store.stop()]));

test("starts a copy only with a key that works, and passes no deletions on by default", async () => {
  await visit(page, "backups");
  await expect(page.getByText("No bucket has a copy")).toBeVisible();
  await openForm("photos");
  await submit(page, "Start", { ...fields("photos-copy"), "Secret key": "wrong" }, "cannot be used");
  await inspectBothWidths("replication-form");
  expect(await targets()).toEqual([]);
  await submit(page, "Start", fields("photos-copy"));
  await expect(row("photos")).toContainText(/photos-copy.*Up to date.*None.*2 objects/);
  expect(await copied("photos-copy", "cat.jpg")).toBe("cat");
  expect(await targets()).toMatchObject([{ name: "photos", address: url("photos-copy"), deletions: false }]);
  expect(await rules("photos")).toContain("<DeleteMarkerReplication><Status>Disabled");
  expect(await rules("photos")).not.toContain("SseKms");
});

test("a second copy needs its own name, and keeps the other rules", async () => {
  const foreign =
    "<Rule><ID>tagged</ID><Status>Disabled</Status><Priority>7</Priority><Filter><And><Prefix>a&#13;b</Prefix>" +
    "<Tag><Key>k</Key><Value>v</Value></Tag></And></Filter>" +
    "<Destination><Bucket>arn:aws:s3:::photos</Bucket></Destination></Rule>";
  const first = ruleOf(await rules("photos"), "photos");
  const body = `<ReplicationConfiguration><Role>role</Role>${first}${foreign}</ReplicationConfiguration>`;
  await source.request("PUT", "/photos", { query: "replication=", body });
  const before = await rules("photos");
  await openForm("photos");
  await submit(page, "Start", { ...fields("photos-second"), Prefix: PREFIX }, "The target photos exists");
  await dialog().getByText("More settings", { exact: true }).click();
  for (const label of ["Pass delete markers on", "Pass permanent deletions on", "SSE-KMS"])
    await dialog().getByLabel(label).check();
  await submit(page, "Start", { "Name of the target": "second", "Region of the store": "eu-west" });
  await expect(row("second")).toContainText(/Up to date.*1 object,/);
  expect(await copied("photos-second", `${PREFIX}dog.jpg`)).toBe("dog");
  expect(await copied("photos-second", "cat.jpg")).toContain("404");
  expect((await targets())[1]).toMatchObject({ name: "second", region: "eu-west", deletions: true });
  const added = ruleOf(await rules("photos"), "second");
  expect(added).toContain("<DeleteMarkerReplication><Status>Enabled");
  expect(added).toContain("<SseKmsEncryptedObjects><Status>Enabled");
  expect((await rules("photos")).replace(added, "")).toBe(before);

  await button(page, "Stop the copy of photos in second").click();
  await submit(page, "Stop");
  expect(await rules("photos")).toBe(before);
  await expect(row("second")).toHaveCount(0);
  expect(await copied("photos-second", `${PREFIX}dog.jpg`)).toBe("dog");
});

test("a stopped copy starts again in place of its target, with the new settings", async () => {
  await openForm("photos");
  await dialog().getByText("More settings", { exact: true }).click();
  await dialog().getByLabel("Replace a target").check();
  await submit(page, "Start", { ...fields("photos-second"), "Name of the target": "second" });
  await expect.poll(() => copied("photos-second", "cat.jpg")).toBe("cat");
  expect((await targets())[1]).toMatchObject({ name: "second", region: null, deletions: false });
  await button(page, "Stop the copy of photos in second").click();
  await submit(page, "Stop");
});

test("takes no target from another bucket, and removes a new one whose rule is refused", async () => {
  const before = await targets();
  await openForm("logs");
  await dialog().getByText("More settings", { exact: true }).click();
  await dialog().getByLabel("Replace a target").check();
  await submit(page, "Start", { ...fields("logs-copy"), "Name of the target": "photos" }, "serves other buckets");
  const rule = /logs\?replication=$/;
  await page.route(rule, (route) =>
    route.request().method() === "PUT" ? route.fulfill({ status: 403 }) : route.continue(),
  );
  await submit(page, "Start", { "Name of the target": "logs" }, "Access denied");
  await page.unroute(rule);
  await button(dialog(), "Cancel").click();
  expect(await targets()).toEqual(before);
});

test("a resync repairs the copy, and overwrites held objects only after a typed confirmation", async () => {
  const keys = Array.from({ length: 7 }, (_, index) => `${MARKUP}${index}`);
  for (const key of keys) await source.put("photos", key, "older");
  await expect(row("photos")).toContainText(/Up to date.*9 objects/);
  // A listing of S3 may round its times to seconds.
  const written = Date.now();
  await expect.poll(() => Date.now() - written).toBeGreaterThan(2000);
  for (const key of keys) await store.put("photos-copy", key, "newer");
  await store.request("DELETE", "/photos-copy/cat.jpg");
  await button(page, "Resync the copy of photos").click();
  await submit(page, "Resync");
  await expect.poll(() => copied("photos-copy", "cat.jpg")).toBe("cat");
  await expect(notice("has 7 held objects")).toContainText(MARKUP);
  await expect(notice("has 7 held objects")).toContainText("And 2 more");
  await expect(row("photos")).toContainText("Incomplete");
  await inspectBothWidths("replication-held");
  await button(page, "List held objects of the copy of photos").click();
  await expect(dialog().locator("li code")).toHaveCount(7);
  expect((await dialog().locator("li code").allTextContents()).sort()).toEqual(keys);
  await button(dialog(), "Done").click();
  await visit(page, "overview");
  await health().getByRole("listitem").filter({ hasText: "7 held objects" }).getByRole("link").click();
  await expect(page.getByRole("heading", { name: "EntangleReplicationHeld" })).toBeFocused();

  await visit(page, "backups");
  await button(page, "Overwrite held objects of the copy of photos").click();
  await submit(page, "Overwrite", { "Type photos to confirm": "yes" }, "Type photos exactly");
  await inspectBothWidths("replication-overwrite");
  expect(await copied("photos-copy", keys[0])).toBe("newer");
  await submit(page, "Overwrite", { "Type photos to confirm": "photos" });
  for (const key of keys) await expect.poll(() => copied("photos-copy", key)).toBe("older");
  await expect(row("photos")).toContainText("Up to date");
  await expect(notice("held object")).toHaveCount(0);
});

test("names a refused object, and stops a bucket's last copy", async () => {
  await store.request("PUT", "/logs-copy", {
    query: "policy=",
    body: JSON.stringify({
      Version: "2012-10-17",
      Statement: [{ Effect: "Deny", Principal: "*", Action: "s3:PutObject", Resource: "arn:aws:s3:::logs-copy/no/*" }],
    }),
  });
  const key = await store.native("POST", "keys", { access_key: "copier", rights: { allow: ["write:s3://logs-copy"] } });
  await openForm("logs");
  await submit(page, "Start", { ...fields("logs-copy"), "Access key": key.access_key, "Secret key": key.secret_key });
  await source.put("logs", `no/${MARKUP}`, "refused");
  await source.put("logs", "yes", "accepted");
  await expect(notice("lacks 1 refused object")).toContainText(`no/${MARKUP}`, { timeout: 120_000 });
  await inspectBothWidths("replication-refused");
  const metrics = await (await fetch(`http://${source.nodes[0].admin}/metrics`)).text();
  expect(metrics).toContain('entangle_replication_refused_objects{bucket="logs",target="logs"} 1');
  await visit(page, "overview");
  await expect(health()).toContainText("The copy of logs lacks 1 refused object");

  await visit(page, "backups");
  await button(page, "Stop the copy of logs").click();
  await submit(page, "Stop");
  await expect(rules("logs")).rejects.toThrow("ReplicationConfigurationNotFoundError");
  expect(await copied("logs-copy", "yes")).toBe("accepted");
});

test("a long lag, an unknown lag and an unreadable state are problems", async () => {
  const stored = await source.native("GET", "replication");
  const changed = (change) => ({ json: { ...stored, copies: [{ ...stored.copies[0], ...change }] } });
  for (const [response, shown, problem] of [
    [changed({ lag_ms: 3600_000 }), /Copying.*1 h/, "is 1 h behind"],
    [changed({ lag_ms: 0, lag_known: false }), /Unknown.*Unknown/, "lag of the copy of photos is unknown"],
    [changed({ lag_ms: 0, lag_known: false, trouble: MARKUP }), /Stalled.*Unknown/, MARKUP],
    [{ status: 503 }, "This could not be loaded", "It is unknown whether copies in other stores lag"],
  ]) {
    await page.route(STATE, (route) => route.fulfill(response));
    await visit(page, "backups");
    await expect(page.getByRole("main")).toContainText(shown);
    await visit(page, "overview");
    await expect(health()).toContainText(problem);
    await page.unroute(STATE);
  }
  await expect(health().getByRole("heading")).toHaveText("Healthy");
});

test("a replacement copies no more than the form says, and no more than before", async () => {
  await source.request("PUT", "/mixed");
  await store.request("PUT", "/mixed-copy");
  await visit(page, "backups");
  await openForm("mixed");
  await submit(page, "Start", { ...fields("mixed-copy"), Prefix: "public/" });
  const before = await rules("mixed");
  await openForm("mixed");
  await dialog().getByText("More settings", { exact: true }).click();
  await dialog().getByLabel("Replace a target").check();
  await submit(page, "Start", fields("photos-second"), "To change its address");
  await submit(page, "Start", fields("mixed-copy"), "has the prefix “public/”");
  expect(await rules("mixed")).toBe(before);

  const write = (body) => source.request("PUT", "/mixed", { query: "replication=", body });
  await write(before.replace("<ID>mixed<", "<ID>other<"));
  await submit(page, "Start", { Prefix: "public/a/" }, "a rule that this form cannot show");
  await write(before);
  await submit(page, "Start");
  expect(await rules("mixed")).toBe(before.replace("public/", "public/a/"));
  await button(page, "Stop the copy of mixed").click();
  await submit(page, "Stop");
});

test("shows a stalled copy with its runbook, also to a monitor, who can change nothing", async () => {
  await store.stop();
  await source.put("photos", "waits", "x");
  const monitor = await source.native("POST", "keys", { access_key: "on-call", rights: { monitor: true } });
  await button(page, "Sign out").click();
  await button(page, "Sign in").waitFor();
  await signIn(page, source.nodes[0].console, monitor);
  await visit(page, "backups");
  await expect(row("photos")).toContainText("Stalled", { timeout: 120_000 });
  await expect(page.getByRole("main").getByRole("button")).toHaveCount(0);
  await inspectBothWidths("replication-stalled");
  await visit(page, "overview");
  const problem = health().getByRole("listitem").filter({ hasText: "The copy of photos is stalled" });
  await expect(problem).toBeVisible();
  await inspectBothWidths("replication-overview");
  await problem.getByRole("link").click();
  await expect(page.getByRole("heading", { name: "EntangleReplicationBehind" })).toBeFocused();
});
