/** Converts plain options to a Job message, with its oneofs and durations. */

import { isMessage, type MessageInitShape } from "@bufbuild/protobuf";
import { durationFromMs, timestampFromDate } from "@bufbuild/protobuf/wkt";
import { checkedMs } from "./config.js";
import { invalid } from "./errors.js";
import { type Job, JobSchema } from "./gen/raftsched/v1/job_pb.js";
import { checkMessage, checkOptions, type Shape, shapeOf } from "./options.js";
import { CONTENT_TYPES, type Decoder, encode, MAX_PAYLOAD_BYTES } from "./values.js";

const DAY_MS = 86_400_000;

type JobInit = Exclude<MessageInitShape<typeof JobSchema>, Job>;

/** The settings of a new job. Any other field of the protobuf message Job is accepted too. */
export interface JobOptions extends Omit<JobInit, "handler" | "payload"> {
  /** Bytes and strings are sent unchanged, and any other value is encoded as JSON. */
  payload?: unknown;
  /** Runs the job once, at this time. A job without any schedule runs now. */
  runAt?: Date;
  /** Runs the job once, after this delay by the cluster's clock. */
  delayMs?: number;
  /** Runs the job at the ticks of this cron expression. */
  cron?: string;
  /** The IANA time zone of `cron`, or of an `everyMs` of whole days, which then needs `start`. Default: UTC. */
  timeZone?: string;
  /** Runs the job at this interval. */
  everyMs?: number;
  /** No tick of `cron` lies before this time. The ticks of `everyMs` count from it. */
  start?: Date;
  /**
   * The maximum number of attempts, including the first. Default: 3 with `backoffMs`. Without either, a job gets the
   * cluster's default, usually ten attempts over about 45 minutes.
   */
  maxAttempts?: number;
  /** The delay before the first retry, which doubles with each further retry. Default: 1,000. */
  backoffMs?: number;
  /** Fails any attempt that takes longer than this. */
  runTimeoutMs?: number;
  /**
   * The job key. Among the handler's jobs with this key in the namespace, at most one has begun and at most one waits.
   * `ifWaiting` and `ifRunning` decide how further creates are merged into them.
   */
  key?: string;
  /** A job with a key is due at most this long after its creation, however often its time is replaced. */
  maxDelayMs?: number;
  /**
   * Lets no attempt start twice, for work that is not idempotent. Such a run continues through an outage, and becomes a
   * dead letter if its worker stays away for too long. A run has one attempt, unless `maxAttempts` gives more.
   */
  atMostOnce?: boolean;
  /** How long such a run continues without contact with the cluster, from 1 s to 7 days. Default: 1 hour. */
  atMostOnceGraceMs?: number;
  /**
   * Starts the job in due order with the other such jobs of its queue, priority and tenant, instead of sharing slot
   * time by handler.
   */
  fifo?: boolean;
}

export const JOB_OPTIONS: Shape = {
  runAt: "anything",
  delayMs: "a number",
  cron: "a string",
  timeZone: "a string",
  everyMs: "a number",
  start: "anything",
  maxAttempts: "a number",
  backoffMs: "a number",
  runTimeoutMs: "a number",
  maxDelayMs: "a number",
  atMostOnceGraceMs: "a number",
  ...shapeOf(JobSchema),
};

export function jobOf(handler: string, options: JobOptions, needsSchedule: boolean): JobInit {
  checkOptions(options, JOB_OPTIONS);
  const { runAt, delayMs, cron, timeZone, everyMs, start, ...settings } = options;
  const { maxAttempts, backoffMs, runTimeoutMs, maxDelayMs, atMostOnceGraceMs, ...fields } = settings;
  // Options that are copied from a Job message have "" for no key.
  if (options.key === "" && !options.$typeName) throw invalid("key", "must not be empty");
  const { payload, contentType } = encodePayload(options.payload);
  if (payload.length > MAX_PAYLOAD_BYTES) {
    const advice = "store the data elsewhere, and send its location";
    throw invalid("payload", `has ${payload.length} bytes, and the limit is ${MAX_PAYLOAD_BYTES}: ${advice}`);
  }
  const job: JobInit = { ...fields, handler, payload, contentType: options.contentType ?? contentType };
  job.schedule = scheduleOf(options) ?? (needsSchedule ? { case: "delay", value: {} } : undefined);
  job.runTimeout = duration("runTimeoutMs", runTimeoutMs) ?? options.runTimeout;
  job.maxDelay = duration("maxDelayMs", maxDelayMs) ?? options.maxDelay;
  job.atMostOnceGrace = duration("atMostOnceGraceMs", atMostOnceGraceMs) ?? options.atMostOnceGrace;
  job.retry = retryOf(options);
  checkMessage(JobSchema, job);
  return job;
}

