// The preview of an object. Anyone may have written its bytes, so they only ever become a text node or the source of an <img>,
// in which the browser runs no script and loads nothing else.

import { request } from "../api.js";
import { fill, h } from "../dom.js";
import { bytes } from "../format.js";
import { address } from "../s3.js";
import { button, card, empty, loaded } from "../ui.js";

const TEXT_BYTES_MAX = 256 * 1024;
const IMAGE_BYTES_MAX = 16 * 1024 * 1024;
/** How each format begins. Many clients store no useful content type. */
const IMAGE_TYPES = Object.entries({
  "image/png": /^\x89PNG/,
  "image/jpeg": /^\xff\xd8\xff/,
  "image/gif": /^GIF8[79]a/,
  "image/webp": /^RIFF.{4}WEBP/s,
  "image/avif": /^.{4}ftypavi[fs]/s,
});

/**
 * The object is read only on request, because a read is logged and can cost egress fees.
 * @param {string} bucket
 * @param {{ key: string, version?: string }} object
 * @param {AbortSignal} signal
 */
export function previewCard(bucket, { key, version }, signal) {
  const [content, target] = [h("div"), address(bucket, key, { versionId: version })];
  const show = () =>
    fill(
      content,
      loaded(signal, () => preview(target, key, signal)),
    );
  return card({ title: "Preview", actions: button("Show preview", show) }, content);
}

/**
 * @param {string} target
 * @param {string} key
 * @param {AbortSignal} signal
 */
async function preview(target, key, signal) {
  const { headers } = await request("HEAD", target, { signal });
  const size = Number(headers.get("content-length"));
  if (!size) return empty("file", "This object is empty", "");
  const read = async (/** @type {number} */ length) => {
    const conditions = { range: `bytes=0-${length - 1}`, "if-match": headers.get("etag") ?? "" };
    const response = await request("GET", target, { headers: conditions, signal, stream: true });
    return new Uint8Array(await response.arrayBuffer());
  };
  const start = await read(TEXT_BYTES_MAX);
  const isCut = start.length < size;
  const isSvg = /^image\/svg/i.test(headers.get("x-console-content-type") ?? "") || /\.svg$/i.test(key);
  const signature = String.fromCharCode(...start.subarray(0, 12));
  const type = IMAGE_TYPES.find(([, pattern]) => pattern.test(signature))?.[0] ?? (isSvg && "image/svg+xml");
  if (type && size > IMAGE_BYTES_MAX)
    return empty("file", "No preview", `This image is larger than ${bytes(IMAGE_BYTES_MAX)}. Download it instead.`);
  const image = type && (await imageOf(new Blob([isCut ? await read(size) : start], { type })));
  if (image) return figure(image, !isSvg && `${image.naturalWidth} × ${image.naturalHeight} pixels`);
  const text = textOf(start, isCut);
  if (text === undefined)
    return empty(
      "file",
      "No preview",
      "This is neither text nor an image that the browser can read. Download it instead.",
    );
  return figure(h("pre", { tabindex: 0 }, text), isCut && `The first ${bytes(start.length)} of ${bytes(size)}`);
}

/**
 * @param {Node} content
 * @param {Child} caption
 */
const figure = (content, caption) =>
  h("figure", "object-preview padded", content, caption && h("figcaption", "muted small", caption));

/**
 * Resolves to `undefined` for a damaged image. With a blob: URL, “Open image in new tab” would give an SVG the console's origin.
 * @param {Blob} blob
 */
async function imageOf(blob) {
  const reader = new FileReader();
  reader.readAsDataURL(blob);
  await new Promise((resolve) => (reader.onloadend = resolve));
  const image = h("img", { src: String(reader.result), alt: "Preview of the object" });
  return image.decode().then(
    () => image,
    () => undefined,
  );
}

/**
 * Returns `undefined` for binary data. Text in an 8-bit encoding has few invalid bytes, and is shown.
 * @param {Uint8Array} data
 * @param {boolean} isCut Whether the last character may be incomplete.
 */
function textOf(data, isCut) {
  const encoding = { "255,254": "utf-16le", "254,255": "utf-16be" }[data.subarray(0, 2).join()] ?? "utf-8";
  const text = new TextDecoder(encoding).decode(data, { stream: isCut });
  const invalid = text.match(/\ufffd/g)?.length ?? 0;
  return text.includes("\0") || invalid > text.length / 10 ? undefined : text;
}
