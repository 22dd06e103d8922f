// The forms for CORS, websites and public access, checked against the stored documents and their effect.

import { expect, test } from "@playwright/test";

import { button, inspect, signIn, submit, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

let cluster, page, bucket;
let buckets = 0;
const input = (label) => page.getByRole("dialog").getByLabel(label, { exact: true });
const read = (setting) => cluster.request("GET", `/${bucket}`, { query: `${setting}=` });
const write = (setting, body) => cluster.request("PUT", `/${bucket}`, { query: `${setting}=`, body });
const anonymous = (key, options) => fetch(new URL(`/${bucket}/${key}`, cluster.nodes[0].endpoint), options);
const statuses = (...keys) => Promise.all(keys.map(async (key) => (await anonymous(key)).status));

async function edit(setting) {
  await visit(page, `buckets/${bucket}/settings`);
  await button(page, `Edit ${setting}`).click();
  await page.getByRole("dialog").waitFor();
}

test.beforeAll(async ({ browser }) => {
  cluster = new Cluster();
  const node = await cluster.serve("node");
  page = await (await browser.newContext()).newPage();
  await signIn(page, node.console, ADMIN);
});
test.beforeEach(() => cluster.request("PUT", `/${(bucket = `bucket-${++buckets}`)}`));
test.afterAll(() => cluster.stop());

test("adds, changes and removes a CORS rule", async () => {
  const origin = "https://app.example.org";
  const headers = { origin, "access-control-request-method": "PUT", "access-control-request-headers": "x-amz-date" };
  const preflight = () => anonymous("key", { method: "OPTIONS", headers });
  await visit(page, `buckets/${bucket}/settings`);
  await page.getByRole("link", { name: "Edit CORS rules" }).click();
  await button(page, "Add a rule").click();
  await submit(page, "Save", {}, "at least one origin");
  await submit(page, "Save", { Origins: `${origin}/` }, "is not an origin");
  await inspect(page, "cors-form");
  await submit(page, "Save", { Origins: ` ${origin} \n\nhttps://*.example.net`, "Request headers": "*" });
  expect((await read("cors")).match(/(?<=<AllowedOrigin>)[^<]*/g)).toEqual([origin, "https://*.example.net"]);
  expect((await preflight()).status).toBe(403);

  await button(page, "Edit Rule 1").click();
  await input("PUT").check();
  await submit(page, "Save", { "Response headers": "ETag", "Seconds to cache the permission": "0" });
  await button(page, "Edit Rule 1").click();
  await submit(page, "Save", { "Request headers": "authorization, x-amz-date," });
  expect(Object.fromEntries((await preflight()).headers)).toMatchObject({
    "access-control-allow-origin": origin,
    "access-control-expose-headers": "ETag",
    "access-control-max-age": "0",
  });
  await inspect(page, "cors-list");
  await button(page, "Remove Rule 1").click();
  await submit(page, "Remove");
  await expect(read("cors")).rejects.toThrow("NoSuchCORSConfiguration");
});

test("the CORS form keeps awkward values, and rules that it cannot show", async () => {
  const rule = (id, origin) =>
    `<CORSRule><ID>${id}</ID><AllowedMethod>PUT</AllowedMethod><AllowedMethod>GET</AllowedMethod>
    <AllowedOrigin>${origin}</AllowedOrigin><AllowedHeader>x-a&amp;b</AllowedHeader></CORSRule>`;
  await write("cors", `<CORSConfiguration>${rule("&lt;b&gt;", "odd/ é")}${rule("lines", "a\nb")}</CORSConfiguration>`);
  const before = await read("cors");
  await visit(page, `buckets/${bucket}/settings/cors`);
  await expect(page.getByText("cannot show a line break in AllowedOrigin")).toBeVisible();
  await expect(button(page, "Edit lines")).toHaveCount(0);
  await button(page, "Edit <b>").click();
  await submit(page, "Save");
  expect(await read("cors")).toBe(before);
});

test("the website form keeps routing rules until it is told to remove them", async () => {
  await edit("website");
  await submit(page, "Save", { "Error document": "errors/<404>.html" });
  expect(await read("website")).toMatch(/<Key>errors\/&lt;404&gt;.html<\/Key>.*<Suffix>index.html</);

  const rules =
    "<RoutingRules><RoutingRule><Condition><KeyPrefixEquals>v1/</KeyPrefixEquals></Condition>" +
    "<Redirect><ReplaceKeyPrefixWith>v2/</ReplaceKeyPrefixWith></Redirect></RoutingRule></RoutingRules>";
  const documents =
    "<ErrorDocument><Key>not found </Key></ErrorDocument><IndexDocument><Suffix>a</Suffix></IndexDocument>";
  await edit("website");
  await write("website", `<WebsiteConfiguration>${documents}${rules}</WebsiteConfiguration>`);
  const before = await read("website");
  await submit(page, "Save", {}, "Someone else has changed");
  await submit(page, "Cancel");
  await edit("website");
  await expect(page.getByText("cannot show 1 routing rule")).toBeVisible();
  await inspect(page, "website-form");
  await submit(page, "Save", { "Index document": "home.html" });
  expect(await read("website")).toBe(before.replace("<Suffix>a<", "<Suffix>home.html<"));

  await edit("website");
  await input("Requests to the website").selectOption("redirect");
  await input("Protocol").selectOption("https");
  await submit(page, "Save", { Host: "www.example.org" }, "Also remove 1 routing rule");
  expect(await read("website")).toContain(rules);
  await input("Also remove 1 routing rule").check();
  await submit(page, "Save");
  expect(await read("website")).toMatch(/"><RedirectAllRequestsTo><HostName>www.example.org<.*<Protocol>https</);

  await edit("website");
  await input("Requests to the website").selectOption("serve");
  await expect(input("Index document")).toHaveValue("index.html");
  await input("Requests to the website").selectOption("off");
  await submit(page, "Save");
  await expect(read("website")).rejects.toThrow("NoSuchWebsiteConfiguration");
});

test("makes a prefix public, then the bucket, then nothing", async () => {
  const keys = ["public/a", "private/b"];
  for (const key of keys) await cluster.put(bucket, key, "x");
  await edit("public access");
  await input("Anyone may read").selectOption("prefixes");
  await submit(page, "Save", {}, "at least one prefix");
  await submit(page, "Save", { Prefixes: "p*/" }, "not plain text");
  await submit(page, "Save", { Prefixes: "public/" });
  expect(await statuses(...keys, "")).toEqual([200, 403, 403]);
  await expect(page.getByText("This bucket is public")).toBeVisible();

  await edit("public access");
  await expect(input("Prefixes")).toHaveValue("public/");
  await input("Anyone may read").selectOption("all");
  await submit(page, "Save");
  expect(await statuses(...keys, "")).toEqual([200, 200, 403]);

  await edit("public access");
  await input("Anyone may read").selectOption("none");
  await submit(page, "Save");
  expect(await statuses(...keys)).toEqual([403, 403]);
  await expect(read("policy")).rejects.toThrow("NoSuchBucketPolicy");
});

test("the form for public access keeps other statements and single switches", async () => {
  const arn = `arn:aws:s3:::${bucket}`;
  const reads = { Effect: "Allow", Principal: { AWS: "*" }, Action: ["s3:GetObject"] };
  const Statement = [
    { Sid: "Two", ...reads, Resource: [`${arn}/a/*`, `${arn}/b/*`] },
    { ...reads, Resource: `${arn}/c/*`, Condition: { StringLike: { "aws:Referer": "https://example.org/*" } } },
    {
      Effect: "Deny",
      Principal: "*",
      Action: "s3:ListBucket",
      Resource: arn,
      Condition: { NumericEquals: { "s3:max-keys": JSON.rawJSON("9007199254740993") } },
    },
  ];
  const policy = JSON.stringify({ Id: "mine", Statement });
  const block = (name) => `<PublicAccessBlockConfiguration><${name}>true</${name}></PublicAccessBlockConfiguration>`;
  const switches = async () => (await read("publicAccessBlock")).match(/\w+(?=>true)/g);
  await write("policy", policy);
  await write("publicAccessBlock", block("BlockPublicPolicy"));
  await edit("public access");
  await expect(page.getByText("cannot show 2 other statements")).toBeVisible();
  await inspect(page, "public-form");
  await input("Ignore existing public ACLs").check();
  await submit(page, "Save");
  expect([await read("policy"), await switches()]).toEqual([policy, ["BlockPublicPolicy", "IgnorePublicAcls"]]);

  await edit("public access");
  await submit(page, "Save", { Prefixes: "b/" }, "would still be public");
  await submit(page, "Save", { Prefixes: "b/\nd/" }, "A public policy is blocked");
  await input("Refuse a new public policy").uncheck();
  await submit(page, "Save");
  const added = { Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: [`${arn}/d/*`] };
  const expected = [{ ...Statement[0], Resource: [`${arn}/b/*`] }, Statement[1], Statement[2], added];
  expect(await read("policy")).toBe(JSON.stringify({ Id: "mine", Statement: expected }, null, 2));
  expect(await switches()).toEqual(["IgnorePublicAcls"]);

  await edit("public access");
  await write("policy", policy);
  await submit(page, "Save", { Prefixes: "e/" }, "Someone else has changed");
  expect(await read("policy")).toBe(policy);
});

test("the form does not hide what else makes a bucket public, or revive it unasked", async () => {
  await cluster.put(bucket, "private/b", "x");
  await cluster.request("PUT", `/${bucket}`, { query: "acl=", headers: { "x-amz-acl": "public-read" } });
  const Statement = { Effect: "Allow", Principal: "*", Action: "s3:Get*", Resource: `arn:aws:s3:::${bucket}/*` };
  await write("policy", JSON.stringify({ Statement }));
  await edit("public access");
  await expect(page.getByText("does not change 1 other statement of the policy, or the bucket’s ACL")).toBeVisible();
  await expect(input("Anyone may read").locator(":checked")).toHaveText("Nothing more");
  for (const box of await page.getByRole("dialog").getByRole("checkbox").all()) await box.check();
  await submit(page, "Save");
  expect(await statuses("private/b", "")).toEqual([403, 403]);

  await edit("public access");
  await input("Anyone may read").selectOption("prefixes");
  for (const label of ["Refuse a new public policy", "Ignore an existing public policy"]) await input(label).uncheck();
  await submit(page, "Save", { Prefixes: "public/" }, "Other public statements would take effect");
  await inspect(page, "public-form-others");
  expect(await statuses("private/b")).toEqual([403]);
  await input("Let those other statements take effect too").check();
  await submit(page, "Save");
  expect(await statuses("private/b", "")).toEqual([200, 403]);
});
