// Shows a payload or a result, which the API sends as JSON, as text or in base64.

import { Problem } from "../api/client.js";
import { h } from "../lib/dom.js";
import { card } from "./layout.js";

/** A browser takes seconds to lay out megabytes of text. */
const SHOWN_CHARACTERS = 300_000;

/** @typedef {{text: string, form: "JSON" | "Text" | "Base64", type?: string}} Data */

/** @param {object} owner @param {"payload" | "result" | "value"} name @returns {Data | undefined} */
export function dataOf(owner, name) {
  const [json, text, base64] = ["", "_text", "_base64"].map((suffix) => Reflect.get(owner, name + suffix));
  const type = Reflect.get(owner, "content_type");
  if (text !== undefined) return { text, form: "Text", type };
  if (base64 !== undefined) return { text: base64, form: "Base64", type };
  return json === null || json === undefined ? undefined : { text: JSON.stringify(json, null, 2), form: "JSON", type };
}

/**
 * Returns the request fields for an edited payload. Throws a Problem if the text is invalid JSON.
 * @param {string} text @param {Data | undefined} original
 */
export function payloadFields(text, original) {
  if (original?.form === "Base64") return { payload_base64: text };
  if (original?.form === "JSON" && text) requireJson(text, "payload");
  return { payload_text: text };
}

/** @param {string} text @param {string} noun what the error calls the text */
export function requireJson(text, noun) {
  try {
    JSON.parse(text);
  } catch (error) {
    throw new Problem(400, `The ${noun} is not valid JSON: ${/** @type {Error} */ (error).message}`);
  }
}

/**
 * Replaces control characters and bidirectional overrides with escape sequences. Tabs and newlines are kept.
 * @param {string} text
 */
export const visible = (text) =>
  text.replaceAll("\r\n", "\n").replace(/(?![\t\n])[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, (found) => {
    const code = found.charCodeAt(0).toString(16);
    return code.length > 2 ? `\\u${code}` : `\\x${code.padStart(2, "0")}`;
  });

/** @param {string} text */
export const block = (text) => h("pre", { tabindex: 0 }, text);

/** @param {string} text */
const start = (text) => [
  block(visible(text.slice(0, SHOWN_CHARACTERS))),
  text.length > SHOWN_CHARACTERS && h("p.detail", {}, "This is only the beginning. The API and the CLI return all."),
];

/** @param {string} title @param {Data | undefined} data @param {string} [note] */
export const dataCard = (title, data, note) =>
  card(title, data?.form, data ? start(data.text) : h("p.muted", {}, "Empty"), note && h("p.detail", {}, note));
