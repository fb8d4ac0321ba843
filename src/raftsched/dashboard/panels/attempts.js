// Shows an execution's attempts on one time axis, with their fencing tokens, so that users can see whether the handler
// may have run twice.

import { h } from "../lib/dom.js";
import { plural } from "../lib/format.js";
import { SHELL_HANDLER } from "../lib/host-status.js";
import { duration, moment, ms, now } from "../lib/time.js";
import { block, visible } from "../ui/data.js";
import { card, code, empty } from "../ui/layout.js";
import { errorLine } from "../ui/names.js";
import { appearance, badge, executionStatus } from "../ui/status.js";

/** @param {Api.Execution} run */
export function attempts(run) {
  const all = run.attempts;
  if (!all.length) return card("Attempts", undefined, empty("No worker has taken this execution"));
  const spans = all.map(({ lease_time, start_time, end_time }) => {
    const endMs = ms(end_time ?? run.end_time ?? now());
    return [ms(start_time ?? lease_time ?? endMs), endMs];
  });
  const firstMs = Math.min(...spans.flat());
  const lengthMs = Math.max(...spans.flat()) - firstMs;
  /** @param {number} timeMs */
  const x = (timeMs) => `${((timeMs - firstMs) / (lengthMs || 1)) * 100}%`;
  const lastFailure = all.findLast(({ error, outcome }) => error && outcome !== "SNOOZED");
  return card(
    "Attempts",
    `${duration(lengthMs)} from first to last`,
    h("p", {}, verdict(run)),
    h(
      "ol.lines.attempts",
      {},
      all.map((attempt, position) => {
        const [startMs, endMs] = spans[position];
        const outcome = outcomeOf(attempt, run);
        // The execution stores a longer text of the newest error than the attempt does.
        const failed = attempt === lastFailure && run.error ? run : attempt;
        // A command's error quotes the end of its output.
        const isInLog = run.handler === SHELL_HANDLER && !!attempt.output;
        return h(
          "li",
          { class: appearance(outcome).tone },
          h(
            "div.row.spread",
            {},
            h("div.row", {}, h("strong", {}, `Attempt ${attempt.number}`), badge(outcome)),
            h("span.detail", {}, `${moment(startMs)} · ${duration(endMs - startMs)}`),
          ),
          h("svg.span", { "aria-hidden": true }, h("line", { x1: x(startMs), x2: x(endMs), y1: 5, y2: 5 })),
          h(
            "p.detail",
            {},
            `Worker ${attempt.worker || "unknown"}`,
            attempt.token && [" · fencing token ", code(attempt.token)],
            attempt.error_class === "raftsched.Shutdown" && " · released when the worker stopped, which is no failure",
          ),
          failed.error &&
            h(
              "details",
              { open: attempt === lastFailure && !isInLog },
              h("summary", {}, visible(errorLine(failed))),
              block(visible(failed.error)),
            ),
        );
      }),
    ),
  );
}

/**
 * Returns the status to display for an attempt. In the API, an attempt that ends in a wait is SNOOZED.
 * @param {Api.Attempt} attempt @param {Api.Execution} run
 */
function outcomeOf(attempt, run) {
  if (attempt.error_class !== "raftsched.Waiting") return attempt.outcome ?? run.status;
  return run.waiting && attempt === run.attempts.at(-1) ? executionStatus(run) : "WAITED";
}

/**
 * Returns a sentence on whether the handler may have run twice.
 * @param {Api.Execution} run
 */
function verdict({ attempts: all, lost_leases, attempt }) {
  if (lost_leases || all.some(({ outcome }) => outcome === "TIMED_OUT")) {
    return "A lease ended without a report from its worker, so the handler may have run twice. Only the result under the highest fencing token counts.";
  }
  if (all[0].number > 1) return `The latest of ${plural(attempt, "attempt")}. No lease was lost.`;
  return all.length === 1
    ? "One lease, so the handler did not run twice."
    : "Each attempt ended before the next began. No lease was lost.";
}
