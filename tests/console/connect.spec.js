// "Connect an application": its snippets are run as they are copied, by the real clients.

import { execFile } from "node:child_process";
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { promisify } from "node:util";

import { expect, test } from "@playwright/test";

import { button, collectErrors, inspect, signIn, submit, visit } from "./browser.js";
import { ADMIN, Cluster, freeTcpAddress, freeUdpAddress } from "./cluster.js";

/** If a shell expands any part of it, the listing is empty or the file `expanded` appears. */
const PREFIX = "it's \"a\" $(touch expanded) `touch expanded` $HOME; !! \\' * é/";
const CLIENTS = { "AWS CLI": "bash", rclone: "dash", boto3: "python3" };

let cluster;
test.use({ ignoreHTTPSErrors: true, permissions: ["clipboard-read", "clipboard-write"] });
test.beforeEach(() => {
  cluster = new Cluster();
  mkdirSync(cluster.path("home"));
});
test.afterEach(() => cluster.stop());

async function copy(page, client) {
  await button(page, `Copy the snippet for ${client}`).click();
  const shown = page.locator(".snippet").filter({ has: button(page, `Copy the snippet for ${client}`) });
  const text = await shown.locator("pre").textContent();
  await expect.poll(() => page.evaluate(() => navigator.clipboard.readText())).toBe(text);
  return text.replace("YOUR_ACCESS_KEY", ADMIN.access_key).replace("YOUR_SECRET_KEY", ADMIN.secret_key);
}

async function run(program, script) {
  const cwd = cluster.path("home");
  const env = { PATH: process.env.PATH, HOME: cwd, LANG: "C.UTF-8", AWS_EC2_METADATA_DISABLED: "true" };
  return (await promisify(execFile)(program, ["-c", script], { cwd, env })).stdout;
}

test("the snippets list a folder whose name is full of shell syntax", async ({ page }) => {
  const node = await cluster.serve("node", "--bucket", "photos");
  await cluster.put("photos", `${PREFIX}cat.jpg`, "cat");
  const errors = collectErrors(page, new URL(node.console).origin);
  await signIn(page, node.console, ADMIN);
  await visit(page, `buckets/photos?${new URLSearchParams({ prefix: PREFIX })}`);
  await page.getByRole("main").getByRole("link", { name: "Connect" }).click();
  await expect(page.getByLabel("Endpoint")).toHaveValue(node.endpoint);
  await expect(page.getByLabel("Prefix")).toHaveValue(PREFIX);
  await expect(button(page, "Download the CA")).toHaveCount(0);
  await inspect(page, "connect");
  for (const [client, program] of Object.entries(CLIENTS)) {
    expect(await run(program, await copy(page, client)), client).toContain("cat.jpg");
  }

  for (const label of ["Access key", "Bucket"]) await page.getByLabel(label).fill(PREFIX);
  const echo = 'aws() { printf "%s\\n" "$AWS_ACCESS_KEY_ID" "$@"; }; rclone() { printf "%s\\n" "$@" >>words; }';
  for (const shell of ["bash", "dash"]) {
    const words = (await run(shell, `${echo}\n${await copy(page, "AWS CLI")}`)).split("\n");
    expect(words).toEqual(expect.arrayContaining([PREFIX, `s3://${PREFIX}/${PREFIX}`]));
    const more = (await run(shell, `${echo}\n${await copy(page, "rclone")}\ncat words; rm words`)).split("\n");
    expect(more).toEqual(expect.arrayContaining([`access_key_id=${PREFIX}`, `entangle:${PREFIX}/${PREFIX}`]));
  }
  expect(await copy(page, "boto3")).not.toMatch(/[$`!]/);
  expect(existsSync(cluster.path("home/expanded"))).toBe(false);

  await page.getByLabel("Endpoint").fill(`${node.endpoint}/photos`);
  await expect(page.getByRole("alert")).toContainText("Write the endpoint as");
  await visit(page, "connect?bucket=photos&prefix=a%03b");
  await expect(page.getByRole("alert")).toContainText("control character");
  await expect(page.locator(".snippet")).toHaveCount(0);
  expect(errors).toEqual([]);
});

test("the snippets of a new, limited key work as they are", async ({ page }) => {
  const node = await cluster.serve("node", "--bucket", "photos");
  await cluster.put("photos", "trip/cat.jpg", "cat");
  await signIn(page, `${node.console}#/access`, ADMIN);
  await button(page, "Create key").click();
  await page.getByRole("dialog").getByRole("combobox").last().selectOption("write");
  await submit(page, "Create", { "Access key ID": "app", "Bucket and prefix": "photos/trip/" });
  await page.getByText("Connect an application with this key").click();
  for (const [client, program] of Object.entries(CLIENTS)) {
    const text = await copy(page, client);
    expect(text).not.toContain(ADMIN.secret_key);
    expect(await run(program, text), client).toContain("cat.jpg");
  }
  await inspect(page, "connect-key");
  await run("dash", "printf dog >dog.jpg && rclone copy dog.jpg entangle:photos/trip");
  expect(await cluster.request("GET", "/photos/trip/dog.jpg")).toBe("dog");
});

test("with a cluster file, the clients use its endpoint and trust the downloaded CA", async ({ page }) => {
  const [s3, admin] = [await freeTcpAddress(), await freeTcpAddress()];
  const endpoint = `https://${s3.replace("127.0.0.1", "localhost")}`;
  const file = `endpoint = "${endpoint}"
    tls = "private-ca"
    data = "data"
    buckets = ["photos"]
    s3.listen = "${s3}"
    admin.listen = "${admin}"
    members.node-1 = { region = "london", address = "${await freeUdpAddress()}" }`;
  writeFileSync(cluster.path("cluster.toml"), file);
  await cluster.spawn("up", "--new", "--foreground", "--config", cluster.path("cluster.toml"));
  await signIn(page, `https://${admin}/console#/connect`, ADMIN);
  await expect(page.getByLabel("Endpoint", { exact: true })).toHaveValue(endpoint);
  const [saved] = await Promise.all([page.waitForEvent("download"), button(page, "Download the CA").click()]);
  await saved.saveAs(cluster.path(`home/${saved.suggestedFilename()}`));
  const key = "openssl x509 -in entangle-ca.pem -pubkey -noout | openssl pkey -pubin -outform DER | sha256sum";
  await expect(page.getByText(`sha256:${(await run("bash", key)).slice(0, 64)}`)).toBeVisible();
  await inspect(page, "connect-ca");
  for (const [client, program] of Object.entries(CLIENTS)) {
    expect(await run(program, await copy(page, client)), client).toContain("photos");
  }
  const both = `${await copy(page, "AWS CLI")} >/dev/null\n${await copy(page, "rclone")}`;
  expect(await run("bash", both)).toContain("photos");
  expect(JSON.parse(await run("dash", "rclone config dump")).entangle["override.ca_cert"]).toMatch(/^\/.*-ca\.pem$/);

  await page.getByLabel("certificate is from this CA").uncheck();
  await expect(run("python3", await copy(page, "boto3"))).rejects.toThrow("CERTIFICATE_VERIFY_FAILED");
});
