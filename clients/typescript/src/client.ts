/** The client's methods for the common API calls. They take plain options instead of protobuf oneofs and durations. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { durationFromMs, timestampFromDate } from "@bufbuild/protobuf/wkt";
import { status } from "@grpc/grpc-js";
import { type CallOptions, Channels, pause } from "./channels.js";
import { checkedMs } from "./config.js";
import { invalid, RaftschedError } from "./errors.js";
import { type Execution, ExecutionService, ExecutionState } from "./gen/raftsched/v1/execution_pb.js";
import { type Job, type JobFilterSchema, type JobSchema, JobService, JobState } from "./gen/raftsched/v1/job_pb.js";
import { type CreateWorkflowResponse, WorkflowService } from "./gen/raftsched/v1/workflow_pb.js";
import { type Decoder, encode } from "./values.js";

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
  /** The IANA time zone of `cron`. Default: UTC. */
  timeZone?: string;
  /** Runs the job at this interval. */
  everyMs?: number;
  /** The maximum number of attempts, including the first. Default: 3. */
  maxAttempts?: number;
  /** The delay before the first retry, which doubles with each further retry. Default: 1,000. */
  backoffMs?: number;
  /** Fails any attempt that takes longer than this. */
  runTimeoutMs?: number;
}

/** One job of a workflow. */
export interface Step extends JobOptions {
  /** The step's name within the workflow. */
  name: string;
  handler: string;
  /** The steps that must succeed first. If there are none, the step runs immediately, or on its schedule. */
  dependsOn?: string[];
}

interface ChangeOptions extends CallOptions {
  /** Makes the call idempotent: all calls with this id take effect once, even from several processes. */
  requestId?: string;
}

const NEVER_RUNS = [JobState.CANCELLED, JobState.COMPLETED, JobState.UPSTREAM_FAILED];
/** Without linearizable reads, a partitioned node would return stale state forever. */
const LINEARIZABLE = { linearizable: true };

/**
 * Calls the API of a cluster. Share one client in the whole process.
 *
 * A call is retried on the next node until one responds. Every write gets a request id, so it takes effect only once,
 * however often it is sent. A read sees at least the client's own writes. Failed calls reject with a RaftschedError.
 */
export class Client extends Channels {
  /** Registers a job. */
  async create(handler: string, options: JobOptions & ChangeOptions = {}): Promise<Job> {
    const request = { job: jobOf(handler, options, true), requestId: options.requestId };
    return (await this.call(JobService.method.createJob, request, options)).job as Job;
  }

  /** Registers the steps atomically. The response lists their job ids in the same order. */
  async createWorkflow(steps: readonly Step[], options: ChangeOptions = {}): Promise<CreateWorkflowResponse> {
    const nodes = steps.map(({ name, handler, dependsOn, ...settings }) => ({
      name,
      dependsOn,
      job: jobOf(handler, settings, !dependsOn?.length),
    }));
    return this.call(WorkflowService.method.createWorkflow, { nodes, requestId: options.requestId }, options);
  }

  async get(jobId: bigint, options?: CallOptions): Promise<Job> {
    return (await this.call(JobService.method.getJob, { key: { case: "id", value: jobId } }, options)).job as Job;
  }

  /** Cancels a job. Fails with JOB_RUNNING while the job's handler is running. */
  async cancel(jobId: bigint, options: ChangeOptions = {}): Promise<Job> {
    const request = { id: jobId, requestId: options.requestId };
    return (await this.call(JobService.method.cancelJob, request, options)).job as Job;
  }

  /** Yields the jobs that match the filter, and fetches further pages as needed. */
  async *jobs(filter: MessageInitShape<typeof JobFilterSchema> = {}, options?: CallOptions): AsyncGenerator<Job> {
    let pageToken = "";
    do {
      const page = await this.call(JobService.method.listJobs, { filter, pageToken }, options);
      yield* page.jobs;
      pageToken = page.nextPageToken;
    } while (pageToken);
  }

