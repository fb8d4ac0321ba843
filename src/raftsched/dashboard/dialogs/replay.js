// Replays one dead letter. For a flow, a dialog first offers to continue, to go back to a step, or to start over.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { navigate } from "../lib/route.js";
import { action } from "../ui/action.js";
import { visible } from "../ui/data.js";
import { openDialog } from "../ui/dialog.js";
import { field } from "../ui/fields.js";
import { notice } from "../ui/layout.js";
import { isSleep } from "../ui/status.js";
import { showToast } from "../ui/toast.js";
import { STARTS_OVER } from "./bulk.js";

const ENTRIES_OFFERED = 100;
// The choice that starts over. Every other choice is a `from_entry`.
const START_OVER = "@start-over";
const CONTINUES =
  "The replay continues where the flow failed. It repeats no finished step, and no failure that was handled.";
const NOT_UNDONE =
  "The effects of forgotten steps are not undone. If one of them undid an earlier step, as a refund undoes a charge, " +
  "go back to that earlier step.";

/** @param {Api.Execution} run */
export const isReplayable = ({ status, replayed_as, discarded }) =>
  status === "DEAD_LETTER" && !replayed_as && !discarded;

/** @param {Api.Execution} run @param {{keep_progress?: boolean, afresh?: boolean, from_entry?: string}} how */
export async function replay({ execution_id }, how) {
  const execution_ids = [execution_id ?? ""];
  const { new_execution_ids } = await change("POST /api/dead-letter:replay", { execution_ids, ...how });
  showToast(`Replayed execution ${execution_id}.`);
  navigate(`runs/${new_execution_ids[0]}`);
}

/** @param {Api.Execution} run */
export const replayAction = (run) =>
  action("Replay", "ReplayDeadLetters", () => (run.journal ? openReplayDialog(run) : replay(run, {})), {
    variant: "primary",
  });

/** @param {Api.Execution} run */
function openReplayDialog(run) {
  const { execution_id } = run;
  const form = { from_entry: "" };
  const startsOver = () => form.from_entry === START_OVER;
  const chosen = () => (startsOver() ? undefined : form.from_entry || undefined);
  // A preview is read once, because it is refused as soon as the dead letter is replayed.
  /** @param {string} [from_entry] */
  const preview = (from_entry) =>
    read("GET /api/executions/{execution_id}/replay-preview", { execution_id, from_entry }, { once: true });
  /** @param {string} name */
  function choose(name) {
    form.from_entry = name;
    redraw();
  }
  function body() {
    const { data, problem } = preview(chosen());
    const suggested = preview().data?.suggested_entry;
    const choice = field("How to replay", form, "from_entry", { choices: starts(run, suggested) });
    if (startsOver()) return [choice, notice("warn", STARTS_OVER), h("p", {}, "This cannot be undone.")];
    return [
      choice,
      data?.warning && notice("warn", visible(sentence(data.warning))),
      chosen() ? data && consequences(data) : !data?.warning && h("p", {}, CONTINUES),
      chosen() && problem && notice("bad", sentence(problem.message)),
      !chosen() &&
        suggested &&
        h(
          "p",
          {},
          h("button", { type: "button", onclick: () => choose(suggested) }, `Go back to ${visible(suggested)}`),
        ),
    ];
  }
  // Nothing is replayed before its preview is shown. Only a plain replay may go on if the preview has failed.
  function ready() {
    const { data, problem } = preview(chosen());
    return startsOver() || !!data || (!chosen() && !!problem);
  }
  const submit = () => replay(run, startsOver() ? { afresh: true } : { from_entry: chosen() });
  openDialog({ title: `Replay execution ${execution_id}?`, verb: "Replay", body, ready, submit });
}

/**
 * Returns the labels of the choices: to continue, to start over, and to go back to one of the newest steps and waits.
 * @param {Api.Execution} run @param {string | undefined} suggested
 */
function starts({ execution_id, journal }, suggested) {
  const start = Math.max(0, (journal?.entries ?? 0) - ENTRIES_OFFERED);
  const request = { execution_id, start, limit: ENTRIES_OFFERED };
  const entries = read("GET /api/executions/{execution_id}/journal", request).data?.items ?? [];
  /** @type {Record<string, string>} */
  const choices = { "": "Continue where it failed", [START_OVER]: "Start over" };
  for (const { type, name, signals, position, repeat } of entries) {
    const label = type === "STEP" ? `step ${name}` : `the wait for ${signals.join(" or ") || "children"}`;
    if ((type === "STEP" && !repeat) || (type === "WAIT" && !isSleep(signals[0]))) {
      choices[`@${position}`] = `Go back to ${visible(label)} (${position})`;
    }
  }
  if (suggested) choices[suggested] ??= `Go back to ${visible(suggested)} (suggested)`;
  return choices;
}

/** @param {Api.PreviewReplayResponse} preview */
function consequences({ finished_steps: steps, forgotten_signal: signal }) {
  const list = steps.map((name) => h("li", {}, visible(name)));
  return [
    h(
      "p",
      {},
      steps.length ? "These finished steps are forgotten, and can run again:" : "No finished step runs again.",
    ),
    steps.length > 0 && h("ul", { "aria-label": "Finished steps that can run again" }, list),
    steps.length > 0 && notice("warn", NOT_UNDONE),
    signal && h("p", {}, `The signal “${visible(signal)}” is forgotten. Send it again after the replay.`),
    h("p", {}, "The flow forgets what it has done from there on. This cannot be undone."),
  ];
}
