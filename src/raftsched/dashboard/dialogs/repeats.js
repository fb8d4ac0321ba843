// Warns that a new run repeats what an execution has done already.

import { read } from "../api/readings.js";
import { mayUseQueue } from "../api/rights.js";
import { listedFew } from "../lib/format.js";
import { visible } from "../ui/data.js";
import { notice } from "../ui/layout.js";
import { isDeadFlow, replayAction } from "./replay.js";

const ENTRIES_READ = 100;

/**
 * Returns the warning for a dialog that starts a new run beside an execution, and whether it is still loading. After a
 * replay, the warning is about the last replay, which has continued the execution's work.
 * @param {string | null} execution_id @param {boolean} isSameWork false if the new run is for another tick
 * @param {Api.Execution} [replayed] the dead letter that the execution has replayed
 * @returns {{pending: boolean, notice?: import("../lib/dom.js").Child}}
 */
export function repeatWarning(execution_id, isSameWork, replayed) {
  const reading = read("GET /api/executions/{execution_id}", { execution_id });
  if (reading.data?.replayed_as) return repeatWarning(reading.data.replayed_as, isSameWork, reading.data);
  // Retention may have removed the replay.
  const run = reading.data ?? replayed;
  if (!run || reading.pending) return { pending: reading.pending };
  const hasSucceeded = run.status === "SUCCEEDED";
  const fate = replayed
    ? `Execution ${replayed.execution_id} was replayed as execution ${execution_id}${hasSucceeded ? ", which has succeeded" : ""}.`
    : `Execution ${execution_id} has ${hasSucceeded ? "succeeded" : "done a part of the work"}.`;
  if (!run.journal?.entries) {
    const isDone = !!replayed || (hasSucceeded && isSameWork);
    return { pending: false, notice: isDone && notice("warn", fate, "A new run does the work again.") };
  }
  const journal = read("GET /api/executions/{execution_id}/journal", {
    execution_id: run.execution_id,
    limit: ENTRIES_READ,
  });
  const steps = (journal.data?.items ?? [])
    .filter(({ type, outcome }) => type === "STEP" && (outcome === "DONE" || outcome === "RESULT_LOST"))
    .map(({ name }) => visible(name));
  const named = steps.length ? `: ${listedFew(steps)}${journal.data?.next_cursor ? ", and later ones" : ""}` : "";
  const repeats = `A new run repeats its children and finished steps${named}.`;
  return {
    pending: journal.pending,
    notice: isDeadFlow(run) ? deadFlowNotice(run, repeats) : notice("warn", fate, repeats),
  };
}

/** @param {Api.Execution} run @param {string} repeats */
const deadFlowNotice = (run, repeats) =>
  notice(
    "warn",
    `Replay execution ${run.execution_id} to continue where it failed.`,
    `${repeats} If the new run takes its place, discard the dead letter, so that nobody replays it too.`,
    mayUseQueue(run.queue) && replayAction(run),
  );
