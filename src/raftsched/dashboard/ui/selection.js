// Describes the filter of a bulk action.

import { words } from "../lib/format.js";
import { visible } from "./data.js";

/** @type {Record<string, string>} */
const LABELS = { arguments: "Argument is exactly", text: "Task, name, argument or key contains", key: "Job key" };

/**
 * Returns the conditions that are set, each as a label and a value.
 * @param {{jobs?: object | null, executions?: object | null}} selection
 */
export function conditions({ jobs, executions }) {
  return Object.entries({ ...jobs, ...executions })
    .map(([name, value]) => [LABELS[name] ?? words(name), visible(shown(value))])
    .filter(([, value]) => value);
}

/** @param {unknown} value */
function shown(value) {
  if (!value) return "";
  if (value === true) return "Yes";
  if (Array.isArray(value)) return value.map(words).join(" or ");
  return value instanceof Object
    ? Object.entries(value)
        .map((pair) => pair.join("="))
        .join(", ")
    : String(value);
}
