// Access keys and roles, and the rights of the signed-in key.

import { encode, get, native, repeat, unless } from "../api.js";
import { ask, confirm, field, labelled, select, show, textArea } from "../dialogs.js";
import { fill, h, patch } from "../dom.js";
import { ago, capitalized, count, counted, date, duration, moment } from "../format.js";
import { reload } from "../router.js";
import { badge, button, card, copyable, empty, facts, heading, loaded, name, notice, table, toast } from "../ui.js";
import { connectDetails, endpointOf } from "./connect.js";
import { kmsKeysCard } from "./kms-keys.js";

/** @type {[string, string][]} */
const LEVELS = [
  ["read", "Read"],
  ["write", "Read and write"],
  ["owner", "Own and configure"],
];
/** @type {Record<string, Tone>} */
const TONES = { administrator: "warn", monitor: "info" };

/** A search finds the others. */
const KEYS_SHOWN_MAX = 200;
const GRANTS_SHOWN_MAX = 3;
const BACKUP_KEY_POLL_MS = 10_000;

/** Outlives the reload that follows a change of a key. */
let search = "";

/** @typedef {import("../dialogs.js").Values} Values */

/** @param {View} view */
export function accessPage({ session, signal }) {
  if (!session.monitor) {
    const note =
      "Policies of the key and of buckets can add to these grants or restrict them. An administrator can change them";
    return [
      heading("Access", ""),
      card(
        { title: "Your rights", note },
        facts([["Signed in as", name(session.principal)], ...rightsFacts(session.rights)]),
      ),
    ];
  }
  addEventListener("hashchange", () => (search = ""), { once: true });
  const create = (/** @type {string} */ label, /** @type {() => unknown} */ action) =>
    session.admin && button(label, action, { icon: "plus" });
  return [
    heading("Access", ""),
    backupKeyNotice(signal),
    card(
      { title: "Access keys", actions: create("Create key", () => editKey(session)) },
      loaded(signal, () => keys(session, signal)),
    ),
    card(
      {
        title: "Roles",
        note: "Rights that clients assume through STS, for credentials that expire",
        actions: create("Create role", () => editRole()),
      },
      loaded(signal, () => roles(session, signal)),
    ),
    kmsKeysCard(session, signal),
    loaded(signal, () => strictMode(session, signal)),
  ];
}

/**
 * @param {Session} session
 * @param {AbortSignal} signal
 */
async function strictMode(session, signal) {
  // The root group may run an older release, which has no strict mode.
  /** @type {{ strict: boolean }} */
  const { strict } = (await unless(get("strict", signal), 404)) ?? { strict: false };
  const effect = (/** @type {boolean} */ isOn) =>
    `A key that a command or a script adds without stating its rights ${isOn ? "is refused" : "can do everything"}.`;
  const action = strict ? "Turn off" : "Turn on";
  const change = () =>
    confirm({ title: `${action} strict mode?`, action }, effect(!strict), async () => {
      await native("PUT", "strict", { strict: !strict });
      reload();
    });
  return card(
    { title: "Strict mode", actions: session.admin && button(action, change, { about: "strict mode" }) },
    facts([[strict ? "On" : "Off", effect(strict)]]),
  );
}

/**
 * Warns while the access key of the last backup has changed since that backup.
 * @param {AbortSignal} signal
 */
export function backupKeyNotice(signal) {
  const region = h("div", "stack");
  const draw = (/** @type {{ warning: string | null }} */ { warning }) =>
    patch(region, warning && notice("warn", "The next backup may fail", name(capitalized(warning))));
  // After a failed read the last warning stays. Health reports the node that does not respond.
  void repeat(BACKUP_KEY_POLL_MS, signal, () => get("last-backup", signal).then(draw, () => {}));
  return region;
}

/**
 * @param {Session} session
 * @param {AbortSignal} signal
 */
