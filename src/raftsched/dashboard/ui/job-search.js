// The search for jobs and executions by what their sender knows, and the line that shows this in a list: the job key
// and the beginning of the arguments.

import { status } from "../api/cluster.js";
import { h } from "../lib/dom.js";
import { SHELL_HANDLER } from "../lib/host-status.js";
import { route } from "../lib/route.js";
import { visible } from "./data.js";
import { filter, pairFilter } from "./filters.js";

// The cluster levels from which bulk actions can match workflow steps, and handlers, keys and payloads. Below such a
// level, lists do not match these either, so that a list shows exactly the items that its bulk actions affect. Nor do
// they ask for previews, because the request may reach a node of an earlier release, which refuses unknown parameters.
const STEPS_LEVEL = 3;
const CONTENTS_LEVEL = 5;
const ARGUMENT_LEVEL = 6;
const RANKING_LEVEL = 6;
const HOST_JOBS_LEVEL = 8;
const WAITING_FLOWS_LEVEL = 8;
const TEXT_MAX_LENGTH = 200;
// A preview is not JSON: it may be cut off, and its escapes are decoded.
const PREVIEWED_COMMAND = /^{"command": ?"(.*?)(?:", ?"(?:stdin|env|user)":|"}$|$)/s;

const level = () => status().data?.level ?? 0;

/** Whether the functions of this file know the cluster's level. Until then, a list must not be requested. */
export const isLevelKnown = () => !status().pending;

/**
 * Returns the inputs for an argument's exact value, and for a part of any text.
 * @param {string} [name] the query parameter of the text
 */
export function jobSearch(name = "q") {
  const placeholder = level() >= CONTENTS_LEVEL ? "Task, name, argument or key" : "Job name or step";
  const part = filter(`Search: ${placeholder}`, name, {
    type: "search",
    placeholder,
    maxlength: TEXT_MAX_LENGTH,
    "aria-keyshortcuts": "/",
  });
  const hasExact = level() >= ARGUMENT_LEVEL || !!route().query.argument;
  return [hasExact && pairFilter("argument", "Exactly: id=42"), part];
}

/** Returns the part of a text that the user has typed into `jobSearch`. */
export const searchedText = (name = "q") => route().query[name]?.trim();

export const isSearching = (name = "q") => !!(searchedText(name) || route().query.argument);

/** Returns the filter fields for `jobSearch`. An argument is sent at any level: without it, more items would match. */
export const searchFields = (name = "q") => ({ arguments: namedValue(route().query.argument), ...textFields(name) });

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

/** @param {string} name */
function textFields(name) {
  const text = searchedText(name);
  if (!text) return {};
  return level() >= CONTENTS_LEVEL ? { text } : { name_contains: text, search_steps: level() >= STEPS_LEVEL };
}

/** Returns the options of `read` for a list with `jobSearch`. A search goes on until it ends or the user stops it. */
export const searchOptions = (name = "q") => (isSearching(name) ? { pages: Number.POSITIVE_INFINITY } : {});

/** Returns the request field that makes a list include what `argumentsLine` shows. */
export const previews = () => ({ payload_previews: level() >= CONTENTS_LEVEL });

/** Returns the request field that asks for the largest failure groups, each counted over all executions. */
export const ranked = () => ({ ranked: level() >= RANKING_LEVEL || undefined });

/** Whether every node can find the jobs of hosts without a search of all jobs. */
export const findsHostJobs = () => level() >= HOST_JOBS_LEVEL;

/** Whether every node can count and list the flows that are waiting. */
export const findsWaitingFlows = () => level() >= WAITING_FLOWS_LEVEL;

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