/** A retry policy: either the protobuf message `retry`, or its two most common fields. */
export type RetryOptions = Pick<JobOptions, "retry" | "maxAttempts" | "backoffMs">;

export function retryOf({ retry, maxAttempts, backoffMs }: RetryOptions): JobInit["retry"] {
  // On the wire, 0 means "unset", so a node would use the default. A whole message has 0 in each field that is unset.
  const given = isMessage(retry) ? undefined : retry;
  if (maxAttempts === 0) throw invalid("maxAttempts", "must be at least 1, which means no retries");
  if (given?.maxAttempts === 0) throw invalid("retry.maxAttempts", "must be at least 1, which means no retries");
  if (given?.multiplier === 0) throw invalid("retry.multiplier", "must be at least 1, which means a constant delay");
  if (maxAttempts === undefined && backoffMs === undefined) return retry;
  if (retry) throw invalid("retry", "give either this, or maxAttempts and backoffMs");
  return { maxAttempts, initialBackoff: duration("backoffMs", backoffMs) };
}

function scheduleOf({ schedule, runAt, delayMs, cron, timeZone, everyMs, start }: JobOptions): JobInit["schedule"] {
  if ([schedule, runAt, delayMs, cron, everyMs].filter((given) => given !== undefined).length > 1) {
    throw invalid("schedule", "give at most one of runAt, delayMs, cron, everyMs and schedule");
  }
  const from = start === undefined ? undefined : timestamp("start", start);
  if (cron !== undefined) return { case: "cron", value: { expression: cron, timeZone, start: from } };
  if (timeZone !== undefined) {
    if (!everyMs || everyMs % DAY_MS !== 0) throw invalid("timeZone", "needs cron, or an everyMs of whole days");
    if (!from) throw invalid("start", "an interval with a time zone needs its first day and time");
    return { case: "cron", value: { expression: `@every ${everyMs / DAY_MS}d`, timeZone, start: from } };
  }
  if (everyMs !== undefined) {
    // The nearest interval drifts least.
    const every = durationFromMs(Math.round(checkedMs("everyMs", everyMs)));
    return { case: "interval", value: { every, start: from } };
  }
  if (from) throw invalid("start", "needs cron or everyMs");
  if (delayMs !== undefined) return { case: "delay", value: duration("delayMs", delayMs) ?? {} };
  return runAt === undefined ? schedule : { case: "runAt", value: timestamp("runAt", runAt) };
}

function timestamp(field: string, date: Date) {
  if (!(date instanceof Date) || Number.isNaN(date.getTime())) throw invalid(field, "is not a valid Date");
  return timestampFromDate(date);
}

/** Rounds up, because a node refuses fractions of a millisecond, and nothing may end early. */
export function duration(field: string, ms: number | undefined) {
  // Less than a microsecond is an error of floating-point arithmetic, as in 1.1 * 3_000.
  return ms === undefined ? undefined : durationFromMs(Math.ceil(Math.round(checkedMs(field, ms) * 1_000) / 1_000));
}

export function encodePayload(payload: unknown, reader?: Decoder<unknown>) {
  try {
    const { data, encoding } = encode(payload, reader);
    return { payload: data, contentType: CONTENT_TYPES[encoding] ?? "" };
  } catch (error) {
    throw invalid("payload", `neither bytes, string nor JSON: ${error}`);
  }
}
