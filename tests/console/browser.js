// What the browser tests share: signing in, and the checks that every page must pass.

import { existsSync } from "node:fs";
import { join } from "node:path";

import { expect } from "@playwright/test";
import axe from "axe-core";

/** With CONSOLE_FROM_SOURCE set, the pages come from the source tree, so that a change needs no build. */
export async function open(page, url) {
  if (process.env.CONSOLE_FROM_SOURCE) {
    await page.route("**/console/assets/**", (route) =>
      route.fulfill({ path: `console/${route.request().url().split("/assets/")[1]}` }),
    );
    await page.route("**/console/docs/**", (route) => {
      const path = join(process.env.REPOSITORY, route.request().url().split("/console/")[1]);
      return existsSync(path) ? route.fulfill({ path }) : route.continue();
    });
  }
  await page.goto(url);
}

export async function signIn(page, url, { access_key, secret_key }) {
  await open(page, url);
  await page.getByLabel("Access key").fill(access_key);
  await page.getByLabel("Secret key").fill(secret_key);
  await page.keyboard.press("Enter");
  await expect(page.getByRole("navigation", { name: "Main" })).toBeVisible();
}

/** Opens a page of the console, and waits for its content. */
export async function visit(page, address) {
  await page.evaluate(async (hash) => {
    if (location.hash === hash) return void dispatchEvent(new Event("reload"));
    location.hash = hash;
    await new Promise((resolve) => addEventListener("hashchange", resolve, { once: true }));
  }, `#/${address}`);
  await expect(page.locator(".loading")).toHaveCount(0);
}

/** Collects errors in the browser's console, exceptions, alerts, and requests to other hosts. */
export function collectErrors(page, origin) {
  const errors = [];
  page.on(
    "console",
    (message) => message.type() === "error" && errors.push(`${message.text()} ${message.location().url}`),
  );
  page.on("pageerror", (error) => errors.push(error.stack));
  page.on("dialog", (dialog) => errors.push(`dialog: ${dialog.message()}`) && dialog.dismiss());
  page.on("request", (request) => new URL(request.url()).origin !== origin && errors.push(`request: ${request.url()}`));
  return errors;
}

/** Checks the page with axe-core, and photographs it if SCREENSHOTS names a directory. */
export async function inspect(page, name) {
  await expectAccessible(page);
  if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}.png`) });
}

/** No serious or critical finding from axe-core, and nothing wider than the window. */
export async function expectAccessible(page) {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  const findings = await page.evaluate(async () => {
    const { violations } = await window.axe.run({ preload: false, resultTypes: ["violations"] });
    const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
    return serious.map(({ id, nodes }) => `${id}: ${nodes[0].html.slice(0, 200)} ${nodes[0].failureSummary}`);
  });
  expect.soft(findings, page.url()).toEqual([]);
  expect
    .soft(await page.evaluate(() => document.documentElement.scrollWidth - innerWidth), page.url())
    .toBeLessThanOrEqual(0);
}

export const button = (within, name) => within.getByRole("button", { name, exact: true });

/** Fills fields of the newest dialog and presses one of its buttons. Waits until it has closed, or shows `refusal`. */
export async function submit(page, action, fields = {}, refusal = undefined) {
  const dialog = page.getByRole("dialog").last();
  const element = await dialog.elementHandle();
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(value);
  await button(dialog, action).click();
  if (refusal) await expect(dialog.getByRole("alert")).toContainText(refusal, { timeout: 120_000 });
  else await element.waitForElementState("hidden", { timeout: 120_000 });
}
