// The search for jobs and executions by what their sender knows, and the line that shows this in a list: the job key
// and the beginning of the arguments.

import { h } from "../lib/dom.js";
import { SHELL_HANDLER } from "../lib/host-status.js";
import { route } from "../lib/route.js";
import { MINUTE_MS } from "../lib/time.js";
import { visible } from "./data.js";
import { filter, pairFilter } from "./filters.js";

const TEXT_MAX_LENGTH = 200;
// A preview is not JSON: it may be cut off, and its escapes are decoded.
const PREVIEWED_COMMAND = /^{"command": ?"(.*?)(?:", ?"(?:stdin|env|user)":|"}$|$)/s;

/**
 * Returns the inputs for an argument's exact value, and for a part of any text.
 * @param {string} [name] the query parameter of the text
 */
export function jobSearch(name = "q") {
  const placeholder = "Task, name, argument or key";
  const part = filter(`Search: ${placeholder}`, name, {
    type: "search",
    placeholder,
    maxlength: TEXT_MAX_LENGTH,
    "aria-keyshortcuts": "/",
  });
  return [pairFilter("argument", "Exactly: id=42"), part];
}

/** Returns the part of a text that the user has typed into `jobSearch`. */
export const searchedText = (name = "q") => route().query[name]?.trim();

/** Returns the searched text if it may be the id of a job or an execution. */
export const searchedId = () => /^#?([1-9]\d{0,17})$/.exec(searchedText() ?? "")?.[1];

/** The options of `read` for finding out whether the `searchedId` exists. Most numbers are no id, so errors are ignored. */
export const LOOKUP = { typed: true, everyMs: MINUTE_MS };

export const isSearching = (name = "q") => !!(searchedText(name) || route().query.argument);

/** Returns the filter fields for `jobSearch`. */
export function searchFields(name = "q") {
  const text = searchedText(name);
  return { arguments: namedValue(route().query.argument), ...(text && { text }) };
}

/** Turns "plan=pro" into {plan: "pro"}. @param {string | undefined} text */
export function namedValue(text) {
  const [name, ...value] = text?.split("=") ?? [];
  return text ? { [name.trim()]: value.join("=").trim() } : undefined;
}

/**
 * Converts the filter of a bulk action to the query of its list. A list takes no condition from anywhere else, so that
 * the action cannot lack one.
 * @template {{arguments?: Record<string, string>, labels?: Record<string, string>}} F @param {F} where
 */
export function asQuery({ arguments: wanted, labels, ...others }) {
  const pairs = (values = {}) => Object.entries(values).map((pair) => pair.join("="));
  return { ...others, arguments: pairs(wanted), labels: pairs(labels) };
}

/** Returns the options of `read` for a list with `jobSearch`. A search goes on until it ends or the user stops it. */
export const searchOptions = (name = "q") => (isSearching(name) ? { pages: Number.POSITIVE_INFINITY } : {});

/** @param {string} text */
const oneLine = (text) => visible(text).replace(/\s+/g, " ");

/**
 * Shows the job key and the beginning of the payload on one line, or nothing if there is neither. Each is isolated, so
 * that right-to-left text does not move its neighbours.
 * @param {{key?: string, job_key?: string, payload_preview?: string, handler?: string}} subject
 */
export function argumentsLine({ job_key, key = job_key, payload_preview = "", handler }) {
  const command = handler === SHELL_HANDLER && payload_preview.match(PREVIEWED_COMMAND)?.[1];
  const preview = payload_preview === "{}" ? "" : oneLine(command || payload_preview);
  if (!key && !preview) return undefined;
  const title = [key && `Job key: ${oneLine(key)}`, preview].filter(Boolean).join("\n");
  return h(
    "div.arguments",
    { title },
    key && h("span.job-key", {}, h("span.muted", {}, "key "), h("bdi", { dir: "ltr" }, oneLine(key))),
    preview && h("bdi", { dir: "ltr" }, preview),
  );
}
