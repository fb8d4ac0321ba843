// Display names and links for jobs, executions, workflows, queues, callers and errors.

import { may } from "../api/rights.js";
import { capitalized, plural } from "../lib/format.js";
import { DECLARED_AS_LABEL, HOST_LABEL } from "../lib/host-status.js";
import { duration, durationMs } from "../lib/time.js";
import { link } from "./layout.js";

/** @typedef {{workflow_id?: string | null, workflow_name?: string, step?: string, scheduled_for?: string | null}} Step */

/**
 * Returns "workflow / step", as in "daily-import / prices", or "" if the subject is not in a workflow.
 * @param {Step} subject
 */
export const stepName = ({ workflow_id, workflow_name, step }) =>
  step ? `${workflow_name || `workflow ${workflow_id}`} / ${step}` : "";

/**
 * Returns a link to a step in its workflow's graph: at the subject's tick if it has one, or else at the newest tick.
 * @param {Step} subject
 */
export const graphLink = ({ workflow_id, step, scheduled_for }, text = "Graph") =>
  step && link(text, `workflows/${workflow_id}`, { tick: scheduled_for ?? undefined, node: step });

/**
 * Returns a link to the same job on all its hosts, or else to all jobs of its host. Other jobs get no link.
 * @param {Api.Job} job
 */
export function hostsLink({ labels, namespace, queue }) {
  if (labels[DECLARED_AS_LABEL]) return link("All hosts", "hosts", { name: labels[DECLARED_AS_LABEL], namespace });
  return labels[HOST_LABEL] ? link(`Jobs of ${labels[HOST_LABEL]}`, "hosts", { host: queue }) : undefined;
}

/** @param {Api.Job} job */
export const jobName = (job) => job.name || stepName(job) || `${job.handler} #${job.job_id}`;

/** @param {Api.Execution} run */
export const executionName = (run) => run.job_name || stepName(run) || run.handler;

/** @param {Api.Workflow} workflow */
export const workflowName = ({ name, first_node, id }) => name || `${first_node} #${id}`;

/** @param {Step & {job_id: string | null, job_name?: string, handler?: string}} subject */
export const jobLink = (subject) =>
  link(
    subject.job_name || stepName(subject) || `${subject.handler || "Job"} #${subject.job_id}`,
    `jobs/${subject.job_id}`,
  );

/** @param {string | null} id */
export const executionLink = (id) => link(`Execution ${id}`, `runs/${id}`);

/** @param {string} name */
export const queueLink = (name) => (may("GetQueue") ? link(name, `queues/${name}`) : name);

/** @param {string} namespace @param {string} text */
export const inNamespace = (namespace, text) => (namespace === "default" ? text : `${namespace} · ${text}`);

/**
 * Returns a caller's display name. A "stated" name is one that the caller claimed without authentication.
 * @param {Api.Caller | null} caller
 */
export function callerName(caller) {
  if (!caller?.name) return "Anonymous";
  if (caller.proof === "STATED") return `${caller.name} (stated)`;
  const proven = caller.proof === "TOKEN" ? `token ${caller.name}` : caller.name;
  return caller.stated_name ? `${caller.stated_name} (stated, with ${proven})` : proven;
}

/**
 * Returns an error's class without its module.
 * @param {string} errorClass
 */
export const className = (errorClass) => errorClass.split(".").at(-1) || "Error";

/**
 * Returns the line that states an error's cause, without the module of its class. Unless the node has chosen it, that
 * is the first line. If that ends in a colon, as before a command's output, the last line is appended.
 * @param {{error: string, error_line?: string}} failed
 */
export function errorLine({ error, error_line }) {
  const [first, ...rest] = (error_line || error)
    .trim()
    .split("\n")
    .map((line) => line.trim());
  const line = first.endsWith(":") && rest.length ? `${first} ${rest.at(-1)}` : first;
  return line.replace(/^(?:\w+\.)+(?=[A-Z]\w*: )/, "");
}

/**
 * Returns an alert's error as one line. Any line of a command's standard error may be the one that matters.
 * @param {Api.Alert} alert
 */
export const alertLine = ({ kind, error }) =>
  kind === "STANDARD_ERROR" ? error.replaceAll("\n", " · ") : errorLine({ error });

/**
 * Returns the message of a group's newest failure, without its class.
 * @param {Api.FailureGroup} group
 */
export function latestMessage({ error_class, example, pattern, message }) {
  if (message) return message;
  const [line, prefix] = [errorLine(example ?? { error: "" }), `${className(error_class)}: `];
  return (line.startsWith(prefix) ? line.slice(prefix.length) : line) || pattern;
}

/** @param {Pick<Api.Job, "cron" | "cron_words" | "interval"> & Partial<Pick<Api.Job, "depends_on">>} schedule */
export function scheduleName({ cron, cron_words, interval, depends_on }) {
  if (interval) return `Every ${duration(durationMs(interval.every), 4)}`;
  if (!cron) return depends_on ? `After ${plural(depends_on.length, "job")}` : "Once";
  const more = cron.more_expressions.length > 0 && " and more";
  const except = cron.exclude.length + cron.calendars.length > 0 && ", with exceptions";
  return [capitalized(cron_words), more, except];
}
