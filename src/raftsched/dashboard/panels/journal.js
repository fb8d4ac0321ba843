// Shows an execution's journal on a timeline. A spawn opens to a sample of its children, and a child to its own
// journal. Only the open rows are read, so the cost does not depend on the size of the journal or of the tree.

import { read } from "../api/readings.js";
import { timeline } from "../charts/timeline.js";
import { h } from "../lib/dom.js";
import { count, listed, words } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { hrefWith, route } from "../lib/route.js";
import { now } from "../lib/time.js";
import { block, dataOf, visible } from "../ui/data.js";
import { card, code, link } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { className, errorLine, jobLink } from "../ui/names.js";
import { appearance, badge, hasEnded, isSleep } from "../ui/status.js";
import { at } from "../ui/times.js";
import { countsText } from "./children.js";

/** @import {Row} from "../charts/timeline.js" */
/** @import {Reading} from "../api/readings.js" */

const ENTRIES_SHOWN = 40;
const ENTRIES_OF_CHILD = 10;
const CHILDREN_SHOWN = 6;
const SPAWNS_OPEN = 3;
const LINE_LENGTH = 120;

/**
 * Whether a row is open, by its key, for the rows that the user has opened or closed.
 * @type {Map<string, boolean>}
 */
const choices = new Map();

/** @param {Api.Execution} run */
export function journalCard(run) {
  const total = run.journal?.entries;
  if (!total) return undefined;
  const chosen = Number.parseInt(route().query.entry ?? "", 10);
  const start = chosen >= 0 && chosen < total ? chosen : newestStart(total, ENTRIES_SHOWN);
  return card(
    "Steps",
    !!run.children?.total && [
      link("All children", "jobs", { parent: run.job_id ?? "" }),
      h("span", {}, countsText(run.children)),
    ],
    (start > 0 || total > ENTRIES_SHOWN) && pager(start, total),
    loaded(readEntries(run, start, ENTRIES_SHOWN), ({ items }) =>
      timeline(entryRows(run, items.slice(0, ENTRIES_SHOWN), 0)),
    ),
  );
}

/**
 * Returns where the last page begins. It moves by half a page at a time, so a growing journal rarely loads anew.
 * @param {number} total @param {number} limit
 */
const newestStart = (total, limit) => Math.max(0, Math.ceil((total - limit) / (limit / 2)) * (limit / 2));

/** @param {Api.Execution} run @param {number} start @param {number} limit */
const readEntries = ({ execution_id }, start, limit) =>
  read("GET /api/executions/{execution_id}/journal", { execution_id, start, limit });

/** @param {number} start @param {number} total */
function pager(start, total) {
  const end = Math.min(start + ENTRIES_SHOWN, total);
  /** @param {string} text @param {number} [entry] */
  const to = (text, entry) => h("a", { href: hrefWith({ entry: entry?.toString() }) }, text);
  return h(
    "nav.row.links",
    { "aria-label": "Pages of the steps" },
    h("span.muted", {}, `${end - start} of ${count(total)} rows`),
    start > 0 && [to("First", 0), to("Earlier", Math.max(0, start - ENTRIES_SHOWN))],
    end < total && [to("Later", end), to("Newest")],
  );
}

/** @param {Api.Execution} run @param {Api.JournalEntry[]} entries @param {number} depth @returns {Row[]} */
function entryRows(run, entries, depth) {
  const spawns = entries.filter(({ type, children }) => type === "SPAWN" && children?.total);
  /** @param {Api.JournalEntry} spawn */
  const urgency = ({ children }) => (children?.unfinished ? 2 : children?.failed ? 1 : 0);
  const open = spawns.toSorted((one, other) => urgency(one) - urgency(other)).slice(-SPAWNS_OPEN);
  return entries.flatMap((entry) => {
    const row = entryRow(run, entry, depth, isRetried(entry, entries));
    if (spawns.includes(entry)) row.branch = branch(row, `Children of row ${entry.position}`, open.includes(entry));
    return [row, ...(row.branch?.isOpen ? childRows(run, entry, row) : [])];
  });
}