async function keys(session, signal) {
  /** @type {{ keys: AccessKey[], last_used_missing_members: number[] }} */
  const { keys, last_used_missing_members: missing } = await get("keys", signal);
  const [rows, total] = [h("div"), h("span", { class: "muted", role: "status" })];
  const draw = () => {
    search = filter.value;
    const words = search.toLowerCase().split(/\s+/);
    const matching = keys.filter((key) => words.every((word) => searchText(key).includes(word)));
    const shown = matching.slice(0, KEYS_SHOWN_MAX);
    const columns = /** @type {[string, string?][]} */ ([
      ["Key", "wide"],
      ["Rights", "key"],
      ["Last used"],
      ["Expires"],
      ["Actions", "tools"],
    ]);
    fill(total, shown.length < keys.length && `${count(shown.length)} of `, counted(keys.length, "key"));
    fill(
      rows,
      shown.length
        ? table(
            columns,
            shown.map((key) => keyRow(session, key)),
          )
        : empty("key", "No key matches", "Search for a name, a description, a bucket, or a word such as “disabled”."),
    );
  };
  const label = "Search keys";
  const filter = h("input", { type: "search", placeholder: label, "aria-label": label, value: search, oninput: draw });
  draw();
  const caveat = `The last use may be later: ${counted(missing.length, "member")} could not be asked.`;
  return h("div", "", h("div", "toolbar", filter, missing.length > 0 && h("span", "muted", caveat), total), rows);
}

/** @param {AccessKey} key */
const isExpired = ({ expires_ms }) => expires_ms != null && expires_ms < Date.now();

/** @param {AccessKey} key */
const searchText = (key) =>
  [
    key.access_key,
    key.description,
    key.kind,
    ...key.allow,
    key.has_policy ? "policy" : "",
    key.disabled ? "disabled" : "",
    isExpired(key) ? "expired" : "",
  ]
    .join(" ")
    .toLowerCase();

/**
 * @param {Session} session
 * @param {AccessKey} key
 */
function keyRow(session, key) {
  const { access_key: about, description, disabled, created_ms, last_used_ms, expires_ms } = key;
  const route = `keys/${encode(about)}`;
  const own = about === session.principal ? " You are signed in with it, so your session ends too." : "";
  const remove = () =>
    confirm(
      { title: `Delete ${about}?`, action: "Delete", typed: about },
      `Clients that use this key lose access at once.${own}`,
      () => native("DELETE", route).then(reload),
    );
  const setDisabled = () => native("PUT", route, { disabled: !disabled }).then(reload);
  const disable = () =>
    confirm(
      { title: `Disable ${about}?`, action: "Disable" },
      `Clients that use this key lose access until you enable it again, and its sessions end.${own}`,
      setDisabled,
    );
  const open = async () => {
    /** @type {AccessKey} */
    const full = await get(route);
    return session.admin ? editKey(session, full) : show(about, facts(rightsFacts(full.rights)));
  };
  return [
    [
      h("div", "inline", h("strong", "", about), own && badge("plain", "You"), disabled && badge("bad", "Disabled")),
      h("div", "muted small", name(description)),
      h("div", "muted small", `Created ${date(created_ms)}`),
    ],
    rightsSummary(key),
    last_used_ms == null
      ? h("span", "muted", "No record")
      : h("span", { title: moment(last_used_ms) }, ago(last_used_ms)),
    expires_ms == null ? h("span", "muted", "Never") : isExpired(key) ? badge("bad", "Expired") : date(expires_ms),
    [
      button(session.admin ? "Edit" : "Show", open, { style: "quiet", about }),
      session.admin && [
        button(disabled ? "Enable" : "Disable", disabled ? setDisabled : disable, { style: "quiet", about }),
        button("New secret", () => rotate(session, about, !!own), { style: "quiet", about }),
        button("Delete", remove, { style: "quiet caution", about }),
      ],
    ],
  ];
}

