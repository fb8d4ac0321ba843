// The ribbon: one cell for each scheduled time, oldest first. Its caption describes the cell that the reader points at.

import { h } from "../lib/dom.js";
import { roughly } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { icon } from "../ui/icon.js";
import { rove } from "../ui/roving.js";
import { badge, look } from "../ui/status.js";

/**
 * A cell stands for several `times` if they were skipped together.
 * @typedef {{key: string, status: string | null, when: string, note: string, href: string, current?: boolean,
 *   times?: number}} Cell
 */

let pointedKey = "";

/** @param {Cell[]} cells at least one, newest first */
export function ribbon(cells) {
  const pointed = cells.find(({ key }) => key === pointedKey) ?? cells.find(({ current }) => current) ?? cells[0];
  return [
    h(
      "div.ribbon",
      {
        role: "toolbar",
        "aria-label": "Scheduled times, oldest first",
        onkeydown: rove,
        onmouseleave: () => point(""),
      },
      cells.toReversed().map((cell) => cellLink(cell, cell === pointed)),
    ),
    h("p.caption", {}, badge(pointed.status), h("strong", {}, pointed.when), h("span.muted", {}, pointed.note)),
  ];
}

/** @param {string} key */
function point(key) {
  pointedKey = key;
  redraw();
}

/** @param {Cell} cell @param {boolean} isPointed */
function cellLink({ key, status, when, note, href, current, times = 1 }, isPointed) {
  const { tone, shape, label } = look(status);
  return h(
    "a",
    {
      key,
      href,
      class: `${tone} ${shape} ${times > 1 ? "range" : ""}`,
      tabindex: isPointed ? 0 : -1,
      "aria-current": current,
      "aria-label": `${when}: ${label}. ${note}`,
      onfocus: () => point(key),
      onmouseenter: () => point(key),
    },
    icon(shape),
    times > 1 && roughly(times),
  );
}
