/** The errors that handlers throw to control retries, and the conversion of any thrown value to a failure report. */

import { inspect, types } from "node:util";
import { mask } from "./masking.js";

const LONGEST_DELAY_MS = 30 * 24 * 3_600_000;
const MAX_CAUSES = 4;
const MAX_BASES = 15;

/** Throw this for an error that should not be retried: the execution becomes a dead letter immediately. */
export class PermanentError extends Error {}

export class ResultTooLarge extends PermanentError {
  override name = "raftsched.ResultTooLarge";
}

/**
 * Throw this to fail the attempt and set the delay before the next attempt, of up to 30 days. The retry policy's limits
 * on attempts and elapsed time still apply.
 */
export class RetryAfter extends Error {
  constructor(
    readonly delayMs: number,
    message = `the handler asked for a retry after ${delayMs} ms`,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

/** Throw this to run again after a delay of up to 30 days, without using an attempt. */
export class Snooze extends Error {
  constructor(
    readonly delayMs: number,
    message = `snoozed for ${delayMs} ms`,
  ) {
    super(message);
  }
}

/** Another attempt has claimed a dedup key. Unless the handler catches this, the execution is snoozed for 5 seconds. */
export class KeyBusy extends Snooze {
  constructor(readonly key: string) {
    super(5_000, `another attempt has claimed the key ${JSON.stringify(key)}`);
  }
}

/** Releases a lease because its worker is stopping. It is the reason of `Execution.draining`. */
export class Shutdown extends Snooze {
  override name = "raftsched.Shutdown";

  constructor() {
    super(1, "the worker is shutting down");
  }
}

/** The failure of a run that starts at most once, and whose end the cluster has not learnt (rules W55 and W63). */
export class OutcomeUnknown extends PermanentError {
  override name = "raftsched.OutcomeUnknown";

  constructor(cause: string) {
    super(`outcome unknown: ${cause}`);
  }
}

/**
 * A wait is not over. Let this pass: the handler starts again from its first line when the wait is over. The worker
 * suspends the execution even if the handler catches it. Middleware should not count it as a failure.
 */
export class Suspended extends Snooze {
  override name = "raftsched.Waiting";

  constructor() {
    super(1, "the execution is suspended in a wait");
  }
}

/** Ends a run whose steps are all between two tries. Its message is the name of the step whose pause ends first. */
export class Paused extends Suspended {
  override name = "raftsched.Paused";

  constructor(
    override readonly delayMs: number,
    override readonly message: string,
  ) {
    super();
  }
}

/** A wait has reached its `timeoutMs`. */
export class WaitTimeout extends PermanentError {
  override name = "raftsched.WaitTimeout";
}

/** A run of a handler has skipped a call of its earlier runs. Catching this does not prevent the failure. */
export class JournalMismatch extends PermanentError {
  override name = "raftsched.JournalMismatch";
}

/**
 * Makes the failure of a run permanent, whatever the class of the error that the handler has thrown (rules J14 and
 * J15). The report has that error's class and text, with the note. Hooks and tests get the error itself.
 */
export class FinalFailure {
  constructor(
    readonly thrown: unknown,
    readonly note: string,
    /** Whether a step has used up its tries, so that the cluster counts the failure like that of a last attempt. */
    readonly isExhausted = false,
  ) {}
}

export function unwrapFinal(thrown: unknown): unknown {
  return thrown instanceof FinalFailure ? thrown.thrown : thrown;
}

/** Node's own functions wrap a signal's reason in an AbortError. This returns the reason, if it is a Shutdown. */
export function unwrapShutdown(thrown: unknown): unknown {
  return isError(thrown) && thrown.name === "AbortError" && thrown.cause instanceof Shutdown ? thrown.cause : thrown;
}

/** Why a handler was stopped. The worker still reports the handler's own outcome only after CANCELLED. */
export type StopReason = "CANCELLED" | "RUN_TIMEOUT" | "LEASE_LOST" | "REPLACED" | "SHUTDOWN";

/** The reason with which `Execution.signal` aborts. */
export class ExecutionStopped extends Error {
  constructor(readonly reason: StopReason) {
    super(`the worker has stopped the execution: ${reason}`);
    this.name = reason === "RUN_TIMEOUT" ? "raftsched.RunTimeout" : "ExecutionStopped";
  }
}

/** The fields of a failure that decide about its retry. */
export interface RetryRules {
  errorClass: string | undefined;
  errorBases: string[];
  permanent: boolean;
  retryAfterMs: number;
}

/** The errors that were rebuilt from the journal, each with the rules of its original. */
export const rebuiltErrors = new WeakMap<object, RetryRules>();

export type FailureReport = ReturnType<typeof failureOf>;

/**
 * Returns the fields of a Failure message for a thrown value. The error class is the error's `name` if it has set one,
 * and otherwise the name of its constructor. This never throws, because every attempt must end with an outcome.
 */
export function failureOf(thrown: unknown) {
  try {
    if (!(thrown instanceof FinalFailure)) return reportOf(thrown);
    const report = reportOf(thrown.thrown);
    // Lists of dead letters show only the first line.
    const error = report.error.replace(/^.{0,3000}/, (line) => `${line} (${mask(thrown.note)})`).slice(0, 4096);
    const errorBases = thrown.isExhausted ? withLastAttempt(report.errorBases) : report.errorBases;
    return { ...report, error, errorBases, permanent: true, retryAfterMs: 0 };
  } catch (error) {
    return reportOf(new Error(`the thrown value cannot be reported: ${isError(error) ? error.message : "unknown"}`));
  }
}

/** Marks a permanent failure whose error would be retried if attempts were left (rule W62). */
export function withLastAttempt(errorBases: string[]): string[] {
  return [...errorBases.slice(0, MAX_BASES - 1), "raftsched.LastAttempt"];
}

function reportOf(thrown: unknown) {
  const classes = new Set<string>();
  if (thrown instanceof Error && thrown.name !== "Error") classes.add(String(thrown.name));
  for (let kind = thrown; kind instanceof Error; kind = Object.getPrototypeOf(kind)) classes.add(kind.constructor.name);
  const [errorClass, ...bases] = [...classes.add("Error")].filter(Boolean).map((name) => mask(name).slice(0, 200));
  const delayMs = thrown instanceof RetryAfter || thrown instanceof Snooze ? Math.ceil(thrown.delayMs) || 1 : 0;
  return {
    error: mask(thrown instanceof Snooze ? thrown.message : textOf(thrown)).slice(0, 4096),
    errorClass,
    errorBases: bases.slice(0, MAX_BASES),
    permanent: thrown instanceof PermanentError,
    snooze: thrown instanceof Snooze,
    retryAfterMs: delayMs && Math.min(Math.max(delayMs, 1), LONGEST_DELAY_MS),
    ...rebuiltErrors.get(thrown as object),
  };
}

/**
 * Formats the stack traces of an error and its causes. Other properties are omitted, because the errors of HTTP clients
 * carry credentials in them.
 */
function textOf(thrown: unknown, depth = 0): string {
  if (!isError(thrown)) return inspect(thrown, { depth: 0 });
  const inner = [thrown.cause, ...(thrown instanceof AggregateError ? thrown.errors.slice(0, MAX_CAUSES) : [])];
  const causes = depth < MAX_CAUSES ? inner.filter((cause) => cause !== undefined) : [];
  const frames = String(thrown.stack).match(/^ +at .*/gm) ?? [];
  const own = [`${thrown.name === "Error" ? thrown.constructor.name : thrown.name}: ${thrown.message}`, ...frames];
  return [own.join("\n"), ...causes.map((cause) => textOf(cause, depth + 1))].join("\nCaused by: ");
}

export function isError(value: unknown): value is Error {
  return value instanceof Error || types.isNativeError(value);
}
