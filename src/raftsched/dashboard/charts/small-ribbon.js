// Draws a job's latest occurrences as a row of small bars, for the job list. Failures are tall and skips are flat, so
// the chart can be read without colour.

import { h } from "../lib/dom.js";
import { moment } from "../lib/time.js";
import { appearance, runStatus, skipReason } from "../ui/status.js";

export const SMALL_RIBBON_CELLS = 14;
const STEP = 8;
const HEIGHTS = { bad: 20, warn: 17, good: 13, busy: 9, plain: 4 };

/** @param {Api.Run[]} runs newest first */
export function smallRibbon(runs) {
  const cells = runs
    .flatMap((run) => Array.from({ length: Math.min(run.skip_count || 1, SMALL_RIBBON_CELLS) }, () => cell(run)))
    .slice(0, SMALL_RIBBON_CELLS);
  const width = SMALL_RIBBON_CELLS * STEP;
  const summary = `Newest first: ${cells.map(({ label }) => label).join(", ") || "none"}`;
  return h(
    "svg.small-ribbon",
    { width, height: HEIGHTS.bad, role: "img", "aria-label": summary },
    h("path", { d: `M0 ${HEIGHTS.bad - 1}H${width - cells.length * STEP}` }),
    cells.map(({ tone, title, height }, back) =>
      h(
        "rect",
        { class: tone, x: width - (back + 1) * STEP, y: HEIGHTS.bad - height, width: STEP - 2, height, rx: 1.5 },
        h("title", {}, title),
      ),
    ),
  );
}

/** @param {Api.Run} run */
function cell(run) {
  const { scheduled_for, skip_reason, skip_count, error } = run;
  const { tone, label } = appearance(runStatus(run));
  const when = `${skip_count > 1 ? "Until " : ""}${moment(scheduled_for ?? 0)}`;
  return {
    tone,
    label,
    height: HEIGHTS[tone],
    title: `${when}: ${label}\n${skip_reason ? skipReason(skip_reason) : error}`,
  };
}
