// Lists a job's backfills with their progress.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { meter } from "../charts/meter.js";
import { openBackfillDialog } from "../dialogs/backfill.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { action } from "../ui/action.js";
import { card } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { appearance, badge } from "../ui/status.js";
import { at } from "../ui/times.js";

/** @param {Api.Job} job */
const newest = ({ job_id }) => read("GET /api/backfills", { job_id, limit: 10 });

/** @param {Api.Job} job */
export const hasRunningBackfill = (job) => !!newest(job).data?.items.some(({ status }) => status === "RUNNING");

/** @param {Api.Job} job */
export function backfills(job) {
  const reading = newest(job);
  return card(
    "Backfills",
    action("Backfill", "CreateBackfill", () => openBackfillDialog(job)),
    loaded(reading, ({ items }) =>
      items.length
        ? h("ul.lines", {}, items.map(line))
        : h("p.muted", {}, "A backfill runs this job for ticks in the past."),
    ),
  );
}

/** @param {Api.Backfill} backfill */
function line({ id, start, end, status, total, fired, passed_over }) {
  const stop =
    status === "RUNNING" &&
    action("Stop", "CancelBackfill", () => change("POST /api/backfills/{id}:cancel", { id }), {
      about: `backfill ${id}`,
    });
  return h(
    "li",
    { key: id },
    h("div.row.spread", {}, h("span", {}, at(start), " to ", at(end)), h("div.row", {}, badge(status), stop)),
    meter(`Backfill ${id}`, (fired + passed_over) / total, appearance(status).tone),
    h(
      "p.detail",
      {},
      `${count(fired)} of ${count(total)} fired`,
      passed_over > 0 && `, ${count(passed_over)} had run already`,
    ),
  );
}
