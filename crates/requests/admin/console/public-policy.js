// Finds and changes the statements of a bucket policy that let anyone read a prefix. All other statements stay as they are.

/** @typedef {Record<string, unknown>} Statement */

/**
 * The prefixes that anyone may read, the number of other statements, and how many of those also allow something to everyone.
 * @param {string} text Empty for a bucket without a policy.
 * @param {string} bucket
 */
export function publicPrefixes(text, bucket) {
  const { statements } = parse(text);
  const others = statements.filter((statement) => !prefixesOf(statement, bucket));
  const isOpen = (/** @type {Statement} */ { Effect, Principal, NotPrincipal }) =>
    Effect === "Allow" && (!!NotPrincipal || JSON.stringify(Principal).includes('"*"'));
  const prefixes = new Set(statements.flatMap((statement) => prefixesOf(statement, bucket) ?? []));
  return { prefixes: [...prefixes], others: others.length, open: others.filter(isOpen).length };
}

/**
 * The policy that lets anyone read exactly these prefixes; empty if no statement remains.
 * @param {string} text
 * @param {string} bucket
 * @param {string[]} wanted
 */
export function withPublicPrefixes(text, bucket, wanted) {
  const special = wanted.find((prefix) => !isLiteral(prefix));
  if (special) throw new Error(`In a policy, *, ? and \${ are not plain text. Shorten the prefix “${special}”.`);
  const resources = (/** @type {string[]} */ prefixes) => prefixes.map((it) => `arn:aws:s3:::${bucket}/${it}*`);
  const { policy, statements } = parse(text);
  const remaining = statements.flatMap((statement) => {
    const own = prefixesOf(statement, bucket);
    const left = own?.filter((prefix) => wanted.includes(prefix)) ?? [];
    if (!own || left.length === own.length) return [statement];
    return left.length ? [{ ...statement, Resource: resources(left) }] : [];
  });
  const added = [...new Set(wanted).difference(new Set(publicPrefixes(text, bucket).prefixes))];
  if (added.length) {
    remaining.push({ Effect: "Allow", Principal: "*", Action: "s3:GetObject", Resource: resources(added) });
  }
  return remaining.length ? JSON.stringify({ ...policy, Statement: remaining }, null, 2) : "";
}

/**
 * Numbers keep their spelling, because a condition can compare them as text, or beyond the precision of JavaScript.
 * @param {string} text
 * @returns {{ policy: object, statements: Statement[] }}
 */
function parse(text) {
  /** @type {(name: string, value: unknown, context?: { source?: string }) => unknown} */
  const exact = (_, value, context) => (typeof value === "number" ? JSON.rawJSON(context?.source ?? "") : value);
  const policy = text ? JSON.parse(text.trimStart(), exact) : { Version: "2012-10-17" };
  return { policy, statements: [policy.Statement ?? []].flat() };
}

/** @param {string} prefix */
const isLiteral = (prefix) => !/[*?\r\n]|\$\{/.test(prefix);

/**
 * The prefixes of a statement that does nothing but let anyone read them.
 * @param {Statement} statement
 * @param {string} bucket
 */
function prefixesOf({ Effect, Principal, Action, Resource, ...rest }, bucket) {
  const isEveryone = ['"*"', '{"AWS":"*"}', '{"AWS":["*"]}'].includes(JSON.stringify(Principal));
  const isRead = Effect === "Allow" && isEveryone && [Action].flat().join() === "s3:GetObject";
  if (!isRead || Object.keys(rest).some((name) => name !== "Sid")) return undefined;
  const [start, resources] = [`arn:aws:s3:::${bucket}/`, [Resource].flat().map(String)];
  const prefixes = resources.map((resource) => resource.slice(start.length, -1));
  return prefixes.every((it, at) => isLiteral(it) && resources[at] === `${start}${it}*`) ? prefixes : undefined;
}