/**
 * Whether the entry is a step's try after which these entries have a pause or another try.
 * @param {Api.JournalEntry} entry @param {Api.JournalEntry[]} entries
 */
const isRetried = ({ type, name, repeat }, entries) =>
  type === "STEP" &&
  entries.some((other) =>
    other.type === "STEP"
      ? other.name === name && other.repeat > repeat
      : other.signals[0] === `raftsched.sleep/${name}` && other.repeat === repeat,
  );

/**
 * @param {Api.Execution} run @param {Api.JournalEntry} entry @param {number} depth @param {boolean} retried
 * @returns {Row}
 */
function entryRow(run, entry, depth, retried) {
  const { position, type, children, error } = entry;
  const status = entryStatus(run, entry);
  const { tone } = appearance(status);
  const sleeps = isSleep(entry.signals[0]);
  const kind = sleeps ? "Sleep" : type === "SPAWN" ? "Children" : words(type ?? "");
  const notes = [
    type === "STEP" && (retried || entry.repeat > 0) && `Try ${entry.repeat + 1}`,
    children && !entry.signals.length && type !== "CANCEL" && (children.total ? countsText(children) : "No children"),
    type === "CLEANUP" && (entry.handler ? `A cancel starts ${visible(entry.handler)}` : "Withdrawn"),
    entry.fail_fast && "Ends at the first failure",
    entry.signal && entry.signals.length > 1 && `Got ${visible(quoted(entry.signal))}`,
    tone === "busy" && entry.deadline && [sleeps ? "Ends on " : "Times out on ", at(entry.deadline)],
  ].filter(Boolean);
  return {
    key: `${run.execution_id}/${position}`,
    depth,
    tone: entry.handled && !sleeps ? "warn" : tone,
    title: [
      h("span", {}, h("span.muted", {}, `${position}. ${kind} `), h("strong", {}, visible(entryName(entry)))),
      status && badge(status),
      !sleeps && !retried && ["FAILED", "TIMED_OUT"].includes(entry.outcome ?? "") && handledBadge(entry),
    ],
    detail: [
      notes.length > 0 &&
        h(
          "p.detail",
          {},
          notes.map((text, place) => [place > 0 && " · ", text]),
        ),
      valueLine(entry, "value"),
      error && errorText(error.message, error.error_class),
    ],
    start: entry.start_time,
    end: tone === "busy" ? now() : status && entry.end_time,
  };
}

/** @param {Api.JournalEntry} entry */
function entryName({ type, name, signals, sleep }) {
  if (type !== "WAIT") return name;
  if (!isSleep(signals[0])) return `for ${listed(signals.map(quoted), "or") || "children"}`;
  const step = signals[0].split("/").slice(1).join("/");
  return step ? `before retrying ${step}` : (sleep?.name ?? "");
}

/** @param {string} name */
const quoted = (name) => `“${name}”`;

/**
 * Returns the status of a step or a wait. The other entries cannot fail, and take no time.
 * @param {Api.Execution} run @param {Api.JournalEntry} entry
 */
function entryStatus(run, { type, outcome, signals }) {
  if (type !== "STEP" && type !== "WAIT") return null;
  // In rows that earlier releases wrote, a sleep ends as a timeout.
  if (outcome === "TIMED_OUT" && isSleep(signals[0])) return "DONE";
  if (outcome !== "PENDING") return type === "WAIT" && outcome === "FAILED" ? "CHILD_FAILED" : outcome;
  if (type === "WAIT") return hasEnded(run) ? "NO_OUTCOME" : "PENDING";
  return run.status === "RUNNING" || run.status === "LEASED" ? "RUNNING" : "NO_OUTCOME";
}

/** @param {{handled: boolean}} failure */
function handledBadge({ handled }) {
  const title = `The handler has ${handled ? "" : "not "}gone past this failure`;
  return h("span.badge.plain", { title }, handled ? "Handled" : "Not handled");
}

