// Maps every status to its label, colour and icon, so that it looks the same on all pages.

import { h } from "../lib/dom.js";
import { words } from "../lib/format.js";
import { icon } from "./icon.js";

/** @type {Record<string, [import("./layout.js").Tone, import("./icon.js").IconName, string?]>} */
const LOOKS = {
  SUCCEEDED: ["good", "check"],
  RETRIED: ["good", "retry", "Succeeded on retry"],
  DONE: ["good", "check"],
  WORKING: ["good", "check"],
  SERVING: ["good", "check"],
  PROTECTED: ["good", "check"],
  ACTIVE: ["busy", "play"],
  RUNNING: ["busy", "play"],
  LEASED: ["busy", "play", "Running"],
  PENDING: ["busy", "clock", "Waiting"],
  QUEUED: ["busy", "clock"],
  SNOOZED: ["busy", "clock"],
  WAITED: ["busy", "clock"],
  AWAITS_CHILDREN: ["busy", "clock"],
  AWAITS_SIGNAL: ["busy", "clock"],
  AWAITS_SLEEP: ["busy", "clock", "Sleeping"],
  JOINING: ["busy", "clock"],
  CONVERTING: ["busy", "clock"],
  BEHIND: ["warn", "clock"],
  RETRYING: ["warn", "retry"],
  PAUSED: ["warn", "pause"],
  PARTLY_DONE: ["warn", "warning"],
  THROTTLED: ["warn", "clock"],
  DRAINING: ["warn", "pause"],
  UNPROTECTED: ["warn", "warning"],
  LEASE_LOST: ["warn", "warning"],
  UPSTREAM_FAILED: ["warn", "skip"],
  TICK_SKIPPED: ["warn", "skip", "Skipped"],
  RUN_CANCELLED: ["warn", "dash", "Cancelled"],
  STANDARD_ERROR: ["warn", "warning", "Wrote errors"],
  CANNOT_RUN: ["bad", "warning", "Cannot run jobs"],
  ABSENT: ["bad", "warning", "Worker absent"],
  FAILED: ["bad", "cross"],
  CHILD_FAILED: ["bad", "cross"],
  RESULT_LOST: ["bad", "warning"],
  FAILING: ["bad", "cross"],
  EJECTED: ["bad", "pause"],
  STOPPED: ["bad", "pause"],
  DEAD_LETTER: ["bad", "cross"],
  TIMED_OUT: ["bad", "clock"],
  NO_QUORUM: ["bad", "warning"],
  NO_WORKER: ["bad", "warning"],
  DIVERGED: ["bad", "warning"],
  STALLED: ["bad", "pause"],
  UNREACHABLE: ["bad", "cross"],
  SCHEDULED: ["plain", "clock"],
  WAITING: ["plain", "clock", "Not started"],
  BLOCKED: ["plain", "clock", "Awaits upstreams"],
  COMPLETED: ["plain", "check"],
  CONNECTED: ["plain", "check"],
  SKIPPED: ["plain", "skip"],
  NOT_NEEDED: ["plain", "skip"],
};

/** @type {Record<string, string>} */
const SKIP_REASONS = {
  OVERLAP: "The previous run had not finished",
  CATCH_UP: "The time was missed, and the catch-up policy skipped it",
  CANCELLED: "The job was cancelled",
  PAUSED: "The job was paused",
  START_DEADLINE: "No worker took it before its start deadline",
  CALENDAR: "A calendar excludes this time",
  UPDATED: "The schedule was changed",
  UPSTREAM: "Its upstreams did not meet the dependency rule",
  NOT_NEEDED: "No upstream failed",
};

/** @param {string | null} status */
export function appearance(status) {
  const [tone, shape, label] = LOOKS[status ?? ""] ?? ["plain", "dash"];
  return { tone, shape, label: label ?? words(status ?? "unknown") };
}

/** @param {string | null} status */
export function badge(status) {
  const { tone, shape, label } = appearance(status);
  return h("span.badge", { class: tone }, icon(shape), label);
}

/**
 * Whether a wait for this signal is a sleep. The pause before a step's next try adds "/" and the step's name.
 * @param {string | undefined} signal
 */
export const isSleep = (signal) => signal?.split("/")[0] === "raftsched.sleep";

/**
 * Whether a wait for this signal is the pause before a step's next try.
 * @param {string | undefined} signal
 */
export const isPause = (signal) => !!signal?.startsWith("raftsched.sleep/");

/**
 * Returns the status to display for an execution. In the API, FAILED means that another attempt or try will follow.
 * @param {{status: string | null, attempt: number, waiting?: Api.Waiting | null}} execution
 */
export function executionStatus({ status, attempt, waiting }) {
  if (status === "FAILED") return "RETRYING";
  if (isSleep(waiting?.signal)) return "AWAITS_SLEEP";
  if (waiting) return waiting.signal ? "AWAITS_SIGNAL" : "AWAITS_CHILDREN";
  return status === "SUCCEEDED" && attempt > 1 ? "RETRIED" : status;
}

/**
 * Works like `executionStatus` for the summary of a run that a job carries.
 * @param {Api.Run} run
 */
export const runStatus = ({ outcome, attempt, waits_for }) =>
  waits_for && outcome !== "FAILED"
    ? `AWAITS_${waits_for.toUpperCase()}`
    : executionStatus({ status: outcome, attempt });

/**
 * Returns the status to display for a workflow. In the API, COMPLETED only means that no further run will begin.
 * @param {Api.Workflow} workflow
 */
export const workflowStatus = ({ status, last_run }) =>
  status === "COMPLETED" && last_run?.status === "FAILED" ? "FAILED" : status;

/** @param {{status: string | null}} execution */
export const hasEnded = ({ status }) => ["SUCCEEDED", "DEAD_LETTER", "CANCELLED"].includes(status ?? "");

/** @param {string} reason */
export const skipReason = (reason) => SKIP_REASONS[reason.toUpperCase()] ?? words(reason);
