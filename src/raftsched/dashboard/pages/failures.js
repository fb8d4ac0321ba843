// The Failures page: dead letters and executions that await a retry, grouped by task and cause.

import { mergedGroups } from "../api/failures.js";
import { read } from "../api/readings.js";
import { bulkAction } from "../dialogs/bulk.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { hrefWith, route } from "../lib/route.js";
import { bulkProgress } from "../panels/bulk-actions.js";
import {
  errorClass,
  failedWorkers,
  groupActions,
  mayReplay,
  stillCounting,
  taskName,
} from "../panels/failure-causes.js";
import { chip, exactFilter, filter, filters, period, since } from "../ui/filters.js";
import {
  argumentsLine,
  asQuery,
  isSearching,
  jobSearch,
  searchedText,
  searchFields,
  searchOptions,
} from "../ui/job-search.js";
import { empty, heading, link, notice, sheet } from "../ui/layout.js";
import { loaded, searchState } from "../ui/loaded.js";
import { graphLink, latestMessage, stepName } from "../ui/names.js";
import { ago } from "../ui/times.js";

const SHOWN_GROUPS = 100;
// The query parameter of the search for jobs. On this page, `q` searches in errors.
const JOB = "job";

export function failuresPage() {
  const { q, namespace, handler, queue, cause } = route().query;
  const executions = {
    ...searchFields(JOB),
    error_contains: q,
    namespace,
    handler,
    queue,
    failure_group: cause,
    since: since(isSearching(JOB)),
  };
  const request = { ...asQuery(executions), payload_previews: true, ranked: true };
  const options = { typed: true, all: true, pages: 20, ...searchOptions(JOB) };
  const list = () => read("GET /api/failure-groups", request, options);
  const reading = list();
  const listed = { executions, list };
  const groups = mergedGroups(reading.data?.items ?? []);
  const rarer = (reading.data?.totals?.groups ?? groups.length) - SHOWN_GROUPS;
  const isFiltered = Object.values(executions).some(Boolean);
  return [
    heading("Failures", {
      detail: "Dead letters have failed permanently, and stay until they are replayed or discarded",
      actions: groups.some(({ dead_letters }) => dead_letters) && [
        groups.some(mayReplay) && bulkAction("Replay all", "REPLAY_DEAD_LETTERS", listed),
        bulkAction("Discard all", "DISCARD_DEAD_LETTERS", listed),
      ],
    }),
    filters(
      jobSearch(JOB),
      filter("Error contains", "q", { verbatim: true }),
      period(),
      exactFilter("handler"),
      exactFilter("queue"),
      exactFilter("namespace"),
      chip("cause"),
    ),
    bulkProgress(),
    searchState(reading),
    loaded(reading, ({ next_cursor, totals }) => [
      next_cursor &&
        !reading.pending &&
        notice(
          "busy",
          "These counts cover only the newest executions.",
          "Replay and Discard count all matches before they act.",
        ),
      stillCounting(totals),
      groups.slice(0, SHOWN_GROUPS).map((group) => groupCard(group, listed)),
      rarer > 0 && h("p.muted", {}, `Search to see ${plural(rarer, "rarer cause")}.`),
      !groups.length && !next_cursor && sheet(isFiltered ? noMatch() : empty("Nothing is failing")),
    ]),
  ];
}

function noMatch() {
  const text = searchedText(JOB);
  const inErrors = h("a", { href: hrefWith({ [JOB]: undefined, q: text }) }, "Search in errors instead");
  return empty("No failure matches", text && inErrors);
}

/** @param {Api.FailureGroup} group @param {import("../dialogs/bulk.js").Listed} listed */
function groupCard(group, listed) {
  const { id, error_class, pattern, count: total, dead_letters, first_time, last_time, steps, example } = group;
  const message = latestMessage(group);
  const like = /\p{L}/u.test(pattern) && ` like “${pattern}”`;
  const workers = failedWorkers(group);
  return h(
    "article.card",
    { key: id },
    h(
      "header",
      {},
      h(
        "div.row",
        {},
        h("h2", {}, taskName(group)),
        errorClass(group) && h("span.muted", { title: error_class }, errorClass(group)),
        dead_letters > 0 && h("span.badge.bad", {}, plural(dead_letters, "dead letter")),
        total > dead_letters && h("span.badge.warn", {}, `${count(total - dead_letters)} retrying`),
      ),
      h("div.row", {}, groupActions(group, listed)),
    ),
    message && h("pre", {}, message),
    total > 1 && pattern !== message && h("p.detail", {}, `The latest of ${count(total)}`, like),
    example && argumentsLine(example),
    steps.length > 0 &&
      h(
        "div.row.links",
        {},
        steps.map((step) => graphLink(step, stepName(step))),
      ),
    h(
      "div.row.spread",
      {},
      h("span.muted", {}, "First ", ago(first_time), ", latest ", ago(last_time), workers && [" · on ", workers]),
      h(
        "div.row.links",
        {},
        example &&
          link(`Latest: ${example.job_name || `execution ${example.execution_id}`}`, `runs/${example.execution_id}`),
        link("All executions", "runs", {
          ...route().query,
          [JOB]: undefined,
          q: searchedText(JOB),
          error_contains: route().query.q,
          cause: id,
          status: "unresolved",
        }),
      ),
    ),
  );
}
