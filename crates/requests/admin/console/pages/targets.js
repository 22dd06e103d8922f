// The targets of bucket notifications, and how far their delivery is behind.

import { get, native } from "../api.js";
import { ask, confirm, field, labelled, select, textArea } from "../dialogs.js";
import { h } from "../dom.js";
import { count, duration } from "../format.js";
import { reload } from "../router.js";
import { badge, button, card, empty, heading, live, name, table, toast } from "../ui.js";

/** The fields of the form that are settings of a target. */
const SETTINGS = ["url", "subject", "format", "token", "user", "password", "credentials", "signing_secret", "ca"];

/** @param {View} view */
export function targetsPage({ session, signal }) {
  const load = async () => {
    /** @type {{ targets: Target[] }} */
    const { targets } = await get("targets", signal);
    return card(
      { title: "Targets", note: "A bucket sends events to a target once its notification rules name the ARN" },
      targets.length
        ? table(
            [
              ["Target", "wide"],
              ["State", "key"],
              ["Delivered", "number"],
              ["Lag", "number"],
              ["Actions", "tools"],
            ],
            targets.map((target) => row(target, session)),
          )
        : empty("bell", "No targets", "An administrator can add a webhook or a NATS JetStream subject."),
    );
  };
  const add = session.admin && button("Add a target", addTarget, { icon: "plus" });
  return [heading("Events", "Where buckets report changes of their objects.", add), live(signal, 2000, load)];
}

/**
 * @param {Target} target
 * @param {Session} session
 */
function row(target, session) {
  const { arn, address, buckets, trouble } = target;
  const [about, named] = [target.name, { name: target.name }];
  const action = (/** @type {string} */ label, /** @type {object} */ change, /** @type {string} */ consequence) =>
    button(
      label,
      () =>
        confirm({ title: `${label} ${about}?`, action: label, typed: about }, consequence, () =>
          native("POST", "targets", change).then(reload),
        ),
      { style: "quiet caution", about },
    );
  const test = () => native("POST", "targets", { test: named }).then(() => toast("good", "The test event arrived."));
  const notes = [address, buckets.length > 0 && `Only for ${buckets.join(", ")}`, trouble];
  return [
    [h("strong", "", name(arn)), notes.map((note) => note && h("div", "muted small", name(note)))],
    trouble ? badge("bad", "Failing") : badge("good", "OK"),
    count(target.delivered),
    target.lag_known === false ? "Unknown" : target.lag_ms < 2000 ? "None" : duration(target.lag_ms / 1000),
    session.admin && [
      button("Test", test, { style: "quiet", about }),
      trouble && action("Skip", { skip: named }, "All events that wait for this target are dropped."),
      action(
        "Remove",
        { remove: { ...named, force: true } },
        "Events that wait for it are dropped, and rules that name it send nothing.",
      ),
    ],
  ];
}

function addTarget() {
  const secret = (/** @type {string} */ label, /** @type {string} */ name, hint = "") =>
    field(label, { name, type: "password", autocomplete: "new-password" }, hint);
  const formats = select({ name: "format" }, [
    ["s3", "Amazon S3"],
    ["minio", "MinIO"],
  ]);
  const fields = [
    field("Name", { name: "name", required: true }),
    field("URL", { name: "url", required: true }, "https://… for a webhook, nats://HOST:PORT for NATS JetStream."),
    field("Subject", { name: "subject" }, "For NATS. A stream must cover it."),
    labelled("Format of events", formats),
    field("Buckets", { name: "buckets" }, "Those that may use the target, with commas. Leave it empty for all."),
    h(
      "details",
      "",
      h("summary", "", "Authentication"),
      h(
        "div",
        "stack",
        secret("Signing secret", "signing_secret", "For a webhook: at least 24 bytes in base64."),
        secret("Token", "token"),
        field("User", { name: "user" }),
        secret("Password", "password"),
        textArea("NATS credentials", { name: "credentials", rows: 3 }, ""),
        textArea("Certificates to trust (PEM)", { name: "ca", rows: 3 }, ""),
      ),
    ),
  ];
  ask({ title: "Add a target", action: "Add" }, fields, (value) => {
    const settings = Object.fromEntries(SETTINGS.filter((key) => value(key)).map((key) => [key, value(key)]));
    const buckets = value("buckets").match(/[^\s,]+/g) ?? [];
    return native("POST", "targets", { add: { name: value("name"), settings, buckets } }).then(reload);
  });
}
