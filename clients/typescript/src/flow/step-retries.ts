/** Checks a step's retry policy, and decides by it whether and when the step is tried again (rule J14). */

import { create } from "@bufbuild/protobuf";
import { durationFromMs, durationMs } from "@bufbuild/protobuf/wkt";
import { invalid } from "../errors.js";
import type { RetryRules } from "../failures.js";
import { Backoff, type RetryPolicy, RetryPolicySchema } from "../gen/raftsched/v1/job_pb.js";
import { type RetryOptions, retryOf } from "../job-options.js";
import { checkMessage } from "../options.js";
import { YEAR_MS } from "./sleeps.js";

const MAX_ATTEMPTS = 10_000;
const MAX_BACKOFF_MS = 30 * 86_400_000;

/** A retry policy with the defaults of a job's policy filled in. */
export interface StepPolicy {
  maxAttempts: number;
  initialMs: number;
  maxMs: number;
  multiplier: number;
  jitter: number;
  backoff: Backoff;
  maxElapsedMs: number;
  nonRetryableErrors: readonly string[];
}

/** Gives a policy that names neither attempts nor backoff those of a job's usual default. */
export function withDefault(given: RetryOptions["retry"]): RetryPolicy {
  const retry = create(RetryPolicySchema, given);
  const { maxAttempts, initialBackoff, maxBackoff, multiplier, jitter, backoff } = retry;
  if (initialBackoff || maxBackoff || [maxAttempts, multiplier, jitter, backoff].some((one) => one !== 0)) return retry;
  const delays = { initialBackoff: durationFromMs(2_000), maxBackoff: durationFromMs(600_000) };
  return { ...retry, ...delays, maxAttempts: 10, multiplier: 4, jitter: 0.25 };
}

/** Returns the policy in a step's options, if they have one. Its bounds are those of a job's policy. */
export function policyOf(options: RetryOptions): StepPolicy | undefined {
  const given = retryOf(options);
  if (!given) return undefined;
  checkMessage(RetryPolicySchema, given, "retry");
  const retry = withDefault(given);
  const policy = jobPolicyOf(retry) as StepPolicy;
  const { maxAttempts, initialMs, maxMs, multiplier, backoff } = policy;
  between("maxAttempts", maxAttempts, 1, MAX_ATTEMPTS);
  if (!Number.isInteger(maxAttempts)) throw invalid("retry.maxAttempts", "must be a whole number");
  between("initialBackoff", initialMs, 0, MAX_BACKOFF_MS, " ms");
  between("maxBackoff", maxMs, retry.initialBackoff ? initialMs : 0, MAX_BACKOFF_MS, " ms");
  between("multiplier", multiplier, 1, 100);
  if (!(backoff in Backoff)) throw invalid("retry.backoff", "must be EXPONENTIAL, FIXED or LINEAR");
  if (multiplier !== 2 && (backoff === Backoff.FIXED || backoff === Backoff.LINEAR)) {
    throw invalid("retry.multiplier", "applies only to EXPONENTIAL; leave it unset");
  }
  between("jitter", policy.jitter, 0, 1);
  if (retry.maxElapsed) between("maxElapsed", policy.maxElapsedMs, 1, YEAR_MS, " ms");
  return policy;
}

/** Fills in the defaults of a job's policy, if the lease has one. */
export function jobPolicyOf(retry?: RetryPolicy): StepPolicy | undefined {
  if (!retry) return undefined;
  const { maxAttempts, initialBackoff, maxBackoff, multiplier, jitter, backoff, maxElapsed } = retry;
  const initialMs = initialBackoff ? durationMs(initialBackoff) : 1_000;
  return {
    maxAttempts: maxAttempts === 0 ? 3 : maxAttempts,
    initialMs,
    maxMs: maxBackoff ? durationMs(maxBackoff) : Math.max(initialMs, 3_600_000),
    multiplier: multiplier === 0 ? 2 : multiplier,
    jitter,
    backoff,
    maxElapsedMs: maxElapsed ? durationMs(maxElapsed) : Infinity,
    nonRetryableErrors: retry.nonRetryableErrors,
  };
}

/** Whether the policy retries such an error, as long as tries are left. */
export function isRetried({ errorClass = "Error", errorBases, permanent }: RetryRules, policy: StepPolicy): boolean {
  return !permanent && ![errorClass, ...errorBases].some((name) => policy.nonRetryableErrors.includes(name));
}

/** The tries of one call of a step that have failed and were followed by a pause, in this run or in earlier ones. */
export class Tries {
  /** Those that count towards the policy's attempts. */
  used = 0;
  /** The pause grows with all of them, also with those that were spared. */
  #count = 0;
  #firstMs = Date.now();
  #pausedMs = 0;

  /** `beganMs` is the start of the try, if an earlier run has made it. */
  add(pauseMs: number, isSpared = false, beganMs = Infinity): void {
    this.#count++;
    if (!isSpared) this.used++;
    this.#pausedMs += pauseMs;
    this.#firstMs = Math.min(this.#firstMs, beganMs);
  }

  /** Returns the pause after the current try, which has failed. Returns nothing if that try was the last. */
  pauseMsAfter(failure: RetryRules, policy: StepPolicy, isSpared = false): number | undefined {
    if (!isRetried(failure, policy)) return undefined;
    const pauseMs = failure.retryAfterMs || backoffMs(policy, this.#count + 1);
    if (isSpared) return pauseMs;
    if (this.used + 1 >= policy.maxAttempts) return undefined;
    // The pauses count even if the clock does not show them, as in a handler's test, which skips them.
    const elapsedMs = Math.max(Date.now() - this.#firstMs, this.#pausedMs);
    return elapsedMs + pauseMs > policy.maxElapsedMs ? undefined : pauseMs;
  }
}

function backoffMs({ initialMs, maxMs, multiplier, jitter, backoff }: StepPolicy, number: number): number {
  if (!initialMs) return 0;
  const growth = backoff === Backoff.FIXED ? 1 : backoff === Backoff.LINEAR ? number : multiplier ** (number - 1);
  return Math.round(Math.min(initialMs * growth, maxMs) * (1 - jitter * Math.random()));
}

function between(field: string, value: number, low: number, high: number, unit = ""): void {
  if (typeof value === "number" && value >= low && value <= high) return;
  throw invalid(`retry.${field}`, `must be from ${low} to ${high}${unit}`);
}
