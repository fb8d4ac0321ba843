// Counts everything that matches a filter, and then acts on it. Items that appear after the count are spared.

import { change } from "../api/change.js";
import { asProblem, call } from "../api/client.js";
import { h } from "../lib/dom.js";
import { plural, sentence, words } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { action } from "../ui/action.js";
import { ask } from "../ui/dialog.js";
import { code, facts, notice } from "../ui/layout.js";
import { noteField } from "./pause.js";

/** @typedef {Pick<Api.Calls["POST /api/bulk-actions"]["request"], "jobs" | "executions">} Selection */
/** @typedef {{expected: number} & Pick<Api.Calls["POST /api/bulk-actions"]["request"], "newest_id" | "due_jobs">} Counted */

const KINDS = {
  REPLAY_DEAD_LETTERS: { verb: "Replay", noun: "dead letter", effect: "Each starts a new run.", final: false },
  DISCARD_DEAD_LETTERS: { verb: "Discard", noun: "dead letter", effect: "They can never be replayed.", final: true },
  CANCEL_EXECUTIONS: { verb: "Cancel", noun: "unfinished run", effect: "Handlers are asked to stop.", final: true },
  PAUSE_JOBS: { verb: "Pause", noun: "job", effect: "They do not fire until they are resumed.", final: false },
  RESUME_JOBS: { verb: "Resume", noun: "paused job", effect: "Each catches up by its own policy.", final: false },
  CANCEL_JOBS: { verb: "Cancel", noun: "job", effect: "They never run again.", final: true },
  DELETE_JOBS: { verb: "Delete", noun: "job", effect: "Their history is deleted too, for good.", final: true },
};

/** @type {Record<keyof typeof KINDS, Api.CallName>} a bulk action needs the role of its single call */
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
 * @param {string} label @param {keyof typeof KINDS} kind @param {Selection} selection
 * @param {string} [about] the selection in words, where its filter would say little
 */
export function bulkAction(label, kind, selection, about) {
  return action(label, SINGLE_CALLS[kind], () => askBulk(kind, selection, about), {
    look: KINDS[kind].final ? "bad" : undefined,
    about,
  });
}

/** @param {keyof typeof KINDS} kind @param {Selection} selection @param {string} [about] */
async function askBulk(kind, selection, about) {
  const { verb, noun, effect, final } = KINDS[kind];
  const request = { kind, ...selection, all: true };
  const form = { note: "" };
  /** @type {import("../api/readings.js").Reading<Counted>} */
  const tally = { pending: true, readMs: 0 };
  const body = () => [
    about && code(about),
    conditions(selection),
    h(
      "div",
      { role: "status" },
      tally.problem
        ? notice("bad", sentence(tally.problem.message))
        : notice(
            final ? "warn" : "busy",
            `${tally.pending ? "Counting…" : "Found"} ${plural(tally.data?.expected ?? 0, noun)}`,
            effect,
          ),
    ),
    kind === "PAUSE_JOBS" && noteField(form),
  ];
  const signal = ask({
    title: `${verb} ${noun}s`,
    verb: `${verb} them`,
    final,
    body,
    ready: () => !tally.pending && !!tally.data?.expected,
    submit: () => change("POST /api/bulk-actions", { ...request, ...tally.data, ...form }),
  });
  try {
    for (let cursor = ""; tally.pending; redraw()) {
      const page = await call("POST /api/bulk-actions:preview", { ...request, cursor }, { signal });
      const due_jobs = tally.data?.due_jobs ?? page.due_jobs;
      tally.data = { expected: (tally.data?.expected ?? 0) + page.count, newest_id: page.newest_id, due_jobs };
      cursor = page.next_cursor ?? "";
      tally.pending = !!cursor;
    }
  } catch (error) {
    tally.problem = asProblem(error);
    redraw();
  }
}

/** @param {Selection} selection */
function conditions({ jobs, executions }) {
  const set = Object.entries({ ...jobs, ...executions }).filter(([, value]) => value);
  if (!set.length) return h("p", {}, "No filter is set, so this applies to the whole cluster.");
  return facts(Object.fromEntries(set.map(([name, value]) => [words(name), shown(value)])));
}

/** @param {unknown} value */
function shown(value) {
  if (value === true) return "Yes";
  if (Array.isArray(value)) return value.map(words).join(" or ");
  return value instanceof Object
    ? Object.entries(value)
        .map((pair) => pair.join("="))
        .join(", ")
    : String(value);
}
