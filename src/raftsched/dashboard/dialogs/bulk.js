// The dialog for a bulk action. It counts the items that match a filter, and starts the action when the user confirms.
// Items that are created after the count are not affected.

import { change } from "../api/change.js";
import { asProblem, call } from "../api/client.js";
import { h } from "../lib/dom.js";
import { plural, sentence } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { action } from "../ui/action.js";
import { openDialog } from "../ui/dialog.js";
import { field } from "../ui/fields.js";
import { code, facts, notice } from "../ui/layout.js";
import { conditions } from "../ui/selection.js";
import { noteField } from "./pause.js";

/** @typedef {Pick<Api.Calls["POST /api/bulk-actions"]["request"], "jobs" | "executions">} Selection */
/** @typedef {{expected: number} & Pick<Api.Calls["POST /api/bulk-actions"]["request"], "newest_id" | "due_jobs">} Counted */

export const AFRESH =
  "The journal starts empty, so steps and children that have succeeded run again. Unfinished children are cancelled.";
// Before a replay or a resume starts, the node searches for all its items if the user may use only some queues.
const PAYLOAD_SEARCH_MS = 600_000;
const STARTS = {
  "": "The beginning, keeping the journal",
  progress: "The last progress",
  afresh: "The beginning, afresh",
};

const KINDS = {
  REPLAY_DEAD_LETTERS: { verb: "Replay", noun: "dead letter", effect: "Each starts a new execution.", final: false },
  DISCARD_DEAD_LETTERS: { verb: "Discard", noun: "dead letter", effect: "They can never be replayed.", final: true },
  CANCEL_EXECUTIONS: {
    verb: "Cancel",
    noun: "unfinished execution",
    effect: "Handlers are asked to stop.",
    final: true,
  },
  PAUSE_JOBS: { verb: "Pause", noun: "job", effect: "They do not fire until they are resumed.", final: false },
  RESUME_JOBS: { verb: "Resume", noun: "paused job", effect: "Each job applies its catch-up policy.", final: false },
  CANCEL_JOBS: { verb: "Cancel", noun: "job", effect: "They never run again.", final: true },
  DELETE_JOBS: { verb: "Delete", noun: "job", effect: "Their history is also deleted permanently.", final: true },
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
 * @param {string} label @param {keyof typeof KINDS} kind @param {Selection} selection
 * @param {string} [about] a description of the selection, for a filter that is not readable by itself
 */
export function bulkAction(label, kind, selection, about) {
  return action(label, SINGLE_CALLS[kind], () => openBulkDialog(kind, selection, about), {
    variant: KINDS[kind].final ? "bad" : undefined,
    about,
  });
}

/** @param {keyof typeof KINDS} kind @param {Selection} selection @param {string} [about] */
async function openBulkDialog(kind, selection, about) {
  const { verb, noun, effect, final } = KINDS[kind];
  const request = { kind, ...selection, all: true };
  const form = { note: "", start: "" };
  const settings = () => ({
    note: form.note,
    keep_progress: form.start === "progress",
    afresh: form.start === "afresh" || undefined,
  });
  /** @type {import("../api/readings.js").Reading<Counted>} */
  const counted = { pending: true, readMs: 0 };
  const body = () => [
    about && code(about),
    described(selection),
    h(
      "div",
      { role: "status" },
      counted.problem
        ? notice("bad", sentence(counted.problem.message))
        : notice(
            final ? "warn" : "busy",
            `${counted.pending ? "Counting…" : "Found"} ${plural(counted.data?.expected ?? 0, noun)}`,
            effect,
          ),
    ),
    kind === "PAUSE_JOBS" && noteField(form),
    kind === "REPLAY_DEAD_LETTERS" &&
      field("Start from", form, "start", { choices: STARTS, hint: form.start === "afresh" ? AFRESH : undefined }),
  ];
  const startsJobs = kind === "REPLAY_DEAD_LETTERS" || kind === "RESUME_JOBS";
  const workMs = startsJobs && (selection.jobs ?? selection.executions)?.text ? PAYLOAD_SEARCH_MS : 0;
  const signal = openDialog({
    title: `${verb} ${noun}s`,
    verb: `${verb} them`,
    final,
    body,
    ready: () => !counted.pending && !!counted.data?.expected,
    submit: () => change("POST /api/bulk-actions", { ...request, ...counted.data, ...settings() }, workMs),
  });
  try {
    for (let cursor = ""; counted.pending; redraw()) {
      const page = await call("POST /api/bulk-actions:preview", { ...request, cursor }, { signal });
      const due_jobs = counted.data?.due_jobs ?? page.due_jobs;
      counted.data = { expected: (counted.data?.expected ?? 0) + page.count, newest_id: page.newest_id, due_jobs };
      cursor = page.next_cursor ?? "";
      counted.pending = !!cursor;
    }
  } catch (error) {
    counted.problem = asProblem(error);
    redraw();
  }
}

/**
 * Lists the filter's conditions.
 * @param {Selection} selection
 */
function described(selection) {
  const set = conditions(selection);
  if (!set.length) return h("p", {}, "No filter is set, so this applies to the whole cluster.");
  return facts(Object.fromEntries(set));
}
