// The entry point: signs in, draws the frame around the pages, and shows the page that the address names.

import { chosen, readSession, signOut, switchRole, TOKEN } from "./api.js";
import { chooseGroup, status, verdictOf, watchStatus } from "./cluster.js";
import { ask, labelled, select } from "./dialogs.js";
import { fill, h, patch } from "./dom.js";
import { isListed, menu, PAGES } from "./navigation.js";
import { runbooksPage } from "./pages/runbooks.js";
import { brand, signInPage } from "./pages/sign-in.js";
import { current, href } from "./router.js";
import { returnFromProvider } from "./sign-on.js";
import { badge, button, empty, explain, failure, heading, name, notice } from "./ui.js";
import { clearUploads, uploadPanel } from "./uploads.js";

const THEME = "entangle-theme";

const app = document.getElementById("app") ?? document.body;
const root = document.documentElement;

root.dataset.theme = localStorage.getItem(THEME) ?? "";
void returnFromProvider().then(
  () => start(),
  (error) => start(h("div", { role: "alert" }, notice("bad", "", explain(error)))),
);

/** @param {Child} [message] Why the user has to sign in again. */
async function start(message) {
  try {
    const session = await readSession();
    if (session.principal === null) showSignedOut(session, message);
    else enter(session);
  } catch (error) {
    fill(app, h("main", "sign-in", heading("Entangle", ""), failure(error, start)));
  }
}

/**
 * Shows the sign-in page, or the runbook that the address names.
 * @param {Parameters<typeof signInPage>[0]} node
 * @param {Child} message
 */
function showSignedOut(node, message) {
  const lifetime = new AbortController();
  const { signal } = lifetime;
  const signIn = signInPage(node, message, (session) => {
    lifetime.abort();
    enter(session);
  });
  const draw = () => {
    const { path, query } = current();
    if (path[0] !== "runbooks") {
      document.title = "Sign in · Entangle";
      if (!signIn.isConnected) fill(app, signIn);
      return signIn.querySelector("input")?.focus();
    }
    document.title = "Runbooks · Entangle";
    const top = h("div", "heading", brand(), h("a", { class: "button", href: href("") }, "Sign in"));
    fill(app, h("main", "signed-out", top, runbooksPage({ path: path.slice(1), query, signal })));
    scrollTo(0, 0);
  };
  addEventListener("hashchange", draw, { signal });
  draw();
}

