// Says what a bulk cancel or delete does to running jobs, flows and workflows. The examples come from the list behind
// the dialog, which may be only one page of the matches.

import { h } from "../lib/dom.js";
import { count, listedFew } from "../lib/format.js";
import { notice } from "../ui/layout.js";
import { hasEnded } from "../ui/status.js";
import { readCleanups } from "./cleanups.js";
import { WITHOUT_A_STEP } from "./end-job.js";

/** @typedef {import("../api/readings.js").Reading<{items: object[], next_cursor: string | null}>} List */

const AFTER_RUNNING =
  "A job is left as it is while it runs, except that a flow can be cancelled. To stop such jobs, pause those that " +
  "recur, cancel their executions on the page Executions, and then repeat this action.";

/**
 * Returns the notices, and whether they are still loading.
 * @param {string} kind @param {List} list
 */
export function furtherEffects(kind, { data }) {
  const endsJobs = kind === "CANCEL_JOBS" || kind === "DELETE_JOBS";
  if (!data || !(endsJobs || kind === "CANCEL_EXECUTIONS")) return undefined;
  const hasMore = !!data.next_cursor;
  const runs = endsJobs ? /** @type {Api.Job[]} */ (data.items).flatMap(({ last_run }) => last_run ?? []) : [];
  const flows = endsJobs
    ? runs
        .filter(({ outcome, attempt }) => attempt && !hasEnded({ status: outcome }))
        .sort((one, other) => Number(!one.waits_for) - Number(!other.waits_for))
    : /** @type {Api.Execution[]} */ (data.items).filter(({ journal }) => journal);
  const { handlers, pending } = readCleanups(
    flows.map(({ execution_id }) => execution_id),
    { once: true },
  );
  const running = runs.filter(({ outcome }) => outcome === "RUNNING" || outcome === "LEASED").length;
  const areRunning = `${hasMore ? "At least " : ""}${count(running)} of them ${running === 1 ? "is" : "are"} running.`;
  const hasSteps = hasMore || data.items.some((item) => Reflect.get(item, "step"));
  const flowEffect = "Unfinished children are cancelled too, and unfinished flows start their cleanups.";
  const notices = [
    running ? notice("warn", areRunning, AFTER_RUNNING) : endsJobs && hasMore && h("p", {}, AFTER_RUNNING),
    handlers.length
      ? notice("warn", `This starts cleanups such as ${listedFew(handlers)}.`, flowEffect)
      : h("p", {}, flowEffect),
    hasSteps && h("p", {}, `This includes any step of a workflow that matches. ${WITHOUT_A_STEP}`),
  ];
  return { notices, pending };
}