/** @param {Api.Execution} run @param {Api.JournalEntry} entry @param {Row} above */
function childRows({ execution_id, job_id }, { spawn, children }, above) {
  const request = { execution_id, spawn, sample: true, with_results: true, limit: CHILDREN_SHOWN };
  return loadedRows(read("GET /api/executions/{execution_id}/children", request), above, ({ items }) => {
    const more = (children?.total ?? 0) - items.length;
    return [
      ...items.flatMap((child) => childTree(child, above.depth + 1)),
      ...(more > 0 ? note(above, link(`And ${count(more)} more`, "jobs", { parent: job_id ?? "" })) : []),
    ];
  });
}

/** @param {Api.Child} child @param {number} depth @returns {Row[]} */
function childTree(child, depth) {
  const { execution_id, job_id, status } = child;
  /** @type {Row} */
  const row = {
    key: `job ${job_id}`,
    depth,
    tone: child.handled ? "warn" : appearance(status).tone,
    title: [
      execution_id ? link(`${child.handler} #${job_id}`, `runs/${execution_id}`) : jobLink(child),
      badge(status),
      status === "DEAD_LETTER" && handledBadge(child),
    ],
    detail: [
      child.children && h("p.detail", {}, `Children: ${countsText(child.children)}`),
      child.journal?.warning && h("p.detail.warn.inked", {}, `Warning: ${visible(child.journal.warning)}`),
      valueLine(child, "result"),
      child.error !== "cancelled" && errorText(child.error, "", child.error_line),
    ],
    start: child.fire_time,
    end: status === "ACTIVE" ? now() : child.end_time,
  };
  if (child.journal?.entries) row.branch = branch(row, `Steps of job ${job_id}`, false);
  if (!row.branch?.isOpen) return [row];
  const start = newestStart(child.journal?.entries ?? 0, ENTRIES_OF_CHILD);
  const below = loadedRows(read("GET /api/executions/{execution_id}", { execution_id }), row, (run) =>
    loadedRows(readEntries(run, start, ENTRIES_OF_CHILD), row, ({ items }) => [
      ...(start ? note(row, link(`${count(start)} earlier rows`, `runs/${execution_id}`)) : []),
      ...entryRows(run, items, depth + 1),
    ]),
  );
  return [row, ...below];
}

/** @param {Row} row @param {string} label @param {boolean} byDefault */
function branch({ key }, label, byDefault) {
  const isOpen = choices.get(key) ?? byDefault;
  function toggle() {
    choices.set(key, !isOpen);
    redraw();
  }
  return { label, isOpen, toggle };
}

/** @template T @param {Reading<T>} reading @param {Row} above @param {(data: T) => Row[]} show */
const loadedRows = ({ data, problem }, above, show) =>
  data ? show(data) : note(above, problem?.message ?? "Loading…");

/** @param {Row} above @param {import("../lib/dom.js").Child} text @returns {Row[]} */
const note = ({ key, depth }, text) => [{ key: `${key} note`, depth: depth + 1, title: h("span.detail", {}, text) }];

/** @param {{encoding: string | null}} owner @param {"value" | "result"} name */
function valueLine(owner, name) {
  const data = dataOf(owner, name);
  // The API sends the JSON value null, the result of most steps, as text.
  if (!data || (data.text === "null" && owner.encoding !== "TEXT")) return undefined;
  const text = data.form === "Base64" ? `Base64: ${data.text}` : data.text;
  const line = text.replace(/\n */g, " ");
  return folded(line, text, data.form === "Text" && line !== text);
}

/** @param {string} message @param {string} errorClass @param {string} [error_line] */
function errorText(message, errorClass, error_line) {
  const text = !errorClass || message.includes(className(errorClass)) ? message : `${errorClass}: ${message}`;
  return text && folded(errorLine({ error: text, error_line }), text, text.trim().includes("\n"));
}

/**
 * Shows one line, which opens to the whole text if that has more.
 * @param {string} line @param {string} text @param {boolean} hasMore
 */
function folded(line, text, hasMore) {
  if (!hasMore && line.length <= LINE_LENGTH) return h("p.muted", {}, code(visible(line)));
  return h("details", {}, h("summary", {}, code(visible(line.slice(0, LINE_LENGTH)))), block(visible(text)));
}
