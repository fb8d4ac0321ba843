// A tree of rows, each with a bar on one shared time axis.

import { h } from "../lib/dom.js";
import { duration, moment, ms } from "../lib/time.js";
import { icon } from "../ui/icon.js";

/** @import {Child} from "../lib/dom.js" */
/** @import {Instant} from "../lib/time.js" */

/**
 * @typedef {object} Row
 * @property {string} key
 * @property {number} depth
 * @property {Child} title
 * @property {Child} [detail]
 * @property {import("../ui/layout.js").Tone} [tone]
 * @property {Instant | null} [start] a row without it has no bar
 * @property {Instant | null} [end] a row without it has a dot at its start
 * @property {{label: string, isOpen: boolean, toggle: () => void}} [branch] shows and hides the rows below this one
 */

const INDENT_REM = 1.1;
const MAX_INDENTS = 6;

/** @param {Row[]} rows */
export function timeline(rows) {
  const times = rows.flatMap(({ start, end }) => (start ? [ms(start), ms(end ?? start)] : []));
  const firstMs = Math.min(...times);
  const lengthMs = Math.max(...times) - firstMs;
  /** @param {Instant} time */
  const x = (time) => `${((ms(time) - firstMs) / (lengthMs || 1)) * 100}%`;
  /** @param {Row} row */
  const line = ({ key, depth, title, detail, tone, start, end, branch }) =>
    h(
      "li",
      { key, class: tone, "aria-level": depth + 1 },
      h(
        "div.label.row",
        { style: { marginLeft: `${Math.min(depth, MAX_INDENTS) * INDENT_REM}rem` } },
        branch &&
          h(
            "button",
            { type: "button", "aria-label": branch.label, "aria-expanded": branch.isOpen, onclick: branch.toggle },
            icon("chevron"),
          ),
        title,
        detail,
      ),
      !!start &&
        h(
          "div.track",
          { title: [start, end].flatMap((time) => (time ? [moment(time)] : [])).join(" to ") },
          h(
            "svg.span",
            { "aria-hidden": true },
            h("line", { x1: x(start), x2: x(end ?? start), y1: "50%", y2: "50%" }),
          ),
          h("span.detail.number", {}, end && duration(ms(end) - ms(start))),
        ),
    );
  return h(
    "div.timeline",
    {},
    times.length > 0 &&
      h("p.axis.detail.row.spread", {}, h("span", {}, moment(firstMs)), h("span", {}, `${duration(lengthMs)} later`)),
    h("ol.lines", {}, rows.map(line)),
  );
}
