// Shows an attempt's output as a log, which follows its end unless the user has scrolled up, and searches and saves it.

import { logOf, shownLog } from "../api/output.js";
import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { route } from "../lib/route.js";
import { matchingLines } from "../lib/terminal.js";
import { visible } from "../ui/data.js";
import { filter } from "../ui/filters.js";
import { card } from "../ui/layout.js";

/** @import {Log} from "../api/output.js" */
/** @import {View} from "../lib/dom.js" */
/** @import {Line} from "../lib/terminal.js" */

const NEAR_END_PIXELS = 8;

// The attempt that the user has chosen. Without a choice, the card moves on to each new attempt.
let chosen = { execution: "", token: "" };

// The latest search, which is repeated only if its `key` changes.
let searched = { key: "", ...matchingLines("", " ") };

/**
 * The views of the lines that have ended. `render` skips a view that it has drawn before.
 * @type {WeakMap<Line, View>}
 */
const lineViews = new WeakMap();

/** @param {Api.GetExecutionResponse} run */
export function outputCard(run) {
  const execution = run.execution_id ?? "";
  const all = run.attempts.map(({ number, token, outcome, output }) => ({ number, token, runs: !outcome, output }));
  // An attempt has no record if the cluster has stopped it, or while it has returned and waits for its children.
  const mayLackRecord = run.status === "CANCELLED" || run.status === "SNOOZED";
  if (mayLackRecord && run.token && all.every(({ token }) => token !== run.token))
    all.push({ number: run.attempt, token: run.token, runs: false, output: "…" });
  const watched = shownLog();
  const attempt =
    all.find(({ token }) => chosen.execution === execution && token === chosen.token) ??
    all.findLast(({ runs, output, token }) => runs || output || (token === watched?.token && watched.version));
  if (!attempt?.token) return undefined;
  const log = logOf(execution, attempt.token, run.index);
  /** @param {{target: HTMLSelectElement}} event */
  const onchange = ({ target }) => {
    chosen = { execution, token: target.value };
    redraw();
  };
  const options = all.map(({ number, token }) => {
    const isRepeated = all.some((other) => other.number === number && other.token !== token);
    const label = `Attempt ${number}${isRepeated ? `, token ${token}` : ""}`;
    return h("option", { key: token, value: token, selected: token === attempt.token }, label);
  });
  const nothing = attempt.runs ? "No output yet" : "No output is kept of this attempt";
  return card(
    "Output",
    [
      attempt.runs && !log.remark && "Live",
      !log.followsEnd && h("button", { type: "button", onclick: () => scrollToEnd(log) }, "Jump to the end"),
      all.length > 1 && h("select", { "aria-label": "Attempt", onchange }, options),
    ],
    log.pending && h("div.loading", {}, h("span.unseen", {}, "Loading")),
    log.terminal.isEmpty
      ? !log.pending && !log.remark && h("p.muted", {}, nothing)
      : searchableLines(log, `execution-${execution}-attempt-${attempt.number}.log`),
    log.remark && h("p.detail", { role: "status" }, log.remark),
  );
}

/** @param {Log} log @param {string} fileName */
function searchableLines(log, fileName) {
  const { find } = route().query;
  const key = `${log.token} ${log.version} ${find}`;
  if (find && searched.key !== key) searched = { key, ...matchingLines(log.text, find) };
  return [
    h(
      "div.row",
      {},
      filter("Search the output", "find", { type: "search", verbatim: true }),
      h("button", { type: "button", onclick: () => download(log.text, fileName) }, "Download"),
      h("span.muted", { role: "status" }, find && plural(searched.found, "matching line")),
    ),
    find ? searched.found > 0 && lines(log, searched.terminal) : lines(log, log.terminal),
  ];
}

/** @param {string} text @param {string} fileName */
function download(text, fileName) {
  const url = URL.createObjectURL(new Blob([text], { type: "text/plain" }));
  Object.assign(document.createElement("a"), { href: url, download: fileName }).click();
  URL.revokeObjectURL(url);
}

/** @param {Log} log @param {Log["terminal"]} terminal */
function lines(log, { head, dropped, droppedGapBytes, tail, current }) {
  /** @param {{target: HTMLElement}} event */
  const onscroll = ({ target }) => {
    const isAtEnd = target.scrollHeight - target.scrollTop - target.clientHeight < NEAR_END_PIXELS;
    if (isAtEnd !== log.followsEnd) redraw();
    log.followsEnd = isAtEnd;
  };
  return h(
    "pre.log",
    { key: `${log.token} ${route().query.find}`, tabindex: 0, onscroll },
    head.map(endedLine),
    dropped > 0 && h("span.gap", {}, `${plural(dropped, "line")} not shown here; search or download the output`),
    droppedGapBytes > 0 && gap(droppedGapBytes),
    tail.map(endedLine),
    current.pieces.length > 0 && lineView(current),
    // Each version has a new element, so `mounted` runs whenever the log has grown.
    h("span", { key: log.version, mounted: () => log.followsEnd && scrollToEnd(log) }),
  );
}

/** @param {Log} log */
function scrollToEnd(log) {
  const element = document.querySelector("pre.log");
  element?.scrollTo(0, element.scrollHeight);
  if (!log.followsEnd) redraw();
  log.followsEnd = true;
}

/** @param {Line} line */
function endedLine(line) {
  const view = lineViews.get(line) ?? lineView(line);
  lineViews.set(line, view);
  return view;
}

/** @param {Line} line */
function lineView({ number, pieces, omittedBytes }) {
  if (omittedBytes) return gap(omittedBytes, number);
  const styled = pieces.map(({ text, style }) => (style ? h("span", { class: style }, visible(text)) : visible(text)));
  return h("span", { key: number }, styled, "\n");
}

/** @param {number} omittedBytes @param {number} [key] */
const gap = (omittedBytes, key) => h("span.gap", { key }, `${plural(omittedBytes, "byte")} omitted`);