  /**
   * Waits until a job has succeeded, including any retries, and returns its handler's result. For a recurring job, it
   * returns the result of the newest execution. Fails with JOB_FAILED if the job cannot succeed any more. The wait has
   * no timeout, so pass a signal to limit it.
   */
  async waitResult<T>(jobId: bigint, decode: Decoder<T>, options: Pick<CallOptions, "signal"> = {}): Promise<T> {
    const beganMs = performance.now();
    const wait = () => pause(Math.min(Math.max((performance.now() - beganMs) / 5, 10), 1_000), options.signal);
    let id = 0n;
    while (!id) {
      const request = { key: { case: "id", value: jobId }, read: LINEARIZABLE } as const;
      const job = (await this.call(JobService.method.getJob, request, options)).job as Job;
      id = job.lastExecutionId;
      const neverRuns = NEVER_RUNS.includes(job.state) && !job.awaitsReplay;
      if (!id && neverRuns) throw jobFailed(jobId, `is ${JobState[job.state]} and has not run`);
      if (!id) await wait();
    }
    for (;;) {
      const response = await this.call(ExecutionService.method.getExecution, { id, read: LINEARIZABLE }, options);
      const { state, replayedAs, error } = response.execution as Execution;
      if (state === ExecutionState.SUCCEEDED) return this.result(id, decode, options);
      if (replayedAs) id = replayedAs;
      else if (state === ExecutionState.DEAD_LETTER) throw jobFailed(jobId, `is a dead letter: ${error}`);
      else if (state === ExecutionState.CANCELLED) throw jobFailed(jobId, "was cancelled");
      else await wait();
    }
  }

  /** Returns the result of one execution. Fails with NO_RESULT unless the execution has succeeded. */
  async result<T>(executionId: bigint, decode: Decoder<T>, options?: CallOptions): Promise<T> {
    const response = await this.call(ExecutionService.method.getResult, { executionId, read: LINEARIZABLE }, options);
    return decode(response.result);
  }
}

function jobOf(handler: string, options: JobOptions, needsSchedule: boolean): JobInit {
  const { payload, contentType } = encodePayload(options.payload);
  const job: JobInit = { ...options, handler, payload, contentType: options.contentType ?? contentType };
  job.schedule = scheduleOf(options) ?? (needsSchedule ? { case: "delay", value: {} } : undefined);
  job.runTimeout = duration("runTimeoutMs", options.runTimeoutMs) ?? options.runTimeout;
  if (options.maxAttempts !== undefined || options.backoffMs !== undefined) {
    if (options.retry) throw invalid("retry", "give either this, or maxAttempts and backoffMs");
    job.retry = { maxAttempts: options.maxAttempts, initialBackoff: duration("backoffMs", options.backoffMs) };
  }
  return job;
}

function scheduleOf({ schedule, runAt, delayMs, cron, timeZone, everyMs }: JobOptions): JobInit["schedule"] {
  if ([schedule, runAt, delayMs, cron, everyMs].filter((given) => given !== undefined).length > 1) {
    throw invalid("schedule", "give at most one of runAt, delayMs, cron, everyMs and schedule");
  }
  if (cron !== undefined) return { case: "cron", value: { expression: cron, timeZone } };
  if (timeZone !== undefined) throw invalid("timeZone", "needs cron");
  if (everyMs !== undefined) return { case: "interval", value: { every: duration("everyMs", everyMs) } };
  if (delayMs !== undefined) return { case: "delay", value: duration("delayMs", delayMs) ?? {} };
  if (runAt === undefined) return schedule;
  if (!(runAt instanceof Date) || Number.isNaN(runAt.getTime())) throw invalid("runAt", "is not a valid Date");
  return { case: "runAt", value: timestampFromDate(runAt) };
}

function duration(field: string, ms: number | undefined) {
  return ms === undefined ? undefined : durationFromMs(Math.round(checkedMs(field, ms)));
}

function encodePayload(payload: unknown) {
  try {
    return encode(payload);
  } catch (error) {
    throw invalid("payload", `neither bytes, string nor JSON: ${error}`);
  }
}

function jobFailed(jobId: bigint, how: string): RaftschedError {
  return new RaftschedError(status.FAILED_PRECONDITION, "JOB_FAILED", `job ${jobId} ${how}`);
}
