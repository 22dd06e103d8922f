// The runbooks that the node serves, compared with their files.

import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

import { expect, test } from "@playwright/test";

import { collectErrors, inspect, open, signIn, visit } from "./browser.js";
import { ADMIN, Cluster } from "./cluster.js";

const DOCS = join(process.env.REPOSITORY, "docs");
const FENCED = /^```\w*\n([^]*?)\n```$/gm;

const cluster = new Cluster();
test.beforeAll(() => cluster.serve("node"));
test.afterAll(() => cluster.stop());

test("every runbook is complete without a sign-in, and every link to one leads to a heading", async ({ page }) => {
  const errors = collectErrors(page, new URL(cluster.nodes[0].console).origin);
  await open(page, cluster.nodes[0].console);
  await page.getByRole("link", { name: "runbooks" }).click();
  const [headings, links] = [[], []];
  for (const name of ["", ...readdirSync(join(DOCS, "runbooks")).map((file) => file.replace(/\.md$/, ""))]) {
    const source = readFileSync(join(DOCS, name ? `runbooks/${name}.md` : "troubleshooting.md"), "utf8");
    const address = name ? `runbooks/${name}` : "runbooks";
    await visit(page, address);
    const article = page.getByRole("article");
    await expect(article.locator("h1")).toHaveText(/^# (.*)/.exec(source)[1]);
    expect(await article.locator("pre").allTextContents()).toEqual([...source.matchAll(FENCED)].map((it) => it[1]));
    const prose = await article.evaluate((element) => {
      const copy = element.cloneNode(true);
      copy.querySelectorAll("pre, .muted").forEach((part) => part.remove());
      return copy.textContent;
    });
    const written = source.replace(FENCED, "").replace(/\]\([^)]*\)|^\d+\. /gm, "");
    expect(prose.replace(/\W/g, ""), name).toBe(written.replace(/\W/g, ""));
    expect(prose, name).not.toMatch(/`|\*\*|\]\(/);
    const anchors = await article.locator("[data-anchor]").evaluateAll((all) => all.map((it) => it.dataset.anchor));
    headings.push(`#/${address}`, ...anchors.map((anchor) => `#/${address}?at=${anchor}`));
    links.push(...(await article.locator("a[href^='#']").evaluateAll((all) => all.map(({ hash }) => hash))));
  }
  const scripts = ["cluster.js", "copies.js", "pages/backups.js", "pages/jobs.js"].map((file) =>
    readFileSync(`console/${file}`),
  );
  const named = [...scripts.join().matchAll(/"(runbooks\/[\w-]+)"|(?:"|troubleshooting\.md)#([\w-]+)"/g)];
  links.push(...named.map(([, runbook, anchor]) => (runbook ? `#/${runbook}` : `#/runbooks?at=${anchor}`)));
  expect(named.length).toBeGreaterThan(20);
  expect(links.filter((link) => !headings.includes(link))).toEqual([]);
  await inspect(page, "runbook-signed-out");
  await page.getByRole("link", { name: "Sign in" }).click();
  await expect(page.getByLabel("Access key")).toBeFocused();
  expect(errors).toEqual([]);
});

test("a link scrolls to its heading", async ({ page }) => {
  await signIn(page, cluster.nodes[0].console, ADMIN);
  await page.getByRole("link", { name: "Runbooks" }).click();
  await page.getByRole("link", { name: "A site is lost" }).first().click();
  const heading = page.getByRole("heading", { name: "A site is lost", exact: true });
  await expect(heading).toBeInViewport();
  await expect(heading).toBeFocused();
  await inspect(page, "runbook");
  await visit(page, "runbooks/none");
  await expect(page.getByText("Not found", { exact: true })).toBeVisible();
});
