// The console over HTTPS with a certificate from files.

import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";

import { expect, test } from "@playwright/test";

import { collectErrors, signIn } from "./browser.js";
import { ADMIN, Cluster, sha256 } from "./cluster.js";

let cluster;
test.use({ ignoreHTTPSErrors: true });
test.afterEach(() => cluster.stop());

test("signs in, uploads and downloads over HTTPS", async ({ page }) => {
  cluster = new Cluster();
  const [cert, key] = [cluster.path("cert.pem"), cluster.path("key.pem")];
  execFileSync(
    "openssl",
    [..."req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost".split(" "), "-out", cert, "-keyout", key],
    { stdio: "ignore" },
  );
  const ports = ["--s3", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--admin-tls-cert", cert, "--admin-tls-key", key];
  const node = await cluster.spawn("serve", "--data", cluster.path("data"), "--bucket", "files", ...ports);
  const errors = collectErrors(page, new URL(node.console).origin);
  await signIn(page, `${node.console}#/buckets/files`, ADMIN);
  expect(await page.evaluate(() => performance.getEntriesByType("navigation")[0].nextHopProtocol)).toBe("http/1.1");
  expect(await page.context().cookies()).toMatchObject([{ secure: true }]);
  const buffer = randomBytes(1 << 20);
  await page.locator("input[type=file]:not([webkitdirectory])").setInputFiles([
    { name: "a.bin", mimeType: "application/octet-stream", buffer },
    { name: "empty", mimeType: "text/plain", buffer: Buffer.alloc(0) },
  ]);
  await expect(page.getByText("Uploaded 2 files")).toBeVisible();
  const [saved] = await Promise.all([
    page.waitForEvent("download"),
    page.getByRole("button", { name: "Download a.bin" }).click(),
  ]);
  expect(sha256(readFileSync(await saved.path()))).toBe(sha256(buffer));
  expect(errors).toEqual([]);
});
