// The list of buckets.

import { get, request } from "../api.js";
import { ask, checkbox, field, labelled, select } from "../dialogs.js";
import { fill, h } from "../dom.js";
import { publicBadge } from "../exposure.js";
import { bytes, count, counted, date } from "../format.js";
import { icon } from "../icons.js";
import { go, href } from "../router.js";
import { address, listBuckets, xml } from "../s3.js";
import { sorted, sortMenu } from "../sorting.js";
import { button, empty, explain, heading, loaded, table, toast } from "../ui.js";
import { bucketPage, grantsIn, locationOf } from "./bucket.js";
import { setVersioning } from "./settings.js";

/** @param {View} view */
export function bucketsPage(view) {
  const { session, signal, path } = view;
  // Without this check, a link could make the pages of an object act on a route under /_entangle.
  if (path[0] && !/^[a-z0-9][a-z0-9.-]*$/.test(path[0])) {
    return empty("bucket", "No such bucket", "This address does not name a bucket. Choose one under Buckets.");
  }
  if (path[0]) return bucketPage(view, path[0]);
  const create = () => button("Create bucket", createBucket, { icon: "plus", style: "primary" });
  const load = async () => {
    /** @type {[Awaited<ReturnType<typeof listBuckets>>, { buckets: Usage[] }]} */
    const [buckets, usage] = await Promise.all([listBuckets(signal), get("usage", signal)]);
    if (!buckets.length) {
      const advice = session.admin
        ? "Create one, then upload files here or with any S3 client."
        : "Your key can see none. Ask an administrator for a grant.";
      return empty("bucket", "No buckets yet", advice);
    }
    const usageOf = new Map(usage.buckets.map((bucket) => [bucket.name, bucket]));
    const hasLocations = usage.buckets.some(({ location }) => location);
    const rows = h("div");
    /** @type {import("../sorting.js").Orders<(typeof buckets)[0]>} */
    const orders = {
      "": { label: "By name" },
      largest: { label: "Largest first", rank: ({ name }) => usageOf.get(name)?.bytes },
      objects: { label: "Most objects first", rank: ({ name }) => usageOf.get(name)?.objects },
      newest: { label: "Newest first", rank: ({ created_ms }) => created_ms },
    };
    const draw = () => {
      const matching = buckets.filter(({ name }) => name.includes(filter.value.trim().toLowerCase()));
      const row = (/** @type {(typeof buckets)[0]} */ { name, created_ms }) => {
        const used = usageOf.get(name);
        // A key that is limited to a prefix cannot list the top of the bucket.
        const prefix = used ? "" : grantsIn(session, name)[0];
        const link = h("a", { class: "entry", href: href(`buckets/${name}`, { prefix }) }, icon("bucket"), name);
        return [
          h("div", "inline", link, publicBadge(used)),
          ...(hasLocations ? [used ? locationOf(used) : "–"] : []),
          count(used?.objects),
          bytes(used?.bytes),
          quota(used),
          date(created_ms),
        ];
      };
      const columns = /** @type {[string, string?][]} */ ([
        ["Name", "wide"],
        ...(hasLocations ? [["Location"]] : []),
        ["Objects", "number"],
        ["Size", "number"],
        ["Quota"],
        ["Created"],
      ]);
      fill(
        rows,
        matching.length
          ? table(columns, sorted(matching, orders, order.value).map(row))
          : empty("bucket", "No bucket matches", "Try a shorter filter."),
      );
    };
    const filter = h("input", {
      type: "search",
      placeholder: "Filter buckets",
      "aria-label": "Filter buckets",
      oninput: draw,
    });
    const order = sortMenu(orders, "", draw);
    draw();
    return h(
      "div",
      "",
      h("div", "toolbar", filter, order, h("span", "muted", counted(buckets.length, "bucket"))),
      rows,
    );
  };
  return [heading("Buckets", "", create()), h("div", "card", loaded(signal, load))];
}

/** @param {Usage | undefined} usage */
function quota(usage) {
  const share = (/** @type {"bytes" | "objects"} */ kind) => {
    const [used, limit] = [usage?.[kind], usage?.quota[kind]];
    if (used == null || limit == null) return null;
    const text = `${Math.round((100 * used) / (limit || 1))} % of ${kind === "bytes" ? bytes(limit) : counted(limit, "object")}`;
    return h("div", "quota", h("progress", { value: used, max: limit || 1, "aria-label": text }), text);
  };
  const shares = [share("bytes"), share("objects")];
  return shares.some(Boolean) ? shares : h("span", "muted", usage ? "None" : "–");
}

async function createBucket() {
  /** @type {GroupNames} */
  const { locations, default_location } = await get("group-names");
  const options = locations.map((location) => /** @type {[string, string]} */ ([location, location]));
  if (!default_location) options.unshift(["", "The root group"]);
  const fields = [
    field(
      "Name",
      { name: "name", required: true, pattern: "[a-z0-9][a-z0-9.\\-]{1,61}[a-z0-9]" },
      "3 to 63 lower-case letters, digits, dots and hyphens.",
    ),
    locations.length > 0 &&
      labelled(
        "Location",
        select({ name: "location" }, options, default_location ?? ""),
        "Where its objects are stored. An administrator can move the bucket later.",
      ),
    checkbox("Keep every version of each object", { name: "versioning" }),
    checkbox("Allow object lock (also keeps versions, and cannot be turned off)", { name: "lock" }),
  ];
  ask({ title: "Create a bucket", action: "Create" }, fields, async (value) => {
    const bucket = value("name");
    // In us-east-1, S3 reports success for a bucket that exists.
    const exists = await request("HEAD", address(bucket)).then(
      () => true,
      () => false,
    );
    if (exists) throw new Error("A bucket with this name exists. Choose another name.");
    const constraint = xml("LocationConstraint", value("location"));
    await request("PUT", address(bucket), {
      body: value("location") ? xml("CreateBucketConfiguration", [constraint]) : undefined,
      headers: value("lock") ? { "x-amz-bucket-object-lock-enabled": "true" } : {},
    });
    if (value("versioning")) {
      await setVersioning(bucket, "Enabled").catch((error) =>
        toast("bad", `The bucket has no versioning. ${explain(error)}`),
      );
    }
    go(href(`buckets/${bucket}`));
  });
}
