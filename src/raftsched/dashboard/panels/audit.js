// Lists records of the audit trail, each with the change, its caller and its time.

import { h } from "../lib/dom.js";
import { plural, words } from "../lib/format.js";
import { route } from "../lib/route.js";
import { visible } from "../ui/data.js";
import { code } from "../ui/layout.js";
import { callerName, jobLink } from "../ui/names.js";
import { at } from "../ui/times.js";

/** @param {Api.AuditRecord[]} records */
export function auditList(records) {
  return h(
    "ul.lines",
    {},
    records.map((record) =>
      h(
        "li",
        { key: record.id },
        h(
          "div.row.spread",
          {},
          h(
            "div.row",
            {},
            h("strong", {}, words(record.action.split(".").reverse().join(" ").replaceAll("-", " "))),
            subject(record),
            !["", "default"].includes(record.namespace) && h("span.muted", {}, `in ${record.namespace}`),
          ),
          h("span.detail", { title: record.caller?.address }, callerName(record.caller), " · ", at(record.time)),
        ),
        record.changes.map(({ field, before, after }) =>
          h(
            "div.detail",
            {},
            `${field}: `,
            before !== null && [code(visible(before) || "unset"), " → "],
            code(visible(after) || "unset"),
          ),
        ),
      ),
    ),
  );
}

/** @param {Api.AuditRecord} record */
function subject({ job_id, job_count, name }) {
  if (job_count > 1) return name || plural(job_count, "job");
  return job_id ? route().path !== `jobs/${job_id}` && jobLink({ job_id, job_name: name }) : name;
}