/** @param {AccessKey} key */
function rightsSummary({ kind, allow, has_policy }) {
  const grant = (/** @type {{ level: string, path: string }} */ { level, path }) =>
    h("div", "small", h("span", "muted", `${capitalized(level)} `), name(path));
  const more = allow.length - GRANTS_SHOWN_MAX;
  return [
    h("div", "inline", badge(TONES[kind] ?? "plain", capitalized(kind)), has_policy && badge("info", "Policy")),
    allow.slice(0, GRANTS_SHOWN_MAX).map(splitGrant).map(grant),
    more > 0 && h("div", "muted small", `and ${count(more)} more`),
  ];
}

/**
 * @param {Session} session
 * @param {AbortSignal} signal
 */
async function roles(session, signal) {
  /** @type {{ roles: Role[] }} */
  const { roles } = await get("roles", signal);
  if (!roles.length)
    return empty(
      "key",
      "No roles",
      "Create one to give workloads access through OpenID Connect, without a stored secret.",
    );
  const row = (/** @type {Role} */ { name: about, description, kind, max_session_s }) => {
    const route = `roles/${encode(about)}`;
    const remove = () =>
      confirm(
        { title: `Delete ${about}?`, action: "Delete", typed: about },
        "All sessions of this role end at once.",
        () => native("DELETE", route).then(reload),
      );
    const open = async () => {
      /** @type {Role} */
      const role = await get(route);
      return session.admin ? editRole(role) : show(about, facts(rightsFacts(role.rights)));
    };
    return [
      [h("strong", "", about), h("div", "muted small", name(description))],
      badge(TONES[kind] ?? "plain", capitalized(kind)),
      duration(max_session_s),
      [
        button(session.admin ? "Edit" : "Show", open, { style: "quiet", about }),
        session.admin && button("Delete", remove, { style: "quiet caution", about }),
      ],
    ];
  };
  return table([["Role", "wide"], ["Rights"], ["Longest session"], ["Actions", "tools"]], roles.map(row));
}

/** @param {string} grant */
function splitGrant(grant) {
  const [level = "read", ...path] = grant.split(":s3://");
  return { level, path: path.join(":s3://") };
}

/**
 * @param {Rights} [rights]
 * @returns {([string, Child] | false)[]}
 */
function rightsFacts(rights = { allow: [] }) {
  const grant = (/** @type {{ level: string, path: string }} */ { level, path }) =>
    h("div", "inline", badge("info", LEVELS.find(([value]) => value === level)?.[1]), name(`s3://${path}`));
  return [
    ["Cluster", rights.admin ? "Administer" : rights.monitor ? "Monitor" : "No access"],
    ["Grants", rights.allow.length ? h("div", "stack tight", rights.allow.map(splitGrant).map(grant)) : "None"],
    !!rights.policy && ["Policy", h("pre", "", rights.policy)],
    !!rights.policy_warnings?.length && ["Warnings", policyWarnings(rights)],
  ];
}

/** @param {Rights} [rights] */
const policyWarnings = (rights) =>
  !!rights?.policy_warnings?.length &&
  notice(
    "warn",
    "These rights may not work as you intend",
    rights.policy_warnings.map((warning) => h("div", "", name(warning))),
  );