/** @param {Session} session */
function enter(session) {
  const lifetime = new AbortController();
  const { signal } = lifetime;
  const allowed = PAGES.filter((page) => isListed(session, page));
  const [main, nav, health] = [
    h("main"),
    h("nav", { "aria-label": "Main" }),
    h("div", { class: "health", role: "status" }),
  ];
  const chooser = h("div", "group-choice");
  let visit = new AbortController();

  /** @type {(message: string | undefined, farewell?: () => Promise<void>) => Promise<void>} */
  const leave = async (message, farewell) => {
    lifetime.abort();
    chooseGroup("");
    clearUploads();
    closeDialogs();
    await farewell?.();
    await start(message && notice("info", "", message));
  };
  const draw = () => {
    visit.abort();
    visit = new AbortController();
    const {
      path: [first = allowed[0]?.path, ...path],
      query,
    } = current();
    const page = (first === "runbooks" ? PAGES : allowed).find((page) => page.path === first);
    patch(nav, menu(session, page));
    document.title = [path[0], page?.title, "Entangle"].filter(Boolean).join(" · ");
    const view = { session, path, query, signal: AbortSignal.any([signal, visit.signal]) };
    fill(main, page ? page.draw(view) : missing(PAGES.some((page) => page.path === first)));
  };
  const focusPage = () => main.querySelector("h1")?.focus({ preventScroll: true });
  const navigate = () => {
    closeDialogs();
    draw();
    scrollTo(0, 0);
    focusPage();
  };

  if (session.monitor) watchStatus(signal, () => void Promise.all([drawHealth(health), drawChooser(chooser)]));
  const { person, principal } = session;
  const [, role = ""] = principal.split("/");
  const kind = session.admin ? "Administrator" : session.monitor ? "Monitor" : "Limited key";
  const switched = () => {
    history.replaceState(null, "", location.pathname);
    return leave(undefined);
  };
  const account = h(
    "div",
    "account",
    h(
      "div",
      { class: "who", title: person ? `${person.name} as ${principal}` : principal },
      name(person?.name ?? principal),
      h("span", "muted small", person ? `Role ${role}` : kind),
    ),
    person &&
      person.roles.length > 1 &&
      button("Switch role", () => chooseRole(person.roles, role, switched), { icon: "key", style: "quiet" }),
    button("Switch between light and dark", switchTheme, { icon: "theme", style: "quiet" }),
    button("Sign out", () => leave(undefined, signOut), { icon: "leave", style: "quiet" }),
  );
  const skip = button("Skip to content", focusPage, { style: "skip" });
  fill(app, h("div", "frame", h("header", "", skip, brand(), chooser, nav, uploadPanel, health, account), main));
  addEventListener("hashchange", navigate, { signal });
  addEventListener("reload", draw, { signal });
  addEventListener("groupchosen", draw, { signal });
  // Tabs share the session, so this one must show the role that another has switched to.
  if (person) addEventListener("storage", ({ key }) => key === TOKEN && switched(), { signal });
  addEventListener("signedout", () => leave("Your session has ended. Sign in again."), { signal });
  draw();
}

/**
 * @param {string[]} roles
 * @param {string} current
 * @param {() => Promise<void>} switched
 */
function chooseRole(roles, current, switched) {
  const options = roles.map((role) => /** @type {[string, string]} */ ([role, role]));
  const menu = labelled("Role", select({ name: "role" }, options, current), "Uploads in this tab will stop.");
  ask({ title: "Switch role", action: "Switch" }, menu, (value) => switchRole(value("role")).then(switched));
}

/** @param {Element} element */
async function drawHealth(element) {
  const { tone, word } = await status().then(
    verdictOf,
    () => /** @type {const} */ ({ tone: "bad", word: "No response" }),
  );
  patch(element, h("a", { href: href("overview") }, badge(tone, word)));
}

/**
 * In a cluster of several groups, lets the user choose the one that the pages show. It stays while a group does not respond.
 * @param {Element} element
 */
async function drawChooser(element) {
  const now = await status().catch(() => undefined);
  const menu = element.querySelector("select");
  if (!now) return void (menu && chosen.group && (menu.value = chosen.group));
  if (!now.groups) return fill(element);
  const names = now.groups.known.map(({ name }) => name);
  if (menu && [...menu.options].map(({ value }) => value).join() === names.join()) {
    menu.value = chosen.group || now.groups.name;
    return;
  }
  const onchange = () => chooseGroup(created.value);
  const options = names.map((name) => /** @type {[string, string]} */ ([name, `Group ${name}`]));
  const created = select({ "aria-label": "Group to show", onchange }, options, chosen.group || now.groups.name);
  fill(element, created);
}

/** @param {boolean} exists */
function missing(exists) {
  const advice = exists
    ? "Sign in with a key that may monitor or administer the cluster."
    : "Choose a page from the menu.";
  return [
    heading(exists ? "Not allowed" : "Not found", ""),
    h("div", "card", empty("lock", exists ? "Your key may not see this page" : "There is no such page", advice)),
  ];
}

function closeDialogs() {
  document.querySelectorAll("dialog").forEach((dialog) => dialog.close());
}

function switchTheme() {
  const isDark = root.dataset.theme
    ? root.dataset.theme === "dark"
    : matchMedia("(prefers-color-scheme: dark)").matches;
  localStorage.setItem(THEME, (root.dataset.theme = isDark ? "light" : "dark"));
}
