// The dialog for a bulk action. It counts the items that match a filter, and starts the action when the user confirms.
// The action affects only the counted items. The user cannot confirm before the list behind the dialog shows the same
// filter.

import { change } from "../api/change.js";
import { asProblem, call } from "../api/client.js";
import { ownNamespace } from "../api/rights.js";
import { meter } from "../charts/meter.js";
import { h } from "../lib/dom.js";
import { plural, sentence } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { action } from "../ui/action.js";
import { visible } from "../ui/data.js";
import { openDialog } from "../ui/dialog.js";
import { field } from "../ui/fields.js";
import { code, facts, notice } from "../ui/layout.js";
import { conditions } from "../ui/selection.js";
import { furtherEffects } from "./bulk-effects.js";
import { noteField } from "./pause.js";

/** @typedef {Pick<Api.Calls["POST /api/bulk-actions"]["request"], "jobs" | "executions">} Selection */
/**
 * What a button acts on: a filter, and a function that reads the list which shows the filter's matches. `task` names
 * the task of the filter's failure group.
 * @typedef {Selection & {list: () => import("./bulk-effects.js").List, task?: string}} Listed
 */
/** @typedef {{expected: number} & Pick<Api.Calls["POST /api/bulk-actions"]["request"], "newest_id" | "due_jobs">} Counted */
/**
 * The state of a count. `searched` is a fraction, and `pages` has the field `counted` of each page of the preview.
 * @typedef {{data: Counted, pending: boolean, problem?: import("../api/client.js").Problem, searched: number,
 *   matches: Map<string, number>, pages: string[]}} Count
 */

export const STARTS_OVER =
  "All steps and children run again, even those that have succeeded. Unfinished children are cancelled. " +
  "Signals that a flow has received are forgotten, so it waits for an approval again.";
// Before a replay or a resume starts, the node searches for all its items if the user may use only some queues.
const PAYLOAD_SEARCH_MS = 600_000;
const SHOWN_MATCHES = 10;
const DIFFERENT_ERRORS =
  "This takes them all. To take only one error, enter it in “Error contains” on the page Failures.";
const STARTS = {
  "": "Continue: skip finished steps",
  progress: "Continue from the last progress",
  changed: "Continue, even with a changed payload",
  afresh: "Start over: run all steps again",
};
/** @type {Record<string, string>} */
const STARTS_HINTS = {
  "": "A flow whose payload has changed is left out. To go back to a step or a wait, replay a flow from its own page.",
  changed: "Finished steps keep their results for the old payload. A flow that has received a signal is left out.",
  progress: "Each handler also gets the progress that it last reported.",
  afresh: STARTS_OVER,
};

const KINDS = {
  REPLAY_DEAD_LETTERS: { verb: "Replay", noun: "dead letter", effect: "Each starts a new execution.", final: false },
  DISCARD_DEAD_LETTERS: {
    verb: "Discard",
    noun: "dead letter",
    effect: "They can never be replayed, and their unfinished children are cancelled.",
    final: true,
  },
  CANCEL_EXECUTIONS: {
    verb: "Cancel",
    noun: "unfinished execution",
    effect: "They get no further attempt, and running handlers are asked to stop.",
    final: true,
  },
  PAUSE_JOBS: { verb: "Pause", noun: "job", effect: "They do not fire until they are resumed.", final: false },
  RESUME_JOBS: {
    verb: "Resume",
    noun: "paused job",
    effect: "Missed ticks run at once, as far as each job's catch-up policy allows.",
    final: false,
  },
  CANCEL_JOBS: {
    verb: "Cancel",
    noun: "job",
    effect: "They never run again, and their unfinished executions are cancelled.",
    final: true,
  },
  DELETE_JOBS: {
    verb: "Delete",
    noun: "job",
    effect: "Their history and their children are also deleted permanently.",
    final: true,
  },
};

/**
 * A bulk action requires the same permission as the equivalent call for a single item.
 * @type {Record<keyof typeof KINDS, Api.CallName>}
 */
const SINGLE_CALLS = {
  REPLAY_DEAD_LETTERS: "ReplayDeadLetters",
  DISCARD_DEAD_LETTERS: "DiscardDeadLetters",
  CANCEL_EXECUTIONS: "CancelExecution",
  PAUSE_JOBS: "PauseJob",
  RESUME_JOBS: "ResumeJob",
  CANCEL_JOBS: "CancelJob",
  DELETE_JOBS: "DeleteJob",
};

/**
 * Returns the button that opens the dialog.
 * @param {string} label @param {keyof typeof KINDS} kind @param {Listed} listed
 * @param {string} [about] a description of the selection, for screen readers
 */
export function bulkAction(label, kind, listed, about) {
  return action(label, SINGLE_CALLS[kind], () => openBulkDialog(kind, listed), {
    variant: KINDS[kind].final ? "bad" : undefined,
    about,
  });
}

