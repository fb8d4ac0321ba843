// Runs a job now, with its own payload or another, and goes to the new run.

import { change } from "../api/change.js";
import { go } from "../lib/route.js";
import { dataOf, payloadFields } from "../ui/data.js";
import { ask } from "../ui/dialog.js";
import { field } from "../ui/fields.js";
import { jobName } from "../ui/names.js";
import { tell } from "../ui/toast.js";

const OVERLAPS = { "": "Follow the job's overlap policy", ignore: "Run beside it" };

/** @param {Api.Job} job @param {import("../ui/data.js").Data | undefined} payload the payload to offer */
export function askTrigger(job, payload = dataOf(job, "payload")) {
  const form = { payload: payload?.text ?? "", overlap: "" };
  async function submit() {
    const isOwn = form.payload === (dataOf(job, "payload")?.text ?? "");
    const { execution_id } = await change("POST /api/jobs/{job_id}:trigger", {
      job_id: job.job_id,
      ignore_overlap: !!form.overlap,
      refuse_overlap: !form.overlap,
      ...(isOwn ? {} : payloadFields(form.payload, payload)),
    });
    tell(execution_id ? `Started run ${execution_id}.` : "The run waits for the previous run to finish.");
    if (execution_id) go(`runs/${execution_id}`);
  }
  const body = () => [
    field("Payload", form, "payload", {
      rows: 8,
      hint: `${payload?.form ?? "Text"}. A change applies to this run only.`,
    }),
    job.overlap && field("If a run is unfinished", form, "overlap", { choices: OVERLAPS }),
  ];
  ask({ title: `Run ${jobName(job)} now`, verb: "Run now", body, submit });
}
