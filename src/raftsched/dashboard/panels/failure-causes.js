// The ranked list of failure groups on the Overview, and the parts of a group that the Failures page shows too.

import { mergedGroups } from "../api/failures.js";
import { read } from "../api/readings.js";
import { may, mayUseQueue } from "../api/rights.js";
import { bulkAction } from "../dialogs/bulk.js";
import { isDeadFlow, replayAction } from "../dialogs/replay.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { SHELL_HANDLER } from "../lib/host-status.js";
import { icon } from "../ui/icon.js";
import { link, NOTHING, prose } from "../ui/layout.js";
import { className, inNamespace, latestMessage, stepName } from "../ui/names.js";
import { table, twoLines } from "../ui/table.js";
import { ago } from "../ui/times.js";

const SHOWN_CAUSES = 7;
const NAMED_WORKERS = 2;

/** Reads the largest failure groups. */
export function largestCauses() {
  const reading = read("GET /api/failure-groups", { ranked: true, limit: SHOWN_CAUSES }, { pages: 1 });
  return { reading, groups: mergedGroups(reading.data?.items ?? []).slice(0, SHOWN_CAUSES) };
}

/**
 * Returns the table of the groups that are not minor. Below it, the causes that are not among `shown` are counted.
 * @param {Api.FailureGroup[]} groups @param {Api.ListFailureGroupsResponse} response
 * @param {Api.FailureGroup[] | null} shown the groups that the page shows, or null if a later table counts the rest
 */
export function causeTable(groups, { totals, next_cursor }, shown = groups) {
  const more = shown ? (totals?.groups ?? 0) - shown.length : 0;
  const sign = next_cursor || totals?.uncounted ? "+" : "";
  const others = (shown ?? []).reduce((rest, group) => rest - group.count, totals?.count ?? 0);
  return [
    table(
      groups.filter(({ is_minor }) => !is_minor),
      ({ id }) => id,
      [
        [
          "Task and cause",
          (group) =>
            h(
              "div.cause",
              {},
              link(h("span.clamped", {}, taskName(group)), `runs/${group.example?.execution_id}`),
              h("p.detail.clamped", { title: latestMessage(group) }, causeText(group)),
            ),
          "widest",
        ],
        [
          "Failed",
          (group) =>
            twoLines(
              h("strong", {}, link(`${count(group.count)}${sign}`, "failures", { cause: group.id })),
              group.count > group.dead_letters &&
                `${group.dead_letters ? count(group.count - group.dead_letters) : "all"} retrying`,
            ),
          "number",
        ],
        [
          "Since",
          (group) => twoLines(ago(group.first_time), group.count > 1 && ["latest\u00a0", ago(group.last_time)]),
        ],
        ["Workers", (group) => failedWorkers(group) ?? NOTHING],
        may("ReplayDeadLetters") && [
          "Actions",
          (group) =>
            groupActions(group, {
              executions: { namespace: group.task ? group.example?.namespace : undefined },
              list: () => largestCauses().reading,
            }),
          "actions",
        ],
      ],
    ),
    shown && stillCounting(totals),
    more > 0 && h("p.detail", {}, link(plural(more, "rarer cause"), "failures"), ` with ${plural(others, "failure")}`),
  ];
}

/**
 * Returns an item of the list of problems for each minor group.
 * @param {Api.FailureGroup[]} groups
 */
export const minorCauses = (groups) =>
  groups
    .filter(({ is_minor }) => is_minor)
    .map((group) =>
      minorLine(
        `${plural(group.count, "run")} of crontab lines exited with 1 in silence.`,
        failedWorkers(group),
        group.id,
      ),
    );

/** @param {string} summary @param {import("../lib/dom.js").Child} detail @param {string} cause */
export const minorLine = (summary, detail, cause) =>
  h("li.plain", {}, icon("info"), h("div", {}, link(prose(summary), "failures", { cause }), h("p.detail", {}, detail)));

/** @param {Api.FailureTotals | null | undefined} totals */
export const stillCounting = (totals) =>
  !!totals?.uncounted && h("p.detail", {}, `Still counting: ${plural(totals.uncounted, "failure")} to go.`);

/**
 * Returns what has failed. A single failure is named by its step or job, which says more than its handler.
 * @param {Api.FailureGroup} group
 */
export function taskName({ task, handlers, example, count }) {
  const own = count === 1 && example && (example.job_name || stepName(example));
  return task ? inNamespace(example?.namespace ?? "default", own || task) : own || handlers.join(", ");
}

/**
 * Returns the class to display. That of a command's error is the worker's own, and says nothing.
 * @param {Api.FailureGroup} group
 */
export const errorClass = ({ error_class, example }) =>
  error_class && example?.handler !== SHELL_HANDLER ? className(error_class) : "";

/** @param {Api.FailureGroup} group */
function causeText(group) {
  // A pattern without a word, such as that of a KeyError, says nothing.
  const latest = latestMessage(group);
  const differs = group.count > 1 && group.pattern !== latest;
  const text = differs ? (/\p{L}/u.test(group.pattern) ? group.pattern : `${latest} (the latest)`) : latest;
  return [errorClass(group), text].filter(Boolean).join(": ");
}

/** @param {Api.FailureGroup} group */
export function failedWorkers({ workers, worker_count, handlers }) {
  // The workers of a command are its hosts, which an operator needs to know.
  const named = handlers.includes(SHELL_HANDLER) ? workers : workers.slice(0, NAMED_WORKERS);
  if (!named.length) return undefined;
  return h(
    "span",
    {},
    named.map((one, at) => [
      at > 0 && ", ",
      h(
        "span.failed-worker",
        {},
        one.name,
        worker_count > 1 && one.count > 1 && h("span.muted", {}, ` (${count(one.count)})`),
      ),
    ]),
    worker_count > named.length && h("span.muted", {}, ` and ${count(worker_count - named.length)} more`),
  );
}

/**
 * Whether a group has dead letters on a queue of the user's grant. A group names only the queue of its newest failure.
 * @param {Api.FailureGroup} group
 */
export const mayReplay = ({ dead_letters, example }) => dead_letters > 0 && (!example || mayUseQueue(example.queue));

/**
 * Returns the buttons for the dead letters of a group that also match the list's filter.
 * @param {Api.FailureGroup} group @param {import("../dialogs/bulk.js").Listed} listed
 */
export function groupActions(group, { executions, list }) {
  const selection = { executions: { ...executions, failure_group: group.id }, list, task: taskName(group) };
  const about = `${taskName(group)}: ${causeText(group)}`;
  return (
    group.dead_letters > 0 && [
      mayReplay(group) &&
        (group.dead_letters === 1 && group.example && isDeadFlow(group.example)
          ? replayAction(group.example, about)
          : bulkAction("Replay", "REPLAY_DEAD_LETTERS", selection, about)),
      bulkAction("Discard", "DISCARD_DEAD_LETTERS", selection, about),
    ]
  );
}