/** @param {keyof typeof KINDS} kind @param {Listed} listed */
async function openBulkDialog(kind, { list, task, ...selection }) {
  const { verb, noun, effect, final } = KINDS[kind];
  const wanted = selection.jobs ?? selection.executions;
  const namespace = wanted?.namespace || ownNamespace() || "*";
  const jobs = selection.jobs && { ...selection.jobs, namespace };
  const executions = selection.executions && { ...selection.executions, namespace };
  const request = { kind, jobs, executions, all: true };
  const form = { note: "", start: "", count: "" };
  const settings = () => ({
    note: form.note,
    keep_progress: form.start === "progress",
    keep_journal: form.start === "changed" || undefined,
    afresh: form.start === "afresh" || undefined,
  });
  /** @type {Count} */
  const counted = { data: { expected: 0 }, pending: true, searched: 0, matches: new Map(), pages: [] };
  const total = () => counted.data.expected;
  const isCounting = () => counted.pending || !list().pages;
  const problem = () => counted.problem ?? (list().pages ? undefined : list().problem);
  const effects = () => (isCounting() ? undefined : furtherEffects(kind, list()));
  // The user may have meant only one of the values, as with order_id=4711, which also matches 47110.
  const needsCount = () =>
    !!wanted?.text && counted.matches.size > 1 && kind !== "PAUSE_JOBS" && kind !== "RESUME_JOBS";
  // With a searched text, the matches may differ in that text alone.
  const errorsDiffer = () => !!executions?.failure_group && counted.matches.size > 1 && !needsCount();
  const body = () => [
    task && code(task),
    described(selection),
    h(
      "div",
      { role: "status" },
      problem()
        ? notice("bad", sentence(problem()?.message ?? ""))
        : notice(final ? "warn" : "busy", `${isCounting() ? "Counting…" : "Found"} ${plural(total(), noun)}`, effect),
    ),
    progress(counted),
    effects()?.notices,
    errorsDiffer() && notice("warn", "Their errors differ.", DIFFERENT_ERRORS),
    counted.matches.size > 0 && examples(counted.matches, total(), noun),
    !counted.pending &&
      needsCount() &&
      field(`The matches differ, so type ${total()} to take them all`, form, "count", {
        inputmode: "numeric",
        hint: "To take only one value, use the field “Exactly” above the list.",
      }),
    kind === "PAUSE_JOBS" && noteField(form),
    kind === "REPLAY_DEAD_LETTERS" &&
      field("How to replay", form, "start", { choices: STARTS, hint: STARTS_HINTS[form.start] }),
  ];
  const startsJobs = kind === "REPLAY_DEAD_LETTERS" || kind === "RESUME_JOBS";
  const workMs = startsJobs && (wanted?.text || wanted?.arguments) ? PAYLOAD_SEARCH_MS : 0;
  const signal = openDialog({
    title: `${verb} ${noun}s`,
    verb: `${verb} them`,
    final,
    body,
    ready: () =>
      !isCounting() && !effects()?.pending && total() > 0 && (!needsCount() || form.count.trim() === String(total())),
    async submit() {
      // During an upgrade, the pages may not identify their items yet.
      const items = counted.pages.every(Boolean) && { counted: counted.pages };
      await change("POST /api/bulk-actions", { ...request, ...counted.data, ...items, ...settings() }, workMs);
    },
  });
  // This node may not have applied what somebody has just changed through another.
  await runCount(counted, { ...request, linearizable: true }, signal);
}

/**
 * Adds up the pages of a preview in `count`.
 * @param {Count} count @param {Api.Calls["POST /api/bulk-actions:preview"]["request"]} request @param {AbortSignal} signal
 */
async function runCount(count, request, signal) {
  const { data, matches, pages } = count;
  try {
    for (let cursor = ""; count.pending; redraw()) {
      const page = await call("POST /api/bulk-actions:preview", { ...request, cursor }, { signal });
      data.expected += page.count;
      data.newest_id = page.newest_id;
      data.due_jobs ??= page.due_jobs;
      for (const one of page.matches) matches.set(one.text, (matches.get(one.text) ?? 0) + one.count);
      pages.push(page.counted);
      count.searched = page.progress?.fraction ?? 0;
      cursor = page.next_cursor ?? "";
      count.pending = !!cursor;
    }
  } catch (error) {
    count.problem = asProblem(error);
    redraw();
  }
}

/** @param {Count} count */
const progress = ({ pending, searched }) =>
  pending &&
  searched > 0 &&
  h("div.row.muted.searching", {}, meter("Searched", searched), `${Math.floor(searched * 100)} %`);

/**
 * Lists the different matches that come first in the order of the preview's pages. Only their counts are complete.
 * @param {Map<string, number>} matches @param {number} total @param {string} noun
 */
function examples(matches, total, noun) {
  const shown = [...matches]
    .sort(([a], [b]) => [...a].length - [...b].length || (a < b ? -1 : 1))
    .slice(0, SHOWN_MATCHES);
  const others = shown.reduce((rest, [, count]) => rest - count, total);
  /** @param {import("../lib/dom.js").Child} text @param {number} count */
  const line = (text, count) =>
    h("div.row.spread", { role: "listitem" }, text, h("span.detail", {}, plural(count, noun)));
  return h(
    "div",
    { role: "list", "aria-label": "Matches" },
    shown.map(([text, count]) => line(h("bdi", {}, code(visible(text))), count)),
    others > 0 && line("and others", others),
  );
}

/**
 * Lists the filter's conditions.
 * @param {Selection} selection
 */
function described(selection) {
  const set = conditions(selection);
  const all = ownNamespace() ? `the whole namespace ${ownNamespace()}` : "the whole cluster";
  if (!set.length) return h("p", {}, `No filter is set, so this applies to ${all}.`);
  return facts({ Namespace: ownNamespace() || "All namespaces", ...Object.fromEntries(set) });
}