/** @param {Rights} [rights] */
function rightsFields(rights = { allow: [] }) {
  const grantRow = (grant = "read") => {
    const { level, path } = splitGrant(grant);
    /** @type {HTMLElement} */
    const row = h(
      "div",
      "grant",
      select({ name: "level", "aria-label": "Level" }, LEVELS, level),
      h("input", {
        name: "path",
        value: path,
        placeholder: "bucket or bucket/prefix/",
        "aria-label": "Bucket and prefix",
        autocapitalize: "none",
        spellcheck: "false",
      }),
      button("Remove grant", () => row.remove(), { icon: "close", style: "quiet" }),
    );
    return row;
  };
  const grants = h(
    "div",
    "stack tight",
    rights.allow.length ? rights.allow.map((grant) => grantRow(grant)) : grantRow(),
  );
  const addGrant = () => grants.appendChild(grantRow()).querySelector("select")?.focus();
  const limits = h(
    "div",
    "stack",
    h("fieldset", "", h("legend", "", "Grants"), grants, button("Add a grant", addGrant, { icon: "plus" })),
    h(
      "details",
      { open: !!rights.policy },
      h("summary", "", "IAM policy"),
      textArea("Policy in JSON", { name: "policy" }, rights.policy ?? ""),
      policyWarnings(rights),
    ),
  );
  const onchange = () => (limits.hidden = cluster.value === "admin");
  const cluster = select(
    { name: "cluster", onchange },
    [
      ["none", "Limited: only what is granted below"],
      ["monitor", "Monitor: also sees the cluster’s status"],
      ["admin", "Administrator: everything"],
    ],
    rights.admin ? "admin" : rights.monitor ? "monitor" : "none",
  );
  onchange();
  return [labelled("Rights", cluster), limits];
}

/**
 * @param {Values} value
 * @param {FormData} data
 * @returns {Rights}
 */
function rightsOf(value, data) {
  const levels = data.getAll("level");
  const allow = data.getAll("path").flatMap((path, index) =>
    String(path).trim()
      ? `${levels[index]}:s3://${String(path)
          .trimStart()
          .replace(/^s3:\/\//, "")}`
      : [],
  );
  return {
    admin: value("cluster") === "admin",
    monitor: value("cluster") === "monitor",
    allow,
    policy: value("policy") || null,
  };
}

/**
 * @param {Session} session
 * @param {AccessKey} [key]
 */
