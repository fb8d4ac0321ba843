// A table whose rows become labelled blocks where it is too narrow for its columns.

import { h } from "../lib/dom.js";

/** @import {Child} from "../lib/dom.js" */

/**
 * A column: its heading, a function that renders a cell, and its kind. A `wide` column takes the spare width, a `half`
 * column half of the table, and an `actions` column hides its heading. A `widest` column gets extra width if the table
 * shows arguments.
 * @template T
 * @typedef {[string, (row: T) => Child, ("number" | "wide" | "half" | "widest" | "actions")?]} Column
 */

/** @template T @param {T[]} rows @param {(row: T) => unknown} key @param {(Column<T> | false)[]} wanted */
export function table(rows, key, wanted) {
  const columns = wanted.filter((column) => column !== false);
  const headings = columns.map(([name, , kind]) =>
    h("th", { scope: "col", class: kind }, kind === "actions" ? h("span.unseen", {}, name) : name),
  );
  /** @param {T} row */
  const cells = (row) =>
    columns.map(([name, content, kind]) => h("td", { class: kind, "data-label": name }, content(row)));
  return h(
    "div.table",
    { class: columns.length > 4 && "many" },
    h(
      "table",
      {},
      h("thead", {}, h("tr", {}, headings)),
      h(
        "tbody",
        {},
        rows.map((row) => h("tr", { key: key(row) }, cells(row))),
      ),
    ),
  );
}

/**
 * Returns a compact table for phones. Each row has two lines, or three with `more`, which are truncated at the edge of the screen.
 * @template T @param {T[]} rows @param {(row: T) => unknown} key
 * @param {(row: T) => {name: Child, status: Child, detail: Child, time: Child, more?: Child}} brief
 */
export function briefTable(rows, key, brief) {
  /** @param {T} row */
  function line(row) {
    const { name, status, detail, time, more } = brief(row);
    return h(
      "tr",
      { key: key(row) },
      h("td", {}, name),
      h("td", {}, status),
      h("td.detail", {}, detail),
      h("td.detail", {}, time),
      more && h("td.more", {}, more),
    );
  }
  return h("div.table.brief", {}, h("table", {}, h("tbody", {}, rows.map(line))));
}

/**
 * Returns the content of a cell with a second line in muted text.
 * @param {Child} first @param {Child} second
 */
export const twoLines = (first, second) => [h("div", {}, first), second && h("div.detail", {}, second)];
