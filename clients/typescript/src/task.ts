/** A task: the one definition of a handler's name, types and job options, which senders and workers share. */

import { create } from "@bufbuild/protobuf";
import { durationMs } from "@bufbuild/protobuf/wkt";
import { JobSchema } from "./gen/raftsched/v1/job_pb.js";
import { JOB_OPTIONS, type JobOptions, jobOf } from "./job-options.js";
import { checkOptions, checkType, type Shape } from "./options.js";
import type { TaskLimits } from "./session/task-limits.js";
import { type Decoder, json } from "./values.js";

export type SendOptions = Omit<JobOptions, "payload">;

export interface HandlerOptions {
  /** Keeps the output of a successful attempt too; see `Execution.log`. Default: false. */
  keepSuccessOutput?: boolean;
}

export const HANDLER_OPTIONS: Shape<HandlerOptions> = { keepSuccessOutput: "a boolean" };

/** Describes jobs with a payload of type `P` and a result of type `R`. */
export interface Task<P, R = unknown> extends Readonly<HandlerOptions> {
  readonly handler: string;
  readonly payload: Decoder<P>;
  /** Pass this to `waitResult` or `upstreamResult`. */
  readonly result: Decoder<R>;
  /** The options of every job, unless `send` overrides them. */
  readonly defaults: SendOptions;
  /** Derives the job key, unless `send` gives one. */
  keyOf?(payload: P): string;
}

export interface TaskOptions<P, R> extends Omit<SendOptions, "key">, HandlerOptions {
  /** The job key, or a function that derives it from each payload. */
  key?: string | ((payload: P) => string);
  /** Default: `json()`. */
  payload?: Decoder<P>;
  /** Default: `json()`. */
  result?: Decoder<R>;
}

/**
 * Defines a task. It has no function, so a sender can import it without the worker's code.
 *
 * @example const welcome = task<User, string>("mail.welcome", { queue: "mail", maxAttempts: 5 });
 */
export function task<P = void, R = unknown>(handler: string, options: TaskOptions<P, R> = {}): Task<P, R> {
  checkType("handler", handler, "a string");
  checkOptions(options, { ...JOB_OPTIONS, ...HANDLER_OPTIONS, payload: "a function", result: "a function" });
  const { payload = json<P>(), result = json<R>(), key, keepSuccessOutput, ...defaults } = options;
  const common = { handler, payload, result, ...(keepSuccessOutput && { keepSuccessOutput }) };
  if (typeof key === "function") return { ...common, defaults, keyOf: key };
  return { ...common, defaults: key === undefined ? defaults : { ...defaults, key } };
}

/** Returns the limits that a worker enforces on the task's jobs that name none of their own. */
export function limitsOf({ handler, defaults = {} }: Task<unknown>): TaskLimits {
  const { retry, maxAttempts, backoffMs, runTimeout, runTimeoutMs, atMostOnce = false } = defaults;
  const job = create(JobSchema, jobOf(handler, { retry, maxAttempts, backoffMs, runTimeout, runTimeoutMs }, false));
  return {
    atMostOnce,
    maxAttempts: job.retry?.maxAttempts || Number(atMostOnce),
    nonRetryableErrors: job.retry?.nonRetryableErrors ?? [],
    runTimeoutMs: job.runTimeout ? durationMs(job.runTimeout) : 0,
  };
}

/** Keeps an argument from widening the inferred type, like the `NoInfer` that TypeScript lacks before 5.4. */
export type Fixed<T> = [T][T extends unknown ? 0 : never];