function editKey(session, key) {
  const expires = key?.expires_ms;
  const local =
    expires == null
      ? ""
      : new Date(expires - new Date(expires).getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
  const fields = [
    !key &&
      field(
        "Access key ID",
        { name: "id", pattern: "[A-Za-z0-9._+@\\-]{3,128}" },
        "3 to 128 letters, digits and characters of . _ - + @, such as an email address. Leave it empty for a random ID.",
      ),
    field("Description", { name: "description", value: key?.description }),
    rightsFields(key?.rights),
    field("Expires (optional)", { name: "expires", type: "datetime-local", value: local }),
  ];
  ask(
    { title: key ? `Edit ${key.access_key}` : "Create an access key", action: key ? "Save" : "Create" },
    fields,
    async (value, data) => {
      const expires_ms = value("expires") === local ? expires : value("expires") ? Date.parse(value("expires")) : null;
      const attributes = { description: value("description"), rights: rightsOf(value, data), expires_ms };
      if (key) {
        await native("PUT", `keys/${encode(key.access_key)}`, attributes);
        toast("good", "Saved.");
      } else {
        await expectNew("keys", value("id"));
        showSecret(session, await native("POST", "keys", { access_key: value("id") || null, ...attributes }));
      }
      reload();
    },
  );
}

/**
 * The API would replace a key or a role that exists.
 * @param {"keys" | "roles"} kind
 * @param {string} id
 */
async function expectNew(kind, id) {
  if (id && (await unless(get(`${kind}/${encode(id)}`), 404)))
    throw new Error(`${id} exists already. Choose another name, or edit it.`);
}

/**
 * @param {Session} session
 * @param {string} id
 * @param {boolean} isOwn Its old secret must keep working, or the session would end before the new one is read.
 */
function rotate(session, id, isOwn) {
  /** @type {[string, string][]} */
  const periods = [
    ["3600", "In 1 hour"],
    ["86400", "In 1 day"],
    ["604800", "In 7 days"],
    isOwn ? ["300", "In 5 minutes"] : ["0", "At once"],
  ];
  const grace = select({ name: "grace" }, periods);
  const fields = labelled(
    "The old secret stops working",
    grace,
    "Clients and console sessions that still use it then lose access.",
  );
  ask({ title: `Replace the secret of ${id}?`, action: "Replace secret", style: "danger" }, fields, async (value) =>
    showSecret(session, await native("POST", `keys/${encode(id)}/secret`, { grace_s: Number(value("grace")) })),
  );
}

/**
 * @param {Session} session
 * @param {AccessKey} key
 */
function showSecret(session, { access_key, secret_key = "", rights }) {
  show(
    "Save the secret now",
    notice("warn", "", "It is shown only once."),
    facts([
      ["Endpoint", copyable("the endpoint", endpointOf(session))],
      ["Access key", copyable("the access key", access_key)],
      ["Secret key", copyable("the secret key", secret_key)],
    ]),
    policyWarnings(rights),
    connectDetails(
      session,
      { accessKey: access_key, secretKey: secret_key },
      splitGrant(rights?.allow?.[0] ?? "").path,
    ),
  );
}

/**
 * Returns `undefined` for no claims, because older nodes refuse the field.
 * @param {string[]} lines
 */
function claimsOf(lines) {
  /** @type {Map<string, string[]>} */
  const claims = new Map();
  for (const line of lines) {
    const [name = "", ...value] = line.split("=");
    if (!value.length) throw new Error(`Write the claim “${line}” as NAME=VALUE.`);
    claims.set(name, [...(claims.get(name) ?? []), value.join("=")]);
  }
  return claims.size ? Object.fromEntries(claims) : undefined;
}

/** @param {Role} [role] */
function editRole(role) {
  const trust = role?.web_identity;
  const fields = [
    !role && field("Name", { name: "name", required: true }),
    field("Description", { name: "description", value: role?.description }),
    rightsFields(role?.rights),
    field("Longest session in minutes", {
      name: "minutes",
      type: "number",
      required: true,
      min: 1,
      step: "any",
      value: (role?.max_session_s ?? 3600) / 60,
    }),
    field(
      "Trusted access keys",
      { name: "keys", value: role?.trusted_keys?.join(", ") },
      "These keys may call AssumeRole. Separate them with commas.",
    ),
    h(
      "details",
      { open: !!trust },
      h("summary", "", "OpenID Connect"),
      field("Issuer", { name: "issuer", type: "url", value: trust?.issuer }),
      field("Audience", { name: "audience", value: trust?.audience }),
      textArea("Subjects", { name: "subjects", rows: 2 }, trust?.subjects.join("\n") ?? "", "One on each line."),
      textArea(
        "Claims",
        { name: "claims", rows: 2 },
        Object.entries(trust?.claims ?? {})
          .flatMap(([name, values]) => values.map((value) => `${name}=${value}`))
          .join("\n"),
        "Instead of subjects, one on each line, such as groups=storage. A token needs one value of every name.",
      ),
      textArea("The issuer’s CA certificate (optional)", { name: "ca", rows: 2 }, trust?.ca ?? ""),
    ),
  ];
  ask(
    { title: role ? `Edit ${role.name}` : "Create a role", action: role ? "Save" : "Create" },
    fields,
    async (value, data) => {
      const split = (/** @type {string} */ name, /** @type {string} */ separator) =>
        value(name)
          .split(separator)
          .map((part) => part.trim())
          .filter(Boolean);
      await expectNew("roles", value("name"));
      await native("PUT", `roles/${encode(role?.name ?? value("name"))}`, {
        description: value("description"),
        rights: rightsOf(value, data),
        max_session_s: Math.round(Number(value("minutes")) * 60),
        trusted_keys: split("keys", ","),
        web_identity: value("issuer")
          ? {
              issuer: value("issuer"),
              audience: value("audience"),
              subjects: split("subjects", "\n"),
              claims: claimsOf(split("claims", "\n")),
              ca: value("ca") || null,
            }
          : null,
      });
      reload();
    },
  );
}
