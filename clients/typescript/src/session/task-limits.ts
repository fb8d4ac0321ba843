/** Enforces a task's limits on the jobs whose senders have named none of their own (rules W62 and W63). */

import { type FailureReport, failureOf, PermanentError, Suspended, withLastAttempt } from "../failures.js";
import type { JobKind } from "../gen/raftsched/v1/worker_pb.js";

/**
 * The cluster keeps no lease through an outage for a job that lacks `atMostOnce`, so such a run gets the shortest grace
 * time, and stops with its session.
 */
const GRACE_MS = 1_000n;
const CANNOT_WAIT =
  "cannot wait, because its task has atMostOnce and a handler starts again after each wait; unset atMostOnce, or " +
  "leave the wait to another job";
const SNOOZE_FAILS = "the attempt ended unfinished, and at_most_once forbids starting it again: ";

/** The limits that a task names, or those of them that apply to a job. 0 stands for no limit. */
export interface TaskLimits {
  readonly atMostOnce: boolean;
  readonly maxAttempts: number;
  readonly nonRetryableErrors: readonly string[];
  readonly runTimeoutMs: number;
}

/** The limits of a worker's tasks, by handler name. Tasks without any are left out. */
export type LimitsByHandler = ReadonlyMap<string, TaskLimits>;

export function hasAny({ atMostOnce, maxAttempts, nonRetryableErrors, runTimeoutMs }: TaskLimits): boolean {
  return atMostOnce || maxAttempts + nonRetryableErrors.length + runTimeoutMs > 0;
}

/** Returns the limits that the job's sender has not named, and that the cluster does not enforce anyway. */
export function leftOpen(limits: TaskLimits, { unnamed, maxAttempts }: JobKind): TaskLimits | undefined {
  if (!unnamed) return undefined;
  const open = {
    atMostOnce: limits.atMostOnce && unnamed.atMostOnce,
    maxAttempts: unnamed.maxAttempts && limits.maxAttempts < maxAttempts ? limits.maxAttempts : 0,
    nonRetryableErrors: unnamed.nonRetryableErrors ? limits.nonRetryableErrors : [],
    runTimeoutMs: unnamed.runTimeout ? limits.runTimeoutMs : 0,
  };
  return hasAny(open) ? open : undefined;
}

export function withLimits(job: JobKind, limits: TaskLimits): JobKind {
  const retry = job.retry && {
    ...job.retry,
    maxAttempts: limits.maxAttempts || job.retry.maxAttempts,
    nonRetryableErrors: [...job.retry.nonRetryableErrors, ...limits.nonRetryableErrors],
  };
  return {
    ...job,
    ...(retry && { retry }),
    maxAttempts: limits.maxAttempts || job.maxAttempts,
    runTimeoutMs: BigInt(limits.runTimeoutMs) || job.runTimeoutMs,
    atMostOnceGraceMs: limits.atMostOnce ? GRACE_MS : job.atMostOnceGraceMs,
  };
}

/** Returns the report that makes the cluster do what it would for a job with these limits of its own. */
export function enforce(limits: TaskLimits, report: FailureReport, attempt: number, isClaimed: boolean): FailureReport {
  let failure = report;
  if (failure.snooze && limits.atMostOnce && isClaimed) {
    if (failure.errorClass === new Suspended().name)
      return { ...failureOf(new PermanentError(CANNOT_WAIT)), error: CANNOT_WAIT };
    failure = { ...failure, snooze: false, error: SNOOZE_FAILS + failure.error };
  }
  if (failure.snooze || failure.permanent) return failure;
  const { errorClass = "", errorBases } = failure;
  const permanent = { ...failure, permanent: true, retryAfterMs: 0 };
  if ([errorClass, ...errorBases].some((name) => limits.nonRetryableErrors.includes(name))) return permanent;
  if (!limits.maxAttempts || attempt < limits.maxAttempts) return failure;
  return { ...permanent, errorBases: withLastAttempt(errorBases) };
}
