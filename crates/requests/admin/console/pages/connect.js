// "Connect an application": the endpoint, the cluster's CA, and what to paste for common S3 clients.

import { request, unless } from "../api.js";
import { checkbox, field } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { href } from "../router.js";
import { saveText } from "../s3.js";
import { snippetsFor } from "../snippets.js";
import { button, card, explain, facts, heading, loaded, notice, snippet } from "../ui.js";

const CA_FILE = "entangle-ca.pem";
/** With any other region, clients send a location when they create a bucket, which the cluster may not have. */
const REGION = "us-east-1";
const [ACCESS_KEY, SECRET_KEY] = ["YOUR_ACCESS_KEY", "YOUR_SECRET_KEY"];

/** @typedef {{ pem: string, fingerprint: string }} Authority */

/**
 * The cluster's endpoint, or else the S3 port of this node.
 * @param {Session} session
 */
export const endpointOf = ({ s3_endpoint, s3_tls, s3_port }) =>
  s3_endpoint ?? `${s3_tls ? "https" : "http"}://${location.hostname}:${s3_port}`;

/**
 * The address can name a bucket and a prefix. It cannot name the endpoint, or a link could send somebody's key elsewhere.
 * @param {View} view
 */
export function connectPage({ session, query, signal }) {
  const load = async () => {
    const authority = await readAuthority(signal);
    const keys = session.admin ? h("a", { href: href("access") }, "Create one") : "Ask an administrator for one";
    const endpointHint = session.s3_endpoint
      ? "From the cluster file."
      : "This node’s S3 port. A load balancer, a gateway or any other member works too.";
    const settings = h(
      "div",
      { class: "padded field-pair short", oninput: () => draw() },
      field("Endpoint", { name: "endpoint", type: "url", value: endpointOf(session) }, endpointHint),
      field("Access key", { name: "key", placeholder: ACCESS_KEY }, [keys, " for each application."]),
      field("Bucket", { name: "bucket", value: query.get("bucket") }, "Optional."),
      field("Prefix", { name: "prefix", value: query.get("prefix") }, "Optional: a folder, such as uploads/."),
    );
    const trust = checkbox("The endpoint’s certificate is from this CA", { checked: true, onchange: () => draw() });
    const snippets = h("div", "stack");
    const draw = () => {
      const [endpoint = "", key = "", bucket = "", prefix = ""] = [...settings.querySelectorAll("input")].map(
        ({ name, value }) => (name === "prefix" ? value : value.trim()),
      );
      const isTrusted = !!authority && !!trust.querySelector("input")?.checked;
      const connection = { accessKey: key || ACCESS_KEY, secretKey: SECRET_KEY, bucket, prefix, endpoint };
      const note = (/** @type {string} */ client) =>
        `Replace ${key ? "" : `${ACCESS_KEY} and `}${SECRET_KEY}, and paste it into ${client === "boto3" ? "Python" : "a shell"}`;
      fill(
        snippets,
        drawSnippets(connection, isTrusted, (title, code) =>
          card({ title, note: note(title) }, h("div", "padded", code)),
        ),
      );
    };
    draw();
    const note = `Other S3 clients need the endpoint, a key, path-style addresses and any region, such as ${REGION}`;
    return [card({ title: "Settings", note }, settings), authority && authorityCard(authority, trust), snippets];
  };
  return [heading("Connect an application", ""), loaded(signal, load)];
}

/**
 * The snippets for a key whose secret is on the screen. They are drawn when the user asks for them.
 * @param {Session} session
 * @param {{ accessKey: string, secretKey: string }} key
 * @param {string} granted A bucket that the key may read, with any prefix; empty if it has no grant.
 */
export function connectDetails(session, key, granted) {
  const [bucket = "", ...path] = granted.includes("*") ? [] : granted.split("/");
  const connection = { ...key, endpoint: endpointOf(session), bucket, prefix: path.join("/") };
  const load = async () => {
    const authority = await readAuthority();
    return [
      authority && h("p", "", "Save the cluster’s CA in the directory in which you run these."),
      authority && h("div", "", downloadButton(authority)),
      drawSnippets(connection, !!authority, (title, code) => h("div", "stack tight", h("strong", "", title), code)),
    ];
  };
  const ontoggle = () => details.children.length === 1 && details.append(loaded(new AbortController().signal, load));
  const details = h("details", { ontoggle }, h("summary", "", "Connect an application with this key"));
  return details;
}

/**
 * @param {Omit<import("../snippets.js").Connection, "region" | "ca">} connection
 * @param {boolean} hasPrivateCa
 * @param {(client: string, code: Element) => Child} frame
 */
function drawSnippets(connection, hasPrivateCa, frame) {
  try {
    const url = URL.parse(connection.endpoint);
    if (!url || !/^https?:$/.test(url.protocol) || url.href !== `${url.origin}/`) {
      throw new Error("Write the endpoint as https://HOST or http://HOST:PORT.");
    }
    const ca = hasPrivateCa && url.protocol === "https:" ? CA_FILE : "";
    const all = snippetsFor({ ...connection, endpoint: url.origin, region: REGION, ca });
    return all.map(([client, text]) => frame(client, snippet(`the snippet for ${client}`, text)));
  } catch (error) {
    return h("div", { role: "alert" }, notice("bad", "", explain(error)));
  }
}

/**
 * The private CA of the S3 port, if it has one.
 * @param {AbortSignal} [signal]
 * @returns {Promise<Authority | undefined>}
 */
async function readAuthority(signal) {
  const response = await unless(request("GET", "/_entangle/ca.pem", { signal }), 404);
  if (!response) return undefined;
  return { pem: await response.text(), fingerprint: response.headers.get("x-entangle-ca-fingerprint") ?? "Unknown" };
}

/**
 * @param {Authority} authority
 * @param {Element} trust
 */
function authorityCard(authority, trust) {
  const hint = h("div", "muted small", "Clear this if a proxy in front of the members has its own certificate.");
  return card(
    {
      title: "Certificate authority",
      note: "The cluster issues its own certificates. Save its CA in the directory in which you run the snippets",
      actions: downloadButton(authority),
    },
    facts([
      [
        "Fingerprint",
        [
          h("code", "", authority.fingerprint),
          h("div", "muted small", "“entangle ca” on a member’s host must print the same."),
        ],
      ],
      ["Snippets", [trust, hint]],
    ]),
  );
}

/** @param {Authority} authority */
const downloadButton = ({ pem }) => button("Download the CA", () => saveText(CA_FILE, pem), { icon: "download" });
