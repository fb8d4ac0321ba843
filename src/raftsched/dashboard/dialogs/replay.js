// Replays or discards one dead letter. For a flow's replay, a dialog first offers to continue, to go back to a step, or
// to start over.

import { change } from "../api/change.js";
import { call, Problem } from "../api/client.js";
import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { plural, sentence } from "../lib/format.js";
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
// The choices that start over, and that continue with a changed payload. Every other choice is a `from_entry`.
const KEEP_JOURNAL = "@keep-journal";
const START_OVER = "@start-over";
const CONTINUES =
  "The replay continues where the flow failed. It repeats no finished step, and no failure that was handled.";
const KEEPS_RESULTS = "No finished step runs again, so their results for the old payload stay.";
const NOT_UNDONE =
  "The effects of forgotten steps are not undone. If one of them undid an earlier step, as a refund undoes a charge, " +
  "go back to that earlier step.";

/** @param {Api.Execution} run */
export const isReplayable = ({ status, replayed_as, discarded }) =>
  status === "DEAD_LETTER" && !replayed_as && !discarded;

/** @param {Api.Execution} run */
export const isDeadFlow = (run) => isReplayable(run) && !!run.journal?.entries;

/** @typedef {{keep_progress?: boolean, keep_journal?: boolean, afresh?: boolean, from_entry?: string}} How */

/** @param {Api.Execution} run @param {How} how */
export async function replay({ execution_id }, how) {
  const execution_ids = [execution_id ?? ""];
  const response = await change("POST /api/dead-letter:replay", { execution_ids, ...how });
  const [replayId] = response.new_execution_ids;
  if (response.already_replayed.length) throw alreadyReplayed(execution_id, replayId);
  showToast(`Replayed execution ${execution_id}.`);
  navigate(`runs/${replayId}`);
}

/** @param {Api.Execution} run */
export async function discard({ execution_id }) {
  await change("POST /api/dead-letter:discard", { execution_ids: [execution_id ?? ""] });
  // The API accepts the discard of a dead letter that was replayed, and leaves it as it is.
  const { replayed_as } = await call("GET /api/executions/{execution_id}", { execution_id, linearizable: true });
  if (replayed_as) throw alreadyReplayed(execution_id, replayed_as);
}

/** @param {string | null} id @param {string | null} replayId */
const alreadyReplayed = (id, replayId) =>
  new Problem(409, `Execution ${id} was already replayed as execution ${replayId}, so this request changed nothing.`);

/** @param {Api.Execution} run @param {string} [about] */
export const replayAction = (run, about) =>
  action("Replay", "ReplayDeadLetters", () => (run.journal ? openReplayDialog(run) : replay(run, {})), {
    variant: "primary",
    about,
  });

/**
 * A preview is read once, because it is refused as soon as the dead letter is replayed.
 * @param {Api.Execution} run @param {How} how
 */
const preview = ({ execution_id }, { from_entry, afresh } = {}) =>
  read("GET /api/executions/{execution_id}/replay-preview", { execution_id, from_entry, afresh }, { once: true });

/** @param {Api.Execution} run */
function openReplayDialog(run) {
  const form = { start: "" };
  /** @returns {How} */
  function how() {
    if (form.start === START_OVER) return { afresh: true };
    return form.start === KEEP_JOURNAL ? { keep_journal: true } : { from_entry: form.start || undefined };
  }
  /** @param {string} start */
  function choose(start) {
    form.start = start;
    redraw();
  }
  function body() {
    const { data, problem } = preview(run, how());
    const plain = preview(run).data;
    const { choices, suggested } = starts(run, plain);
    const choice = field("How to replay", form, "start", { choices });
    if (how().keep_journal) return [choice, h("p", {}, KEEPS_RESULTS), data && forgottenSignals(data)];
    const warning = data?.warning && notice(data.is_refused ? "bad" : "warn", visible(sentence(data.warning)));
    if (form.start) {
      return [
        choice,
        warning,
        how().afresh && notice("warn", STARTS_OVER),
        data && consequences(data, !how().afresh),
        problem && notice("bad", sentence(problem.message)),
      ];
    }
    const goBack = `Go back to ${visible(plain?.suggested_entry ?? "")}`;
    return [
      choice,
      warning || h("p", {}, CONTINUES),
      suggested && h("p", {}, h("button", { type: "button", onclick: () => choose(suggested) }, goBack)),
    ];
  }
  // Nothing is replayed before its preview is shown. Only a plain replay may go on if the preview has failed.
  function ready() {
    const { data, problem } = preview(run, how());
    return data ? !data.is_refused || !!how().keep_journal : !form.start && !!problem;
  }
  const submit = () => replay(run, how());
  openDialog({ title: `Replay execution ${run.execution_id}?`, verb: "Replay", body, ready, submit });
}

/**
 * Returns the labels of the choices, and the suggested one. They are to continue, to start over, and to go back to one
 * of the newest steps and waits.
 * @param {Api.Execution} run @param {Api.PreviewReplayResponse | undefined} plain the preview of a plain replay
 */
function starts({ execution_id, journal }, plain) {
  const start = Math.max(0, (journal?.entries ?? 0) - ENTRIES_OFFERED);
  const request = { execution_id, start, limit: ENTRIES_OFFERED };
  const entries = read("GET /api/executions/{execution_id}/journal", request).data?.items ?? [];
  /** @type {Record<string, string>} */
  const choices = { "": plain?.is_refused ? "Choose…" : "Continue where it failed" };
  if (plain?.can_keep_journal) choices[KEEP_JOURNAL] = "Continue with the new payload";
  choices[START_OVER] = "Start over";
  const named = plain?.suggested_entry;
  let suggested = named;
  for (const { type, name, signals, position, repeat } of entries) {
    const label = type === "STEP" ? `step ${name}` : `the wait for ${signals.join(" or ") || "children"}`;
    if ((type === "STEP" && !repeat) || (type === "WAIT" && !isSleep(signals[0]))) {
      choices[`@${position}`] = `Go back to ${visible(label)} (${position})`;
      if (named && [name, ...signals].includes(named)) suggested = `@${position}`;
    }
  }
  if (suggested) choices[suggested] = `${choices[suggested] ?? `Go back to ${visible(suggested)}`}, suggested`;
  return { choices, suggested };
}

/** @param {Api.PreviewReplayResponse} preview @param {boolean} goesBack */
function consequences(preview, goesBack) {
  const steps = preview.finished_steps;
  const list = steps.map((name) => h("li", {}, visible(name)));
  return [
    steps.length > 0 && h("p", {}, "These finished steps are forgotten, and can run again:"),
    // A start over also repeats the steps of children, which the preview does not list.
    !steps.length && goesBack && h("p", {}, "No finished step runs again."),
    steps.length > 0 && h("ul", { "aria-label": "Finished steps that can run again" }, list),
    steps.length > 0 && goesBack && notice("warn", NOT_UNDONE),
    forgottenSignals(preview),
    h("p", {}, goesBack && "The flow forgets what it has done from there on. ", "This cannot be undone."),
  ];
}

/** @param {Api.PreviewReplayResponse} preview */
const forgottenSignals = ({ forgotten_signals: names, outdated_signals: outdated }) => [
  names.map((name) => h("p", {}, `The signal “${visible(name)}” is forgotten. Send it again after the replay.`)),
  outdated > 0 &&
    h("p", {}, `The flow forgets ${plural(outdated, "signal")} for the old payload. Send again what still applies.`),
];
