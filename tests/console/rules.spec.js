// The forms for lifecycle and notification rules, checked against the documents that the node stores.

import { createHash } from "node:crypto";

import { expect, test } from "@playwright/test";

import { collectErrors, inspect, signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const MARKUP = `<img src=x onerror=alert(1)> &amp; "é" ]]> `;
const ROOTS = { lifecycle: "LifecycleConfiguration", notification: "NotificationConfiguration" };

const cluster = new Cluster();
let node, page, bucket;
let buckets = 0;

test.beforeAll(async () => {
  node = await cluster.serve("node");
  for (const name of ["hook", "audit"]) await addTarget(name);
  await addTarget("private", ["elsewhere"]);
});
test.afterAll(() => cluster.stop());
test.beforeEach(async ({ page: opened }) => {
  [page, bucket] = [opened, `rules-${++buckets}`];
  await cluster.request("PUT", `/${bucket}`);
});

const dialog = () => page.getByRole("dialog");
const button = (name, within = page) => within.getByRole("button", { name, exact: true });
const input = (label) => dialog().getByLabel(label, { exact: true });
const row = (hasText) => page.getByRole("row").filter({ hasText });

/** No test writes an object, so nothing is sent to the target. */
const addTarget = (name, buckets = []) =>
  cluster.native("POST", "targets", { add: { name, buckets, settings: { url: `http://${node.admin}/` } } });

async function addKey(rights) {
  const key = { access_key: `key-of-${bucket}`, secret_key: "rules-test-secret-0123456789" };
  await cluster.native("POST", "keys", { ...key, rights });
  return key;
}

const expiry = (id, days = 30, filter = `<Filter><Prefix>${id}/</Prefix></Filter>`) =>
  `<Rule><ID>${id}</ID><Status>Enabled</Status>${filter}<Expiration><Days>${days}</Days></Expiration></Rule>`;
const queue = (id, target) =>
  `<QueueConfiguration><Id>${id}</Id><Queue>arn:aws:sqs:::${target}</Queue><Event>s3:ObjectCreated:*</Event></QueueConfiguration>`;

function store(setting, rules, headers = {}) {
  const body = `<${ROOTS[setting]}>${rules.join("")}</${ROOTS[setting]}>`;
  const md5 = createHash("md5").update(body).digest("base64");
  return cluster.request("PUT", `/${bucket}`, {
    query: `${setting}=`,
    body,
    headers: { ...headers, "content-md5": md5 },
  });
}

const stored = (setting) => cluster.request("GET", `/${bucket}`, { query: `${setting}=` });
const storedRules = async (setting) => (await stored(setting)).match(/<(Rule|\w+Configuration)>.*?<\/\1>/gs) ?? [];

async function openRules(setting, key = ADMIN) {
  await signIn(page, node.console, key);
  await visit(page, `buckets/${bucket}/settings/${setting}`);
}

/** Intercepts the console's requests for a document. */
const intercept = (setting, handler) => page.route((url) => url.search === `?/${bucket}?${setting}=`, handler);

async function fill(fields) {
  for (const [label, text] of Object.entries(fields)) await input(label).fill(text);
}

async function submit(action = "Save") {
  await button(action, dialog()).click();
  await expect(dialog()).toHaveCount(0);
}

async function expectRefusal(message, action = "Save") {
  await button(action, dialog()).click();
  await expect(dialog().getByRole("alert")).toContainText(message);
  await expect(dialog().getByRole("alert")).toBeInViewport();
}

async function addExpiry(id) {
  await button("Add a rule").click();
  await fill({ Name: id, Prefix: `${id}/` });
  await input("Current versions").selectOption("days");
  await fill({ "Days after creation": "5" });
}

test("adds, edits, disables and removes lifecycle rules with every filter and action", async () => {
  const errors = collectErrors(page, new URL(node.console).origin);
  await signIn(page, node.console, ADMIN);
  await visit(page, `buckets/${bucket}/settings`);
  await page.getByRole("link", { name: "Edit Lifecycle rules" }).click();
  await expect(page.getByText("No rules")).toBeVisible();

  await addExpiry("logs");
  await fill({ Prefix: "" });
  await expect(dialog()).toContainText("expires every object in the bucket");
  await fill({ Prefix: MARKUP, "Larger than": "1.5", "Smaller than": "2" });
  await expect(dialog()).not.toContainText("expires every object in the bucket");
  await input("Unit of “Smaller than”").selectOption("GiB");
  for (const [key, value] of Object.entries({ class: "temp", mistake: "x", empty: "" })) {
    await button("Add a tag").click();
    await input("Tag key").last().fill(key);
    await input("Tag value").last().fill(value);
  }
  await button("Remove tag").nth(1).click();
  await input("Permanently delete noncurrent versions").check();
  await fill({ "Days after being replaced": "7", "Newest versions to keep": "3" });
  await inspect(page, "lifecycle-form");
  await submit();

  await button("Add a rule").click();
  await fill({ Name: "tidy" });
  await input("Current versions").selectOption("markers");
  await input("Abort incomplete multipart uploads").check();
  await fill({ "Days after the upload began": "2" });
  await submit();

  await button("Add a rule").click();
  await fill({ Name: MARKUP, Prefix: "old/" });
  await input("Current versions").selectOption("date");
  await fill({ "Date (UTC)": "2020-01-01" });
  await expect(dialog()).toContainText("The date has passed");
  await fill({ "Date (UTC)": "2099-01-31" });
  await input("Enabled").uncheck();
  await submit();

  const rules = await storedRules("lifecycle");
  for (const [index, part] of [
    [0, "<Expiration><Days>5</Days></Expiration>"],
    [0, "<ObjectSizeGreaterThan>1536</ObjectSizeGreaterThan><ObjectSizeLessThan>2147483648</ObjectSizeLessThan>"],
    [0, "<Prefix>&lt;img src=x onerror=alert(1)&gt; &amp;amp; &quot;é&quot; ]]&gt; </Prefix>"],
    [0, "<Tag><Key>class</Key><Value>temp</Value></Tag><Tag><Key>empty</Key><Value></Value></Tag></And>"],
    [0, "<NewerNoncurrentVersions>3</NewerNoncurrentVersions><NoncurrentDays>7</NoncurrentDays>"],
    [1, "<ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>"],
    [1, "<DaysAfterInitiation>2</DaysAfterInitiation>"],
    [2, "<Date>2099-01-31T00:00:00"],
    [2, "<Status>Disabled</Status>"],
  ]) {
    expect(rules[index]).toContain(part);
  }
  await expect(row("logs")).toContainText(`Prefix ${MARKUP}`);
  await inspect(page, "lifecycle-list");
  // Each form shows all of its rule, so saving it changes nothing.
  for (const edit of await page.getByRole("button", { name: /^Edit / }).all()) {
    await edit.click();
    await submit();
  }
  expect(await storedRules("lifecycle")).toEqual(rules);

  await button("Disable logs").click();
  await expect(row("logs")).toContainText("Disabled");
  expect(await storedRules("lifecycle")).toEqual(rules.with(0, rules[0].replace("Enabled", "Disabled")));
  await button("Enable logs").click();
  await expect(dialog()).toContainText("Expire objects after 5 days");
  await inspect(page, "lifecycle-enable");
  await submit("Enable");
  expect(await storedRules("lifecycle")).toEqual(rules);

  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize({ width: 375, height: 800 });
  await inspect(page, "lifecycle-list-phone");
  await button("Edit logs").click();
  await inspect(page, "lifecycle-form-phone");
  await input("Current versions").selectOption("keep");
  await submit();
  expect((await storedRules("lifecycle"))[0]).not.toContain("<Expiration>");

  await button("Remove tidy").click();
  await submit("Remove");
  await page.getByRole("link", { name: "All settings" }).click();
  await expect(page.locator(".setting", { hasText: "Lifecycle rules" })).toContainText("2 rules");
  await page.getByRole("link", { name: "Edit Lifecycle rules" }).click();
  await page.getByLabel("Select logs").check();
  await page.getByRole("checkbox").last().check();
  await button("Remove selected").click();
  await submit("Remove");
  await expect(stored("lifecycle")).rejects.toThrow("NoSuchLifecycleConfiguration");
  expect(errors).toEqual([]);
});

test("works with the keyboard alone, and keeps the focus in the list", async () => {
  const press = async (...keys) => {
    for (const key of keys) await page.keyboard.press(key);
  };
  await openRules("lifecycle");
  await button("Add a rule").focus();
  await press("Enter", "a", ...Array(8).fill("Tab"), "ArrowDown", "Tab", "9", "Enter");
  await expect(row("Expire objects after 9 days")).toBeVisible();
  await expect(button("Add a rule")).toBeFocused();
  await press("Tab", "Tab", "Tab", "Enter");
  await expect(button("Enable a")).toBeFocused();
  await press("Shift+Tab", "Enter", "Escape");
  await expect(button("Edit a")).toBeFocused();
  await press("Tab", "Tab", "Enter", "Tab", "Enter");
  await expect(page.getByText("No rules")).toBeVisible();
  await expect(button("Add a rule")).toBeFocused();
});

test("shows invalid input and the node's errors in the dialog", async () => {
  await store("lifecycle", [expiry("taken")]);
  const before = await stored("lifecycle");
  await openRules("lifecycle");
  await button("Add a rule").click();
  await fill({ Name: "taken" });
  await expectRefusal("Choose at least one action");
  await input("Abort incomplete multipart uploads").check();
  await fill({ "Days after the upload began": "1", "Larger than": "2", "Smaller than": "1" });
  await expectRefusal("must be above");
  await fill({ "Smaller than": "" });
  await expectRefusal("Incomplete uploads cannot be selected by tags or size");
  await fill({ "Larger than": "", Prefix: "a\u0001" });
  await expectRefusal("control characters");
  await fill({ Prefix: "" });
  await expectRefusal("Rule ID must be unique");
  expect(await stored("lifecycle")).toBe(before);
});

test("keeps stored rules that the form cannot show", async () => {
  const header = "x-amz-transition-default-minimum-object-size";
  await store(
    "lifecycle",
    [
      expiry("breaks", 1, "<Filter><Prefix>a&#13;&#10;b</Prefix></Filter>"),
      expiry("huge", 1, "<Filter><ObjectSizeLessThan>9223372036854775807</ObjectSizeLessThan></Filter>"),
      expiry("legacy", 1, "<Prefix> x </Prefix>"),
      expiry("everything", 1, "<Filter></Filter>"),
    ],
    { [header]: "varies_by_storage_class" },
  );
  const before = await storedRules("lifecycle");
  await openRules("lifecycle");
  await expect(row("breaks")).toContainText("cannot show a line break in Filter/Prefix");
  await expect(row("huge")).toContainText("cannot show a size");
  await expect(page.getByRole("button", { name: /^Edit (breaks|huge)/ })).toHaveCount(0);
  await addExpiry("new");
  const put = page.waitForResponse((response) => response.request().method() === "PUT");
  await submit();
  expect((await put).headers()[header]).toBe("varies_by_storage_class");
  await button("Disable breaks").click();
  await button("Enable breaks").click();
  await submit("Enable");
  expect((await storedRules("lifecycle")).slice(0, 4)).toEqual(before);
  await button("Edit legacy").click();
  await submit();
  expect((await storedRules("lifecycle"))[2]).toContain("<Filter><Prefix> x </Prefix></Filter>");
});

// The node refuses these elements today, so the test plays a later version.
test("keeps elements that the form does not know", async () => {
  const transition = "<Transition><Days>9</Days><StorageClass>COLD</StorageClass></Transition>";
  const narrow = expiry("narrow", 1, "<Filter><Owner>me</Owner></Filter>");
  const extra = '<Future mode="x">a &amp; b</Future>';
  const cold = expiry("cold").replace("</Rule>", `${transition}</Rule>`);
  let body = `<LifecycleConfiguration>${cold}${narrow}${extra}</LifecycleConfiguration>`;
  await intercept("lifecycle", (route) => {
    if (route.request().method() === "GET") return route.fulfill({ body });
    body = route.request().postData();
    return route.fulfill({ body: "" });
  });
  await openRules("lifecycle");
  await expect(page.getByText("cannot show Future")).toBeVisible();
  await expect(row("narrow")).toContainText("cannot show Filter/Owner");
  await expect(row("narrow")).not.toContainText("All objects");
  await expect(button("Edit narrow")).toHaveCount(0);
  await inspect(page, "lifecycle-unknown");
  await button("Edit cold").click();
  await expect(dialog()).toContainText("cannot show Transition");
  await fill({ "Days after creation": "60" });
  await submit();
  expect(body).toBe(`<LifecycleConfiguration>${cold.replace("30", "60")}${narrow}${extra}</LifecycleConfiguration>`);
});

test("does not overwrite a change by someone else", async () => {
  await store("lifecycle", [expiry("mine")]);
  await openRules("lifecycle");
  await button("Edit mine").click();
  await fill({ "Days after creation": "40" });
  await store("lifecycle", [expiry("theirs"), expiry("mine")]);
  await submit();
  await expect(row("theirs")).toContainText("30 days");
  await expect(row("mine")).toContainText("40 days");

  await button("Edit mine").click();
  await store("lifecycle", [expiry("theirs"), expiry("mine", 99)]);
  const theirs = await stored("lifecycle");
  await expectRefusal("Someone else has changed or removed this rule");
  await expectRefusal("Someone else has changed or removed this rule");
  await submit("Cancel");
  await expect(row("mine")).toContainText("99 days");
  expect(await stored("lifecycle")).toBe(theirs);

  await button("Remove theirs").click();
  await store("lifecycle", [expiry("theirs", 7)]);
  await expectRefusal("Someone else", "Remove");
  expect(await stored("lifecycle")).toContain("<Days>7</Days>");
});

for (const [setting, rule] of [
  ["lifecycle", expiry("first")],
  ["notification", queue("first", "hook")],
]) {
  test(`a failed read of ${setting} rules is not an empty list, and prevents a save`, async () => {
    await store(setting, [rule]);
    const before = await stored(setting);
    let fault;
    await intercept(setting, (route) =>
      fault && route.request().method() === "GET" ? route.fulfill(fault) : route.continue(),
    );
    await signIn(page, node.console, ADMIN);
    for (fault of [
      { status: 503 },
      { status: 404, body: "<Error><Code>NoSuchBucket</Code></Error>" },
      { body: "" },
      { body: before.slice(0, -40) },
    ]) {
      await visit(page, `buckets/${bucket}/settings`);
      await expect(page.getByText("Could not be read")).toBeVisible();
      await visit(page, `buckets/${bucket}/settings/${setting}`);
      await expect(button("Try again")).toBeVisible();
      await expect(button("Add a rule")).toHaveCount(0);
    }
    fault = undefined;
    await button("Try again").click();
    await button("Edit first").click();
    await fill({ Prefix: "other/" });
    fault = { status: 503 };
    await expectRefusal("503");
    expect(await stored(setting)).toBe(before);
    fault = undefined;
    await submit();
    await expect(row("first")).toContainText("other/");
  });

  test(`a key that may write but not read ${setting} rules gets no form`, async () => {
    await store(setting, [rule]);
    const Action = ["s3:PutLifecycleConfiguration", "s3:PutBucketNotification", "s3:ListBucket"];
    const Statement = [{ Effect: "Allow", Action, Resource: `arn:aws:s3:::${bucket}` }];
    await openRules(setting, await addKey({ policy: JSON.stringify({ Version: "2012-10-17", Statement }) }));
    await expect(page.getByText("Your key may not see this")).toBeVisible();
    await expect(button("Add a rule")).toHaveCount(0);
  });
}

test("adds, edits and removes notification rules, and keeps the spelling of other clients", async () => {
  const errors = collectErrors(page, new URL(node.console).origin);
  await store("notification", [
    "<TopicConfiguration><Id>from-mc</Id><Topic>arn:minio:sqs::audit:webhook</Topic><Event>s3:ObjectCreated:PutTagging</Event></TopicConfiguration>",
    "<CloudFunctionConfiguration><Id>lambda</Id><CloudFunction>arn:aws:lambda:eu:1:function:hook</CloudFunction><Event>s3:ObjectAcl:*</Event></CloudFunctionConfiguration>",
  ]);
  const before = await storedRules("notification");
  await openRules("notification");
  await button("Add a rule").click();
  await expect(input("Target").getByRole("option")).toHaveText(["Choose a target", /^audit/, /^hook/]);
  await input("Target").selectOption("hook");
  await expectRefusal("Choose at least one event");
  await fill({ Name: "images", Prefix: MARKUP, Suffix: ".jpg" });
  for (const box of await dialog().getByRole("checkbox").all()) await box.check();
  await submit();
  const storedImages = async () => (await storedRules("notification")).find((rule) => rule.includes("images"));
  expect((await storedImages()).match(/<Event>/g)).toHaveLength(16);

  await button("Edit images").click();
  await expect(input("Prefix")).toHaveValue(MARKUP);
  for (const box of await dialog().getByRole("checkbox").all()) await box.uncheck();
  await input("Upload").check();
  await input("Any deletion by a client").check();
  await input("Target").selectOption("audit");
  await inspect(page, "notification-form");
  await submit();
  const images = await storedImages();
  expect(images).toContain("<Event>s3:ObjectCreated:Put</Event><Event>s3:ObjectRemoved:*</Event><Filter>");
  expect(images).toContain("<Name>suffix</Name><Value>.jpg</Value>");
  expect(images).toContain("<Queue>arn:aws:sqs:::audit</Queue>");
  await inspect(page, "notification-list");

  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize({ width: 375, height: 800 });
  await button("Edit from-mc").click();
  await expect(input("s3:ObjectCreated:PutTagging")).toBeChecked();
  await inspect(page, "notification-form-phone");
  await submit();
  await button("Edit lambda").click();
  await submit();
  await button("Remove images").click();
  await submit("Remove");
  expect(await storedRules("notification")).toEqual(before);
  expect(errors).toEqual([]);
});

test("lets a key that may not list targets type the name", async () => {
  await openRules("notification", await addKey({ allow: [`owner:s3://${bucket}`] }));
  await button("Add a rule").click();
  await expect(dialog()).toContainText("Your key may not list the targets");
  await fill({ Target: "private" });
  await input("Any new object").check();
  await expectRefusal("this bucket has no notification target private");
  await inspect(page, "notification-typed-target");
  await fill({ Target: "hook" });
  await submit();
  expect(await stored("notification")).toContain("<Queue>arn:aws:sqs:::hook</Queue>");
});

test("does not take a failed list of targets for an empty one", async () => {
  await store("notification", [queue("first", "hook")]);
  await page.route(/v1\/targets$/, (route) => route.fulfill({ status: 503 }));
  await openRules("notification");
  await expect(row("first")).not.toContainText("Unavailable");
  await button("Edit first").click();
  await expect(dialog()).toContainText("The targets could not be listed");
  await expect(input("Target")).toHaveValue("hook");
});

test("removes several rules whose target is gone", async () => {
  await addTarget("gone");
  await store("notification", [queue("one", "gone"), queue("two", "gone"), queue("good", "hook")]);
  await cluster.native("POST", "targets", { remove: { name: "gone", force: true } });
  await openRules("notification");
  await expect(page.getByText("Unavailable", { exact: true })).toHaveCount(2);
  await page.getByLabel("Select one").check();
  await page.getByLabel("Select two").check();
  await inspect(page, "notification-missing-target");
  await button("Remove selected").click();
  await submit("Remove");
  expect(await storedRules("notification")).toEqual([expect.stringContaining("<Id>good</Id>")]);
});
