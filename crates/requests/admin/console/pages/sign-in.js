// The sign-in page.

import { signIn } from "../api.js";
import { field, form, submitButton } from "../dialogs.js";
import { h } from "../dom.js";
import { href } from "../router.js";
import { goToProvider } from "../sign-on.js";
import { notice } from "../ui.js";

export const brand = () =>
  h("div", "brand", h("img", { src: "/console/assets/icon.svg", alt: true, width: 28, height: 28 }), "Entangle");

/**
 * @param {{ may_sign_in: boolean, single_sign_on: boolean }} node Whether the node accepts a secret over this
 *   connection, and whether it has an identity provider.
 * @param {Child} message
 * @param {(session: Session) => void} enter
 */
export function signInPage({ may_sign_in, single_sign_on }, message, enter) {
  const fields = [
    field("Access key", { name: "access_key", required: true, autocomplete: "username" }),
    field("Secret key", { name: "secret_key", required: true, autocomplete: "current-password", type: "password" }),
    h(
      "details",
      "",
      h("summary", "", "Temporary credentials"),
      field("Session token", { name: "session_token", type: "password" }),
    ),
  ];
  const login = form(fields, submitButton("Sign in", single_sign_on ? "" : "primary"), async (value) => {
    const session_token = value("session_token") || undefined;
    enter(await signIn({ access_key: value("access_key"), secret_key: value("secret_key"), session_token }));
  });
  const signOn = single_sign_on && [
    form([], submitButton("Continue with single sign-on"), goToProvider),
    h("p", "muted small", "Or use an access key:"),
  ];
  const insecure = notice(
    "warn",
    "Signing in here needs HTTPS",
    ["Start the node with ", h("code", "", "--admin-tls-cert"), " and ", h("code", "", "--admin-tls-key"), ", "],
    "or forward its admin port to this machine and open the console at localhost.",
  );
  return h(
    "main",
    "sign-in",
    brand(),
    h(
      "div",
      "card stack",
      h("h1", "", "Sign in"),
      message,
      may_sign_in && isSecureContext ? [signOn, login] : insecure,
    ),
    h(
      "p",
      "muted small",
      "The first access key is in the file ",
      h("code", "", "credentials"),
      " in the node’s keys directory. If it is lost, or the cluster is down, see the ",
      h("a", { href: href("runbooks") }, "runbooks"),
      ".",
    ),
  );
}
