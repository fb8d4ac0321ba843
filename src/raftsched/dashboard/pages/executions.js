// The Executions page: the executions of all jobs, newest first.

import { read } from "../api/readings.js";
import { bulkAction } from "../dialogs/bulk.js";
import { words } from "../lib/format.js";
import { route } from "../lib/route.js";
import { bulkProgress } from "../panels/bulk-actions.js";
import { executionTable } from "../panels/execution-table.js";
import { explainSearchedTask } from "../panels/explanation.js";
import { chip, chosen, exactFilter, filter, filters, period, since } from "../ui/filters.js";
import { asQuery, isSearching, jobSearch, LOOKUP, searchedId, searchFields, searchOptions } from "../ui/job-search.js";
import { empty, heading, link, sheet } from "../ui/layout.js";
import { PAGE_SIZE, paged } from "../ui/loaded.js";

/** @type {Record<string, NonNullable<Api.Execution["status"]>[]>} */
const STATUSES = {
  running: ["RUNNING"],
  waiting: ["PENDING", "SNOOZED"],
  ready: ["PENDING"],
  flows_waiting: [],
  retrying: [],
  dead_letter: ["DEAD_LETTER"],
  unresolved: ["FAILED"],
  succeeded: ["SUCCEEDED"],
  cancelled: ["CANCELLED"],
};

const STATUS_CHOICES = {
  "": "Any status",
  ...Object.fromEntries(Object.keys(STATUSES).map((key) => [key, words(key)])),
};

export function executionsPage() {
  const { namespace, handler, queue, cause, error_contains, parent, cursor } = route().query;
  const kind = chosen("status", STATUSES);
  const executions = {
    ...searchFields(),
    namespace,
    handler,
    queue,
    parent_job_id: parent,
    failure_group: cause,
    error_contains,
    since: since(isSearching()),
    statuses: kind && STATUSES[kind].length ? STATUSES[kind] : undefined,
    retrying: kind === "retrying" || undefined,
    unresolved: kind === "unresolved",
  };
  const page = {
    waiting_flows: kind === "flows_waiting" || undefined,
    limit: PAGE_SIZE,
    cursor,
    payload_previews: true,
  };
  const options = { typed: true, ...searchOptions() };
  const list = () => read("GET /api/executions", { ...asQuery(executions), ...page }, options);
  const reading = list();
  // A bulk action cannot select the waiting flows: it would also cancel the executions that only snooze.
  const areUnfinished = ["running", "waiting", "ready", "retrying"].includes(kind ?? "");
  const id = searchedId();
  const found =
    id && read("GET /api/executions/{execution_id}", { execution_id: id }, LOOKUP).data?.execution_id === id;
  return [
    heading("Executions", {
      detail: "The executions of all jobs, newest first",
      actions: areUnfinished && bulkAction("Cancel all that match", "CANCEL_EXECUTIONS", { executions, list }),
    }),
    filters(
      jobSearch(),
      filter("Status", "status", { choices: STATUS_CHOICES }),
      period(),
      exactFilter("handler"),
      exactFilter("queue"),
      exactFilter("namespace"),
      chip("cause"),
      chip("error_contains"),
      chip("parent"),
    ),
    bulkProgress(),
    found && link(`Open the execution with the id ${id}`, `runs/${id}`),
    explainSearchedTask(reading.data?.items),
    sheet(paged(reading, empty("No executions found"), executionTable)),
  ];
}
