// Names the cleanups that start if flows are cancelled or deleted.

import { read } from "../api/readings.js";
import { listedFew } from "../lib/format.js";
import { visible } from "../ui/data.js";
import { notice } from "../ui/layout.js";
import { hasEnded } from "../ui/status.js";

const FLOWS_READ = 10;

/**
 * Returns the handlers of the first flows' cleanups. `isComplete` is false if there may be others.
 * @param {(string | null)[]} ids of unfinished executions @param {import("../api/readings.js").Options} [options]
 */
export function readCleanups(ids, options) {
  const readings = ids
    .slice(0, FLOWS_READ)
    .map((execution_id) => read("GET /api/executions/{execution_id}/journal", { execution_id, unused: true }, options));
  const entries = readings.flatMap(({ data }) => data?.items ?? []);
  return {
    handlers: [...new Set(entries.map(({ handler }) => visible(handler)))],
    pending: readings.some(({ pending }) => pending),
    isComplete: ids.length <= FLOWS_READ && readings.every(({ data }) => data && !data.next_cursor),
  };
}

/**
 * Returns the warning for a dialog that cancels these executions, and whether it is still loading.
 * @param {Api.Execution[]} runs
 */
export function cleanupWarning(runs) {
  const flows = runs.filter((run) => run.journal && !hasEnded(run));
  const { handlers, pending, isComplete } = readCleanups(flows.map(({ execution_id }) => execution_id));
  const title = handlers.length
    ? `This starts ${listedFew(handlers)}${isComplete ? "" : ", and any other cleanup"}.`
    : !isComplete && !pending && "This starts any cleanup that a flow has named.";
  return { pending, notice: title && notice("warn", title, "A flow names such a cleanup for the case of its cancel.") };
}
