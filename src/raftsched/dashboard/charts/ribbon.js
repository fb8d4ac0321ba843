// Draws a ribbon: a strip with one coloured cell for each scheduled time, oldest first. The caption below it describes
// the cell that has the pointer or the focus.

import { h } from "../lib/dom.js";
import { roughly } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { icon } from "../ui/icon.js";
import { moveFocus } from "../ui/roving.js";
import { appearance, badge } from "../ui/status.js";

/**
 * One cell of a ribbon. `times` is above 1 if the cell represents several scheduled times that were skipped together.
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
        onkeydown: moveFocus,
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
  const { tone, shape, label } = appearance(status);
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
