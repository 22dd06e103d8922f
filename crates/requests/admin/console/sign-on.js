// Single sign-on: the way to the identity provider and back.

import { beginSignOn, finishSignOn } from "./api.js";

/** In the storage of this tab, so that a link from elsewhere cannot finish a sign-in. */
const PENDING = "entangle-sign-on";

export async function goToProvider() {
  const { url, ticket } = await beginSignOn();
  sessionStorage.setItem(PENDING, JSON.stringify({ ticket, page: location.hash }));
  location.assign(url);
}

/** Opens the session if the provider has just sent the browser back. */
export async function returnFromProvider() {
  const query = new URLSearchParams(location.search);
  if (!query.has("code") && !query.has("error")) return;
  const { ticket = "", page = "" } = JSON.parse(sessionStorage.getItem(PENDING) ?? "{}");
  sessionStorage.removeItem(PENDING);
  // The code must not stay in the history or in a bookmark.
  history.replaceState(null, "", location.pathname + page);
  if (!ticket) throw new Error("The sign-in did not begin in this tab. Try again.");
  if (query.has("error"))
    throw new Error(`The identity provider refused: ${query.get("error_description") ?? query.get("error")}`);
  await finishSignOn({ ticket, state: query.get("state") ?? "", code: query.get("code") ?? "", iss: query.get("iss") });
}
