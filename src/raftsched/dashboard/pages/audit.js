// The Audit page: the audit trail, and the latest bulk actions.

import { read } from "../api/readings.js";
import { route } from "../lib/route.js";
import { auditList } from "../panels/audit.js";
import { bulkList } from "../panels/bulk-actions.js";
import { chip, chosen, exactFilter, filter, filters, period, since } from "../ui/filters.js";
import { card, columns, empty, heading } from "../ui/layout.js";
import { loaded, PAGE_SIZE, paged } from "../ui/loaded.js";

const CREATES = { "": "All changes", hidden: "Hide creates and named schedules" };

export function auditPage() {
  const { caller, action, namespace, job, cursor } = route().query;
  const exclude_creates = !!chosen("creates", CREATES);
  const records = read(
    "GET /api/audit",
    { caller, action, namespace, job_id: job, exclude_creates, start: since(), limit: PAGE_SIZE, cursor },
    { typed: true },
  );
  const bulks = read("GET /api/bulk-actions", { limit: 20 });
  return [
    heading("Audit", { detail: "Every change with its caller, newest first" }),
    filters(
      exactFilter("caller"),
      exactFilter("action", "Action: pause job"),
      filter("Creates", "creates", { choices: CREATES }),
      exactFilter("namespace"),
      period(),
      chip("job"),
    ),
    columns(
      card("Audit trail", undefined, paged(records, empty("No audit records found"), auditList)),
      card(
        "Bulk actions",
        undefined,
        loaded(bulks, ({ items }) => (items.length ? bulkList(items) : empty("No bulk actions yet"))),
      ),
    ),
  ];
}
