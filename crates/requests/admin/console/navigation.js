// The pages of the console, grouped by task, and the menu that leads to them.

import { h } from "./dom.js";
import { icon } from "./icons.js";
import { accessPage } from "./pages/access.js";
import { auditPage } from "./pages/audit.js";
import { autopilotPage } from "./pages/autopilot.js";
import { backupsPage } from "./pages/backups.js";
import { bucketsPage } from "./pages/buckets.js";
import { connectPage } from "./pages/connect.js";
import { graphsPage } from "./pages/graphs.js";
import { groupsPage } from "./pages/groups.js";
import { jobsPage } from "./pages/jobs.js";
import { membersPage } from "./pages/members.js";
import { overviewPage } from "./pages/overview.js";
import { proofsPage } from "./pages/proofs.js";
import { runbooksPage } from "./pages/runbooks.js";
import { storagePage } from "./pages/storage.js";
import { targetsPage } from "./pages/targets.js";
import { href } from "./router.js";

/**
 * `needs` only hides pages that would be refused. The node authorizes every request.
 * @typedef {{ path: string, title: string, needs?: "monitor" | "admin", draw: (view: View) => Child }} Page
 */

/** @type {{ title: string, symbol: import("./icons.js").IconName, pages: Page[] }[]} */
const SECTIONS = [
  {
    title: "Overview",
    symbol: "overview",
    pages: [
      { path: "overview", title: "Overview", needs: "monitor", draw: overviewPage },
      { path: "graphs", title: "Graphs", needs: "monitor", draw: graphsPage },
    ],
  },
  {
    title: "Buckets",
    symbol: "bucket",
    pages: [
      { path: "buckets", title: "Buckets", draw: bucketsPage },
      { path: "connect", title: "Connect an application", draw: connectPage },
      { path: "events", title: "Events", needs: "monitor", draw: targetsPage },
    ],
  },
  { title: "Access", symbol: "key", pages: [{ path: "access", title: "Access", draw: accessPage }] },
  {
    title: "Cluster",
    symbol: "members",
    pages: [
      { path: "members", title: "Members", needs: "monitor", draw: membersPage },
      { path: "storage", title: "Storage", needs: "monitor", draw: storagePage },
      { path: "jobs", title: "Jobs", needs: "monitor", draw: jobsPage },
      { path: "groups", title: "Groups", needs: "monitor", draw: groupsPage },
      { path: "autopilot", title: "Autopilot", needs: "admin", draw: autopilotPage },
      { path: "runbooks", title: "Runbooks", needs: "monitor", draw: runbooksPage },
    ],
  },
  {
    title: "Backups",
    symbol: "vault",
    pages: [{ path: "backups", title: "Backups", needs: "monitor", draw: backupsPage }],
  },
  {
    title: "Audit",
    symbol: "proof",
    pages: [
      { path: "audit", title: "Audit", needs: "admin", draw: auditPage },
      { path: "proofs", title: "Proofs", draw: proofsPage },
    ],
  },
];

export const PAGES = SECTIONS.flatMap(({ pages }) => pages);

/**
 * @param {Session} session
 * @param {Page} page
 */
export const isListed = (session, { needs }) => !needs || session[needs];

/**
 * A link for each section, which leads to its first page, and links to its other pages.
 * @param {Session} session
 * @param {Page | undefined} shown
 */
export function menu(session, shown) {
  return SECTIONS.map((section) => {
    const pages = section.pages.filter((page) => isListed(session, page));
    const [first] = pages;
    if (!first) return undefined;
    const title = pages.length === 1 ? first.title : section.title;
    const link = (/** @type {Page} */ page) =>
      h("a", { href: href(page.path), "aria-current": page === shown && "page" }, page.title);
    const others = pages.filter((page) => page.title !== title);
    const isCurrent = first === shown && first.title === title;
    return h(
      "div",
      pages.some((page) => page === shown) ? "menu-section open" : "menu-section",
      h("a", { href: href(first.path), "aria-current": isCurrent && "page" }, icon(section.symbol), title),
      others.length > 0 && h("div", "menu-pages", others.map(link)),
    );
  });
}
