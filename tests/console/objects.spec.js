// Daily work with objects. Every action is checked against what the node has stored.

import { createHash } from "node:crypto";
import { writeFileSync } from "node:fs";

import { expect, test } from "@playwright/test";

import { button, collectErrors, inspect, signIn, submit, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const LOCKABLE = { headers: { "x-amz-bucket-object-lock-enabled": "true" } };

let cluster, node, errors;
const read = (path, part) => cluster.request("GET", path, { query: part && `${part}=` });
const withChecksum = (body, headers) => ({
  body,
  headers: { "content-md5": createHash("md5").update(body).digest("base64"), ...headers },
});
const fact = (page, term) => page.locator(".facts > div").filter({ has: page.getByText(term, { exact: true }) });

async function putMany(bucket, total) {
  const operations = Array.from({ length: total }, (_, index) => ({ put: { bucket, key: `${1000 + index}` } }));
  while (operations.length) await cluster.native("POST", "txn", { operations: operations.splice(0, 65) });
}

test.use({ timezoneId: "Asia/Kolkata" });
test.beforeAll(async () => {
  cluster = new Cluster();
  node = await cluster.serve("node");
});
test.beforeEach(async ({ page }) => {
  errors = collectErrors(page, new URL(node.console).origin);
  await signIn(page, node.console, ADMIN);
});
// Chromium logs the refusals that these tests provoke.
test.afterEach(() => expect(errors.filter((error) => !/status of (400|403|409|412)/.test(error))).toEqual([]));
test.afterAll(() => cluster.stop());

test("previews text and images, and runs no script of an object", async ({ page }) => {
  await cluster.request("PUT", "/media");
  const [text, image] = [page.locator("figure pre"), page.locator("figure img")];
  const preview = async (key, body, type = "application/octet-stream") => {
    await cluster.put("media", key, body, { headers: { "content-type": type } });
    await visit(page, `buckets/media/object?key=${key}`);
    await button(page, "Show preview").click();
  };
  // The padding makes the image longer than the part that is read first.
  await preview("photo", Buffer.concat([await page.screenshot(), Buffer.alloc(300_000)]));
  await expect(page.getByText("1280 × 900 pixels")).toBeVisible();
  await inspect(page, "preview-image");

  const beacon = `${node.console}/beacon`;
  page.on("request", (request) => request.url() === beacon && errors.push("the preview has loaded a resource"));
  const script = "localStorage.ran = 1; alert(1)";
  const html = `<script>${script}</script><img src="${beacon}" onerror="${script}">`;
  for (const type of ["text/html", "image/svg+xml"]) {
    await preview("page.html", html, type);
    await expect(text).toHaveText(html);
  }
  await inspect(page, "preview-text");
  const shapes = `<script>${script}</script><image href="${beacon}"/><circle r="40"/>`;
  await preview(
    "logo.svg",
    `<svg xmlns="http://www.w3.org/2000/svg" width="64" height="64" onload="${script}">${shapes}</svg>`,
  );
  await expect(image).toHaveJSProperty("naturalWidth", 64);
  await expect(image).toHaveAttribute("src", /^data:/);
  expect(await page.evaluate(() => localStorage.ran)).toBeUndefined();

  await preview("windows.txt", Buffer.from("\ufeffGrüße\r\n", "utf16le"));
  await expect(text).toHaveText("Grüße");
  await preview("long.log", `x${`${"é".repeat(49)}.\n`.repeat(3000)}`);
  await expect(page.getByText("The first 256 KiB of 293 KiB")).toBeVisible();
  expect((await text.textContent()).at(-1)).toBe("é");
  await preview("binary", Buffer.alloc(100));
  await expect(page.getByText("No preview")).toBeVisible();
  await preview("empty", "");
  await expect(page.getByText("This object is empty")).toBeVisible();
});

test("edits tags, and keeps the change of another client", async ({ page }) => {
  await cluster.request("PUT", "/tagged");
  await cluster.put("tagged", "plan", "x", { headers: { "x-amz-tagging": "state=draft" } });
  await visit(page, "buckets/tagged/object?key=plan");
  await button(page, "Edit tags").click();
  await button(page, "Add a tag").click();
  await page.getByLabel("Tag key").last().fill("état");
  await page.getByLabel("Tag value").last().fill("a/b = c");
  await inspect(page, "tags");
  await submit(page, "Save");
  expect(await read("/tagged/plan", "tagging")).toMatch(/draft.*<Key>état<\/Key><Value>a\/b = c</);

  await button(page, "Edit tags").click();
  await page.getByRole("dialog").waitFor();
  await cluster.put("tagged", "plan", "y", { headers: { "x-amz-tagging": "state=final" } });
  await submit(page, "Save", {}, "Someone else");
  expect(await read("/tagged/plan", "tagging")).toContain("final");
  await submit(page, "Cancel");
  await button(page, "Edit tags").click();
  await button(page, "Remove tag").click();
  await submit(page, "Save");
  expect(await read("/tagged/plan", "tagging")).not.toContain("<Tag>");
});

test("sets the retention and the legal hold of the version that it shows", async ({ page }) => {
  await cluster.request("PUT", "/records", LOCKABLE);
  await cluster.put("records", "deed", "first");
  await visit(page, "buckets/records/object?key=deed");
  const edit = async (mode) => {
    await button(page, "Edit retention").click();
    await page.getByLabel("Mode").selectOption(mode);
  };
  await edit("GOVERNANCE");
  await submit(page, "Save", { "Retain until": "2001-01-01T00:00" }, "future");
  await submit(page, "Save", { "Retain until": "2090-01-01T12:00" });
  expect(await read("/records/deed", "retention")).toMatch(/GOVERNANCE.*2090-01-01T06:30:00/);
  await edit("");
  await submit(page, "Save", {}, "override");
  await page.getByLabel("Override the present").check();
  await submit(page, "Save");
  await expect(read("/records/deed", "retention")).rejects.toThrow("404");

  await edit("COMPLIANCE");
  await submit(page, "Save", { "Retain until": "2091-01-01T12:00" });
  await expect(read("/records/deed", "retention")).rejects.toThrow("404");
  await submit(page, "Lock", { "Type compliance to confirm": "compliance" });
  expect(await read("/records/deed", "retention")).toMatch(/COMPLIANCE.*2091-01-01T06:30:00/);
  await edit("COMPLIANCE");
  await submit(page, "Save", { "Retain until": "2090-01-01T12:00" }, "only be extended");
  await inspect(page, "retention");
  await submit(page, "Cancel");

  await button(page, "Place legal hold").click();
  await button(page, "Release legal hold").waitFor();
  expect(await read("/records/deed", "legal-hold")).toContain(">ON<");
  await inspect(page, "object-lock");
  await button(page, "Release legal hold").click();
  await submit(page, "Release");
  expect(await read("/records/deed", "legal-hold")).toContain(">OFF<");

  const version = await fact(page, "Version").locator("code").textContent();
  await cluster.put("records", "deed", "second");
  await button(page, "Place legal hold").click();
  await expect(fact(page, "Retention")).toContainText("None");
  await expect(fact(page, "Legal hold")).toContainText("Off");
  expect(await cluster.request("GET", "/records/deed", { query: `legal-hold=&versionId=${version}` })).toContain(
    ">ON<",
  );
});

test("empties a bucket except for its locked versions, and deletes it", async ({ page }) => {
  await cluster.request("PUT", "/old", LOCKABLE);
  // The delete marker of "locked" ends the first page of 1,000 entries, and its version begins the second.
  await putMany("old", 999);
  const lock = {
    "x-amz-object-lock-mode": "GOVERNANCE",
    "x-amz-object-lock-retain-until-date": "2090-01-01T00:00:00Z",
  };
  await cluster.request("PUT", "/old/locked", withChecksum("x", lock));
  for (const key of ["odd\u0001 +&<", "removed", "removed"]) await cluster.put("old", key, "x");
  for (const key of ["locked", "removed"]) await cluster.request("DELETE", `/old/${key}`);
  await cluster.request("POST", "/old/un%20finished%2B", { query: "uploads=" });
  const confirmed = { "Type old to confirm": "old" };

  await visit(page, "buckets/old/settings");
  await button(page, "Delete bucket").click();
  await submit(page, "Delete bucket", confirmed, "Empty bucket");
  await submit(page, "Cancel");
  await button(page, "Empty bucket").click();
  await submit(page, "Empty bucket", confirmed, "“locked” was not deleted");
  await inspect(page, "empty-bucket");
  expect((await read("/old", "versions")).match(/(?<=<Key>)[^<]+/g)).toEqual(["locked", "locked"]);
  expect(await read("/old", "uploads")).not.toContain("<Upload>");
  await page.getByLabel("Also delete versions").check();
  await submit(page, "Empty bucket");
  await expect(page.getByText("Deleted 1,003 versions. The bucket is empty.")).toBeVisible();
  await button(page, "Delete bucket").click();
  await submit(page, "Delete bucket", confirmed);
  await expect(read("/old")).rejects.toThrow("NoSuchBucket");
});

test("does not call a bucket empty while a client writes, and stops when the dialog closes", async ({ page }) => {
  await cluster.request("PUT", "/busy");
  await putMany("busy", 2);
  const before = (url, action) => page.route(url, (route) => action().then(() => route.continue()), { times: 1 });
  await visit(page, "buckets/busy/settings");
  await before(/delete=/, () => cluster.put("busy", "new", "x"));
  await button(page, "Empty bucket").click();
  await submit(page, "Empty bucket", { "Type busy to confirm": "busy" }, "written new objects");
  await before(/versions=/, async () => {
    await button(page, "Cancel").click();
    await expect(page.locator("dialog")).toHaveCount(0);
  });
  await submit(page, "Empty bucket");
  await expect(page.getByText("Stopped after deleting 2 versions.")).toBeVisible();
  expect(await read("/busy/new")).toBe("x");
});

test("asks before an upload overwrites, also if the object appears meanwhile", async ({ page }) => {
  await cluster.request("PUT", "/inbox");
  await cluster.put("inbox", "taken", "theirs");
  const upload = (names, body = "mine") => {
    const paths = names.map((name) => cluster.path(name));
    paths.forEach((path) => writeFileSync(path, body));
    return page.locator("input[type=file]:not([webkitdirectory])").setInputFiles(paths);
  };
  await visit(page, "buckets/inbox");
  await upload(["taken", "free"]);
  await expect(page.getByRole("dialog").getByRole("listitem")).toHaveText(["inbox/taken"]);
  await inspect(page, "overwrite");
  await submit(page, "Skip");
  await expect(page.getByText("Uploaded 1 file, skipped 1")).toBeVisible();
  expect([await read("/inbox/taken"), await read("/inbox/free")]).toEqual(["theirs", "mine"]);
  await button(page, "Overwrite taken").click();
  await submit(page, "Overwrite");
  await expect.poll(() => read("/inbox/taken")).toBe("mine");

  for (const size of [4, 8 << 20, (16 << 20) + 1]) {
    const key = `raced-${size}`;
    const writeAfterCheck = async (route) => {
      const response = await route.fetch();
      await cluster.put("inbox", key, "theirs");
      await route.fulfill({ response });
    };
    await page.route(new RegExp(`${key}$`), writeAfterCheck, { times: 1 });
    await upload([key], Buffer.alloc(size));
    await expect(page.getByRole("dialog")).toContainText(key, { timeout: 120_000 });
    await submit(page, "Skip");
    expect(await read(`/inbox/${key}`)).toBe("theirs");
  }
});

test("Back and a reload return to the same place in a listing", async ({ page }) => {
  await cluster.request("PUT", "/long");
  await putMany("long", 210);
  await visit(page, "buckets/long");
  await button(page, "Next page").click();
  const link = page.getByRole("link", { name: "1170", exact: true });
  await link.waitFor();
  await inspect(page, "listing");
  await link.click();
  await expect(page.getByRole("heading", { name: "1170" })).toBeVisible();
  await page.goBack();
  await expect(link).toBeFocused();
  await expect(link).toBeInViewport();
  await page.reload();
  await expect(link).toBeInViewport();
  await button(page, "Previous").click();
  await expect(page.getByRole("link", { name: "1000", exact: true })).toBeInViewport();
});

test("orders the versions of a page from release 0.4.0, which begins with the delete markers", async ({ page }) => {
  const entry = (tag, key, day) =>
    `<${tag}><Key>${key}</Key><VersionId>${key}${day}</VersionId>` +
    `<LastModified>2026-01-0${day}T00:00:00Z</LastModified></${tag}>`;
  const entries = [
    entry("DeleteMarker", "b", 2),
    entry("Version", "a", 1),
    entry("Version", "b", 3),
    entry("Version", "b", 1),
  ];
  const body = `<ListVersionsResult>${entries.join("")}</ListVersionsResult>`;
  await page.route(/versions=/, (route) => route.fulfill({ body, contentType: "application/xml" }));
  const { objects } = await page.evaluate(async () => {
    const { list } = await import("/console/assets/s3.js");
    return list("mixed", { prefix: "", versions: true });
  });
  expect(objects.map(({ version }) => version)).toEqual(["a1", "b3", "b2", "b1"]);
});
