// Names and links for the things that many pages mention.

import { cronWords } from "../lib/cron-words.js";
import { plural, words } from "../lib/format.js";
import { duration, durationMs } from "../lib/time.js";
import { code, link } from "./layout.js";

/** @param {Api.Job} job */
export const jobName = ({ name, handler, job_id }) => name || `${handler} #${job_id}`;

/** @param {Api.Workflow} workflow */
export const workflowName = ({ name, first_node, id }) => name || `${first_node} #${id}`;

/** @param {{job_id: string | null, job_name?: string, handler?: string}} subject */
export const jobLink = ({ job_id, job_name, handler }) =>
  link(job_name || `${handler || "Job"} #${job_id}`, `jobs/${job_id}`);

/** @param {string | null} id */
export const runLink = (id) => link(`Run ${id}`, `runs/${id}`);

/** @param {string} name */
export const queueLink = (name) => link(name, `queues/${name}`);

/** @param {string} namespace @param {string} text */
export const inNamespace = (namespace, text) => (namespace === "default" ? text : `${namespace} · ${text}`);

/** @param {Api.Caller | null} caller */
export function callerName(caller) {
  if (!caller?.name) return "Anonymous";
  if (caller.proof === "STATED") return `${caller.name} (unverified)`;
  return `${caller.name} ${words(caller.proof ?? "").toLowerCase()}${caller.stated_name && `, as ${caller.stated_name}`}`;
}

/** @param {string} error */
export const errorLine = (error) => error.trim().split("\n")[0];

/** @param {Pick<Api.Job, "cron" | "interval"> & Partial<Pick<Api.Job, "depends_on">>} schedule */
export function scheduleName({ cron, interval, depends_on }) {
  if (interval) return `Every ${duration(durationMs(interval.every), 4)}`;
  if (!cron) return depends_on ? `After ${plural(depends_on.length, "job")}` : "Once";
  const more = cron.more_expressions.length > 0 && " and more";
  const except = cron.exclude.length + cron.calendars.length > 0 && ", with exceptions";
  return [cronWords(cron.expression) ?? code(cron.expression), more, except];
}
