// Deleting a folder in a bucket with versions, checked against what the node still lists.

import { expect, test } from "@playwright/test";

import { signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

/** More than one page of a listing. */
const VERSIONS = 105;

const cluster = new Cluster();
test.afterAll(() => cluster.stop());

test("a folder loses its versions only while versions are shown", async ({ page }) => {
  const node = await cluster.serve("node");
  const body = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
  await cluster.request("PUT", "/drafts");
  await cluster.request("PUT", "/drafts", { body, query: "versioning=" });
  await cluster.put("drafts", "older", "beside the folder");
  for (let number = 0; number < VERSIONS; number++) await cluster.put("drafts", "old/letter", `draft ${number}`);
  const stored = async () => (await cluster.request("GET", "/drafts", { query: "versions=" })).match(/<Key>/g).length;
  const deleteFolder = async (address, message) => {
    await visit(page, address);
    await page.getByLabel("Select old/").check();
    await page.getByRole("button", { name: "Delete 1" }).click();
    await page.locator("dialog [name=typed]").fill("delete");
    await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
    await expect(page.getByText(message)).toBeVisible();
  };

  await signIn(page, node.console, ADMIN);
  await deleteFolder("buckets/drafts", "Deleted 1 object.");
  expect(await stored()).toBe(VERSIONS + 2);
  await deleteFolder("buckets/drafts?versions=1", `Deleted ${VERSIONS + 1} versions.`);
  expect(await stored()).toBe(1);
});
