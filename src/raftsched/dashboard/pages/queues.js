// The Queues page: the list of queues.

import { read } from "../api/readings.js";
import { route } from "../lib/route.js";
import { queueTable } from "../panels/queue-table.js";
import { filter, filters, search } from "../ui/filters.js";
import { empty, heading, sheet } from "../ui/layout.js";
import { PAGE_SIZE, paged } from "../ui/loaded.js";

export function queuesPage() {
  const { q, show, cursor } = route().query;
  const reading = read(
    "GET /api/queues",
    { prefix: q, busy: show === "busy", limit: PAGE_SIZE, cursor },
    { typed: true },
  );
  return [
    heading("Queues", {
      detail: "Waiting counts ready executions, not jobs that are not due yet or retries in backoff",
    }),
    filters(
      search("Search by the start of the name"),
      filter("Show", "show", { choices: { "": "All queues", busy: "Busy or paused" } }),
    ),
    sheet(paged(reading, empty("No queues found", "A queue appears when a job or a worker names it."), queueTable)),
  ];
}
