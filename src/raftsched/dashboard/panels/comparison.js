// Compares the next 20 ticks of a job before and after an edit of its schedule.

import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { knowsZone, MINUTE_MS, moment, ms, userZone } from "../lib/time.js";
import { loaded } from "../ui/loaded.js";
import { scheduleMarks } from "./coming-ticks.js";

/** @param {Api.Job} job @param {import("./coming-ticks.js").Schedule} edited */
export function comparison(job, edited) {
  const reading = read(
    "POST /api/schedules:compare",
    { job_id: job.job_id, new_job: edited, count: 20 },
    { typed: true, everyMs: MINUTE_MS },
  );
  const zone = job.cron && knowsZone(job.cron.time_zone) ? job.cron.time_zone : userZone();
  return loaded(reading, ({ old_preview, new_preview }) => {
    const [before, after] = [old_preview?.ticks ?? [], new_preview?.ticks ?? []];
    return [
      h("p", { role: "status" }, sentence(new_preview?.description ?? "")),
      job.cron && scheduleMarks(edited),
      h("div.comparison", {}, side("Before", before, after, zone), side("After", after, before, zone)),
      h("p.detail", {}, `Times are in ${zone}.`),
    ];
  });
}

/** @param {"Before" | "After"} title @param {string[]} ticks @param {string[]} others @param {string} zone */
function side(title, ticks, others, zone) {
  const [tone, sign] = title === "Before" ? ["bad", "−"] : ["good", "+"];
  // Both lists are truncated. A tick after the end of the other list cannot be compared, so it is not highlighted.
  const knownMs = others.length < ticks.length ? Number.POSITIVE_INFINITY : ms(others.at(-1) ?? 0);
  return h(
    "div",
    {},
    h("h3", {}, title),
    h(
      "ol",
      { "aria-label": title },
      ticks.map((tick) => {
        const differs = ms(tick) <= knownMs && !others.includes(tick);
        return h("li", { class: differs && tone }, h("span", {}, differs && `${sign} `), moment(tick, zone));
      }),
    ),
  );
}
