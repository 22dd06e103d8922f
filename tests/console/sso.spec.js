// Single sign-on through a real OpenID provider, at two members: one with a client secret, and one as a public client.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import { expect, test } from "@playwright/test";

import { expectAccessible, open, visit } from "./browser.js";
import { Cluster, freeUdpAddress } from "./cluster.js";
import { OpenIdProvider } from "./provider.js";

const SECRET = "a secret: with +/% in it";
let cluster, provider;
const button = (page, name) => page.getByRole("button", { name, exact: true });
const menu = (page) => page.getByRole("navigation", { name: "Main" });

const addRole = (name, audience, ...flags) =>
  cluster.run("roles", "add", name, "--issuer", provider.issuer, "--audience", audience, ...flags);

/** `atProvider` runs while the provider's page is shown. */
async function signOn(page, name, { node = 0, address = "", atProvider } = {}) {
  await page.context().clearCookies();
  await page.goto("about:blank");
  await open(page, cluster.nodes[node].console + address);
  await button(page, "Continue with single sign-on").click();
  await page.getByLabel("Account").fill(name);
  await atProvider?.();
  await page.keyboard.press("Enter");
}

async function expectRefused(page, reason) {
  await expect(page.getByRole("alert").filter({ hasText: reason })).toBeVisible();
  await expect(menu(page)).toHaveCount(0);
  expect(new URL(page.url()).search).toBe("");
}

async function inspect(page, name) {
  for (const width of [375, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    await expectAccessible(page);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}-${width}.png`) });
  }
}

test.beforeAll(async () => {
  [cluster, provider] = [new Cluster(), new OpenIdProvider()];
  await provider.listen();
  writeFileSync(cluster.path("secret"), `${SECRET}\r\n`);
  const serve = async (name, ...flags) =>
    cluster.serve(name, "--mesh", await freeUdpAddress(), "--admin-oidc-issuer", provider.issuer, ...flags);
  const files = ["--admin-oidc-secret-file", cluster.path("secret"), "--s3-access-log", cluster.path("access.log")];
  const client = ["--admin-oidc-client-id", "console", "--admin-oidc-scopes", "email,groups"];
  const first = await serve("first", "--bootstrap", ...client, ...files);
  const { token } = await cluster.native("POST", "tokens", { role: "member" });
  const second = await serve("second", "--join", token, "--admin-oidc-client-id", "public");
  provider.serve([
    { client_id: "console", client_secret: SECRET, redirect_uris: [first.console] },
    { client_id: "public", token_endpoint_auth_method: "none", redirect_uris: [second.console] },
  ]);
  for (const bucket of ["drafts", "payroll"]) await cluster.request("PUT", `/${bucket}`);
  await addRole("design", "console", "--claim", "groups=design", "--allow", "write:s3://drafts");
  await addRole("admins", "console", "--claim", "groups=ops", "--admin");
  await addRole("payroll", "public", "--subject", "id-ada", "--allow", "read:s3://payroll");
});
test.afterAll(async () => {
  provider.stop();
  await cluster.stop();
});

test("a person sees only the buckets of their role, and the logs name them", async ({ page }) => {
  await signOn(page, "ada");
  await expect(page.getByRole("link", { name: "drafts" })).toBeVisible();
  await expect(page.getByText("payroll")).toHaveCount(0);
  await expect(page.locator(".who")).toHaveText("ada@example.orgRole design");
  await expect(menu(page).getByRole("link")).toHaveText(["Buckets", "Connect an application", "Access", "Proofs"]);
  await expect(button(page, "Switch role")).toHaveCount(0);
  await page.reload();
  await visit(page, "buckets/drafts");
  const file = { name: "plan.txt", mimeType: "text/plain", buffer: Buffer.from("plan") };
  await page.locator("input[type=file]").first().setInputFiles(file);
  await expect(page.getByRole("row").filter({ hasText: "plan.txt" })).toBeVisible();
  const entries = await cluster.run("ledger", "log", "--principal", "role/design/id-ada");
  expect(JSON.stringify(entries)).toContain("plan.txt");
  await expect.poll(() => readFileSync(cluster.path("access.log"), "utf8")).toContain('"role/design/id-ada"');
});

test("a public client works, and the browser returns to its page", async ({ page }) => {
  await signOn(page, "ada", { node: 1, address: "#/buckets/payroll" });
  await expect(page.getByRole("heading", { level: 1 })).toContainText("payroll");
  await expect(page.locator(".who")).toContainText("Role payroll");
});

test("administration needs a switch to a role that grants it", async ({ page }) => {
  await signOn(page, "grace");
  await expect(page.locator(".who")).toContainText("Role design");
  const otherTab = await page.context().newPage();
  await open(otherTab, cluster.nodes[0].console);
  await expect(otherTab.locator(".who")).toContainText("Role design");
  await button(page, "Switch role").click();
  await page.getByRole("dialog").getByLabel("Role").selectOption("admins");
  await button(page, "Switch").click();
  await expect(menu(page).getByRole("link", { name: "Autopilot" })).toBeVisible();
  await expect(otherTab.locator(".who")).toContainText("Role admins");
  await otherTab.close();
  await visit(page, "access");
  await inspect(page, "sso-administrator");

  await button(page, "Edit design").click();
  await expect(page.getByLabel("Claims")).toHaveValue("groups=design");
  await page.getByLabel("Claims").fill("groups=design\ngroups=cn=art,dc=example");
  await button(page, "Save").click();
  await expect(page.getByRole("dialog")).toHaveCount(0);
  const { claims } = (await cluster.native("GET", "roles/design")).web_identity;
  expect(claims).toEqual({ groups: ["design", "cn=art,dc=example"] });
});

test("a wrong state, nonce, audience or issuer is refused, as is a person without a role", async ({ page }) => {
  for (const [claims, reason] of [
    [{ nonce: "other" }, "wrong nonce"],
    [{ aud: "public" }, "audience"],
    [{ iss: "https://other.example" }, "does not trust the issuer"],
  ]) {
    provider.changedClaims = claims;
    await signOn(page, "ada");
    await expectRefused(page, reason);
  }
  provider.changedClaims = undefined;

  // The tab has begun one sign-in, and is sent back with the result of another.
  const atProvider = async () => {
    const origin = new URL(cluster.nodes[0].console).origin;
    const begun = await fetch(`${origin}/console/sign-on/begin`, { method: "POST", headers: { origin } });
    await page.goto((await begun.json()).url);
    await page.getByLabel("Account").fill("ada");
  };
  await signOn(page, "ada", { atProvider });
  await expectRefused(page, "wrong state");
  await page.goto(`${cluster.nodes[0].console}?code=stolen&state=any`);
  await expectRefused(page, "did not begin in this tab");

  await signOn(page, "nobody");
  await expectRefused(page, "access_denied");
  await signOn(page, "mallory");
  await expectRefused(page, "No role trusts mallory@example.org");
  await inspect(page, "sso-refused");
});

test("the session outlives the provider, and ends with the role's trust", async ({ page }) => {
  await signOn(page, "ada");
  await expect(menu(page)).toBeVisible();
  provider.stop();
  await visit(page, "buckets");
  await expect(page.getByRole("link", { name: "drafts" })).toBeVisible();
  await addRole("design", "console", "--claim", "groups=art", "--allow", "write:s3://drafts");
  await visit(page, "buckets");
  await expect(page.getByText("Your session has ended")).toBeVisible();
});
