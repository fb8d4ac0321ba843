// The dialog that starts a backfill. It shows how many ticks the chosen period contains.

import { change } from "../api/change.js";
import { read } from "../api/readings.js";
import { count, plural } from "../lib/format.js";
import { DAY_MS, fromWallTime, MINUTE_MS, moment, now, userZone, wallTime } from "../lib/time.js";
import { openDialog } from "../ui/dialog.js";
import { field, fields } from "../ui/fields.js";
import { notice } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { jobName } from "../ui/names.js";

/** @param {Api.Job} job */
export function openBackfillDialog(job) {
  const form = { start: wallTime(now() - 7 * DAY_MS).slice(0, -3), end: wallTime(now()).slice(0, -3), seconds: "1" };
  const range = () => ({ job_id: job.job_id, start: fromWallTime(form.start), end: fromWallTime(form.end) });
  const time = { type: "datetime-local", required: true, max: "9999-01-01T00:00" };
  const body = () => [
    pauseNotice(read("GET /api/jobs/{job_id}", { job_id: job.job_id, by: "id" }).data ?? job),
    fields(
      field("From", form, "start", { ...time, hint: `${userZone()}. A tick at this time is included.` }),
      field("Until", form, "end", { ...time, hint: `${userZone()}. A tick at this time is excluded.` }),
    ),
    field("Seconds between runs", form, "seconds", { type: "number", min: 0.1, step: 0.1, required: true }),
    form.start &&
      form.end &&
      loaded(
        read("GET /api/backfills:preview", range(), { typed: true, everyMs: MINUTE_MS }),
        ({ total, passed_over }) =>
          notice("busy", `${plural(total - passed_over, "tick")} will run.`, [
            total > passed_over && "They run with the job's present payload, at the lowest priority. ",
            passed_over > 0 && `Another ${count(passed_over)} ran already, or are older than the job's history.`,
          ]),
      ),
  ];
  const submit = () => change("POST /api/backfills", { ...range(), interval: `${form.seconds}s` });
  openDialog({ title: `Backfill ${jobName(job)}`, verb: "Start backfill", body, submit });
}

/** @param {Api.Job} job */
const pauseNotice = ({ pause_time }) =>
  pause_time &&
  notice(
    "warn",
    "The job is paused, so resume it first.",
    `Until then, a backfill starts no run, and leaves out the ticks since ${moment(pause_time)}.`,
  );
