/** The client's methods for the common API calls. They take plain options instead of protobuf oneofs and durations. */

import { create, type DescMessage, type MessageInitShape, type MessageShape, toBinary } from "@bufbuild/protobuf";
import { status } from "@grpc/grpc-js";
import { CALL_OPTIONS, type CallOptions, Channels } from "./channels.js";
import { fromStatus, invalid, RaftschedError } from "./errors.js";
import { checkSendsOfFlows } from "./flow/sends.js";
import { ChildService, type JournalEntry } from "./gen/raftsched/v1/child_pb.js";
import { type Execution, ExecutionService, ExecutionState, ResultEncoding } from "./gen/raftsched/v1/execution_pb.js";
import {
  type CreateJobRequest,
  CreateJobRequestSchema,
  type CreateJobResponse,
  type DependencyRule,
  type Job,
  type JobFilterSchema,
  JobService,
  JobState,
} from "./gen/raftsched/v1/job_pb.js";
import { type CreateWorkflowResponse, WorkflowService } from "./gen/raftsched/v1/workflow_pb.js";
import { encodePayload, type JobOptions, jobOf } from "./job-options.js";
import { LongPolls } from "./long-polls.js";
import { checkOptions, checkType } from "./options.js";
import * as named from "./schedules.js";
import type { Fixed, SendOptions, Task } from "./task.js";
import { type Decoder, decodeResult, type Encoded, encode } from "./values.js";

/** One job of a workflow. */
export interface Step extends JobOptions {
  /** The step's name within the workflow. */
  name: string;
  handler: string;
  /** The steps that must succeed first. If there are none, the step runs immediately, or on its schedule. */
  dependsOn?: string[];
  /** Replaces the rule that all of `dependsOn` must succeed. `DependencyRule.ANY_FAILED` makes an error step. */
  rule?: DependencyRule;
}

interface ChangeOptions extends CallOptions {
  /** Makes the call idempotent: all calls with this id take effect once, even from several processes. */
  requestId?: string;
}

/** The namespace defaults to that of the task. */
type NameOptions = ChangeOptions & { namespace?: string };

/** One job of `createMany`. */
export interface NewJob extends JobOptions {
  handler: string;
  requestId?: string;
}

/** The job that does the work of a create. */
export type CreatedJob = Job & {
  /** True if the create made no job, because this job has the same key. */
  readonly merged?: boolean;
};

/** Some jobs of `createMany` or `sendMany` have failed. The code, reason and field are those of the first. */
export class SomeJobsFailed extends RaftschedError {
  override name = "SomeJobsFailed";

  /** `outcomes` has each job or its error, in the order of the call. Each error has its job's `requestId`. */
  constructor(readonly outcomes: readonly (CreatedJob | RaftschedError)[]) {
    const errors = outcomes.filter((outcome) => outcome instanceof RaftschedError);
    const { code, reason, message, field } = errors[0] as RaftschedError;
    super(code, reason, `${errors.length} of ${outcomes.length} jobs have failed, the first with: ${message}`);
    this.field = field;
  }
}

/** The limits of one BulkCreateJobs or SpawnChildren call. The second leaves room for framing within 1 MiB. */
export const MAX_BULK_JOBS = 1_000;
export const MAX_BULK_BYTES = 1_000_000;
const NEVER_RUNS = [JobState.CANCELLED, JobState.COMPLETED, JobState.UPSTREAM_FAILED, JobState.NOT_NEEDED];
/** Without linearizable reads, a partitioned node would return stale state forever. */
const LINEARIZABLE = { linearizable: true };

/**
 * Calls the API of a cluster. Share one client in the whole process.
 *
 * A call is retried on the next node until one responds. Every write gets a request id, so it takes effect only once,
 * however often it is sent. A read sees at least the client's own writes. Failed calls reject with a RaftschedError.
 */
export class Client extends Channels {
  static {
    checkSendsOfFlows(Client.prototype);
  }

  readonly #longPolls = new LongPolls(this);

  /** Registers a job. */
  async create(handler: string, options: JobOptions & ChangeOptions = {}): Promise<CreatedJob> {
    checkType("options", options, "an object");
    const { requestId, signal, timeoutMs, ...settings } = options;
    const request = { job: jobOf(handler, settings, true), requestId };
    return createdJob(await this.call(JobService.method.createJob, request, { signal, timeoutMs }));
  }

  /** Registers a job of a task. */
  async send<P>(task: Task<P>, payload: Fixed<P>, options: SendOptions & ChangeOptions = {}): Promise<CreatedJob> {
    return this.create(task.handler, optionsOf(task, payload, options));
  }

  /**
   * Registers any number of jobs, in as few calls as possible, and returns them in the same order. This is not atomic:
   * if some fail, it rejects with SomeJobsFailed. A `requestId` is extended with each job's index.
   */
  async createMany(jobs: readonly NewJob[], { requestId, ...options }: ChangeOptions = {}): Promise<CreatedJob[]> {
    checkType("jobs", jobs, "a list");
    if (requestId === undefined) {
      return await this.requestIds.during((nextId) => this.createMany(jobs, { ...options, requestId: nextId() }));
    }
    checkOptions(options, CALL_OPTIONS);
    const all = jobs.map(({ handler, requestId: own, ...settings }, index) =>
      create(CreateJobRequestSchema, {
        job: jobOf(handler, settings, true),
        requestId: own ?? `${requestId}-${index}`,
      }),
    );
    const outcomes: (Job | RaftschedError)[] = [];
    const fail = (error: RaftschedError) => {
      const copy = new RaftschedError(error.code, error.reason, error.message);
      outcomes.push(Object.assign(copy, error, { requestId: all[outcomes.length]?.requestId }));
    };
    const calls = splitBulk(all);
    try {
      for (const requests of calls) {
        for (const { outcome } of (await this.call(JobService.method.bulkCreateJobs, { requests }, options)).outcomes) {
          if (outcome.case === "error") fail(fromStatus(outcome.value));
          else outcomes.push(createdJob(outcome.value as CreateJobResponse));
        }
      }
    } catch (error) {
      if (!(error instanceof RaftschedError)) throw error;
      while (outcomes.length < all.length) fail(error);
    }
    if (outcomes.some((outcome) => outcome instanceof RaftschedError)) throw new SomeJobsFailed(outcomes);
    return outcomes as Job[];
  }

  /** Registers one job of a task for each payload, as `createMany` does. */
  async sendMany<P>(
    task: Task<P>,
    payloads: readonly Fixed<P>[],
    options: SendOptions & ChangeOptions = {},
  ): Promise<CreatedJob[]> {
    checkType("payloads", payloads, "a list");
    const { requestId, signal, timeoutMs, ...settings } = options;
    const jobs = payloads.map((payload) => ({ ...optionsOf(task, payload, settings), handler: task.handler }));
    return this.createMany(jobs, { requestId, signal, timeoutMs });
  }

  /** Registers the steps atomically. The response lists their job ids in the same order. */
  async createWorkflow(
    steps: readonly Step[],
    { requestId, ...options }: ChangeOptions = {},
  ): Promise<CreateWorkflowResponse> {
    const nodes = steps.map(({ name, handler, dependsOn, rule, ...settings }) => ({
      name,
      dependsOn,
      rule,
      job: jobOf(handler, settings, !dependsOn?.length),
    }));
    return this.call(WorkflowService.method.createWorkflow, { nodes, requestId }, options);
  }

  async get(jobId: bigint, options?: CallOptions): Promise<Job> {
    return (await this.call(JobService.method.getJob, { key: { case: "id", value: jobId } }, options)).job as Job;
  }

  /** Cancels a job and its descendants. A job without children fails with JOB_RUNNING while its handler runs. */
  async cancel(jobId: bigint, { requestId, ...options }: ChangeOptions = {}): Promise<Job> {
    const request = { id: jobId, requestId };
    return (await this.call(JobService.method.cancelJob, request, options)).job as Job;
  }

  /**
   * Cancels the waiting and the running job of a job key, and returns their ids: none, one or two. With a `tenant`, the
   * jobs of other tenants are spared.
   */
  async cancelByKey(
    task: Task<unknown> | string,
    key: string,
    { namespace, tenant, requestId, ...options }: NameOptions & { tenant?: string } = {},
  ): Promise<bigint[]> {
    const request = { ...named.ownerOf(task, namespace), key, tenant, requestId };
    return (await this.call(JobService.method.cancelJobsByKey, request, options)).jobIds;
  }

  /**
   * Creates a named schedule, or makes the stored one equal to it. Its job has the name "HANDLER@NAME", and the task's
   * options except its timing, name and job key. A repeat without a difference changes nothing.
   */
  async schedule<P>(
    task: Task<P>,
    name: string,
    payload: Fixed<P>,
    options: named.ScheduleOptions & ChangeOptions & named.Author,
  ): Promise<named.SavedSchedule> {
    checkType("options", options, "an object");
    const { requestId, signal, timeoutMs, executionId, paused, ...settings } = options;
    const { namespace, change } = named.saveOf(name, task.handler, scheduleOptionsOf(task, payload, settings), paused);
    return named.saved(
      await named.change(this, task, change, { namespace, requestId, signal, timeoutMs, executionId }),
    );
  }

  /**
   * Saves any number of schedules, in order and in batches. It is not atomic, but safe to repeat. An error's field has
   * the schedule's position, as in "changes[7000].cron.time_zone". `timeoutMs` applies to each batch.
   */
  async scheduleMany<P>(
    task: Task<P>,
    schedules: readonly named.NewSchedule<Fixed<P>>[],
    options: ChangeOptions & named.Author = {},
  ): Promise<named.SavedSchedule[]> {
    checkType("schedules", schedules, "a list");
    const batches = named.split(schedules, ({ name, payload, paused, ...settings }) =>
      named.saveOf(name, task.handler, scheduleOptionsOf(task, payload, settings), paused),
    );
    return named.saveBatches(this, batches, options);
  }

  /** Removes a named schedule and its dead letters, and returns whether it existed. A running attempt finishes. */
  async unschedule(
    task: Task<unknown> | string,
    name: string,
    options: NameOptions & named.Author = {},
  ): Promise<boolean> {
    return (await named.change(this, task, { name, action: { case: "remove", value: true } }, options)).existed;
  }

  /** Removes the schedules whose names begin with `prefix`, which must end in "/", and returns their number. */
  async unscheduleAll(
    task: Task<unknown> | string,
    prefix: string,
    options: NameOptions & named.Author = {},
  ): Promise<number> {
    checkType("prefix", prefix, "a string");
    if (!prefix.endsWith("/")) throw invalid("prefix", 'must end in "/", so that "7/" does not match "70/"');
    return await this.requestIds.during(async (nextId) => {
      const withId = { ...options, requestId: options.requestId ?? nextId() };
      const change = { name: prefix, action: { case: "removeAll", value: true } } as const;
      for (let removed = 0, pageToken = ""; ; ) {
        const page = await named.change(this, task, { ...change, pageToken }, withId);
        [removed, pageToken] = [removed + page.removed, page.nextPageToken];
        if (!pageToken) return removed;
      }
    });
  }

  /** Pauses a named schedule, and returns whether it exists. */
  async pauseSchedule(task: Task<unknown> | string, name: string, options: NameOptions = {}): Promise<boolean> {
    return (await named.change(this, task, { name, paused: true }, options)).existed;
  }

  /** Resumes a named schedule, and returns whether it exists. Missed ticks run only if `catchUp` says so. */
  async resumeSchedule(task: Task<unknown> | string, name: string, options: NameOptions = {}): Promise<boolean> {
    return (await named.change(this, task, { name, paused: false }, options)).existed;
  }

  /**
   * Yields the jobs of the task's schedules whose names begin with `prefix`, in the order of their names. Each job has
   * the name "HANDLER@NAME". The read is linearizable.
   */
  async *schedules(
    task: Task<unknown> | string,
    prefix = "",
    { namespace, ...options }: Omit<NameOptions, "requestId"> = {},
  ): AsyncGenerator<Job> {
    const request = { ...named.ownerOf(task, namespace), prefix, pageSize: 1_000, pageToken: "", read: LINEARIZABLE };
    do {
      const page = await this.call(JobService.method.listSchedules, request, options);
      yield* page.jobs;
      request.pageToken = page.nextPageToken;
    } while (request.pageToken);
  }

  /**
   * Stores a named value for `Execution.waitForSignal`. Give the id of a job that runs once, or one execution of a
   * recurring job. It need not be waiting yet. A name is set once: the same value again changes nothing, and another
   * value is refused.
   */
  async signal(
    job: bigint | { executionId: bigint },
    name: string,
    value?: unknown,
    options?: CallOptions,
  ): Promise<void> {
    let stored: Encoded;
    try {
      stored = encode(value);
    } catch (error) {
      throw invalid("value", `neither bytes, string nor JSON: ${error}`);
    }
    const target = typeof job === "object" ? { executionId: job.executionId } : { id: job };
    const request = { ...target, signal: name, value: stored.data, encoding: stored.encoding };
    await this.call(ChildService.method.signalJob, request, options);
  }

  /** Yields an execution's steps, spawns and waits with their outcomes, and fetches further pages as needed. */
  async *journal(executionId: bigint, options?: CallOptions): AsyncGenerator<JournalEntry> {
    let pageToken = "";
    do {
      const page = await this.call(ChildService.method.getJournal, { executionId, pageToken }, options);
      yield* page.entries;
      pageToken = page.nextPageToken;
    } while (pageToken);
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
   * returns the result of the newest execution. Fails with JOB_FAILED if the job cannot succeed any more. Only a signal,
   * such as `AbortSignal.timeout(ms)`, limits the wait. `timeoutMs` applies to each call that reads the job. If the
   * job has succeeded but its result is no longer stored, the error has `resultRemoved`.
   */
  async waitResult<T>(jobId: bigint, decode: Decoder<T>, options: CallOptions = {}): Promise<T> {
    checkType("decode", decode, "a function");
    return this.#waitResult(jobId, decode, options).catch((error) => resultFromError(error, decode));
  }

  async #waitResult<T>(jobId: bigint, decode: Decoder<T>, options: CallOptions): Promise<T> {
    const beganMs = performance.now();
    for (let id = 0n; ; ) {
      if (id) {
        const response = await this.call(ExecutionService.method.getExecution, { id, read: LINEARIZABLE }, options);
        const { state, replayedAs, error } = response.execution as Execution;
        if (state === ExecutionState.SUCCEEDED) return this.result(id, decode, options);
        if (replayedAs) id = replayedAs;
        else if (state === ExecutionState.DEAD_LETTER) throw jobFailed(jobId, `is a dead letter: ${error}`);
        else if (state === ExecutionState.CANCELLED) throw jobFailed(jobId, "was cancelled");
      } else {
        const request = { key: { case: "id", value: jobId }, read: LINEARIZABLE } as const;
        const job = (await this.call(JobService.method.getJob, request, options)).job as Job;
        id = job.lastExecutionId;
        if (job.state === JobState.SUCCEEDED) return this.result(id, decode, options);
        const neverRuns = NEVER_RUNS.includes(job.state) && !job.awaitsReplay;
        if (!id && neverRuns) throw jobFailed(jobId, `is ${JobState[job.state]} and has not run`);
      }
      const outcome = await this.#longPolls.wait(jobId, id, beganMs, options.signal);
      if (outcome?.succeeded) return decodeResult(decode, outcome.result, outcome.encoding);
      id ||= outcome?.executionId ?? 0n;
    }
  }

  /** Returns the result of one execution. Fails with NO_RESULT unless the execution has succeeded. */
  async result<T>(executionId: bigint, decode: Decoder<T>, options?: CallOptions): Promise<T> {
    return this.call(ExecutionService.method.getResult, { executionId, read: LINEARIZABLE }, options).then(
      (response) => decodeResult(decode, response.result, response.encoding),
      (error) => resultFromError(error, decode),
    );
  }
}

/** Throws the error, unless it is about a removed success whose handler returned no value. */
function resultFromError<T>(error: unknown, decode: Decoder<T>) {
  if (!(error instanceof RaftschedError && error.metadata.result === "none")) throw error;
  return decodeResult(decode, new Uint8Array(), ResultEncoding.UNSPECIFIED);
}

export function optionsOf(task: Task<unknown>, value: unknown, options: SendOptions): JobOptions {
  if (typeof task.payload !== "function")
    throw invalid("task", "must be made by task(); create takes a handler's name");
  checkType("options", options, "an object");
  if ("payload" in options) throw invalid("payload", "is the second argument, not an option");
  const given = Object.entries(options).filter(([, option]) => option !== undefined);
  if (task.keyOf && options.key === undefined) {
    const key = task.keyOf(value);
    checkType("key", key, "a string");
    given.push(["key", key]);
  }
  return { ...encodePayload(value, task.payload), ...task.defaults, ...Object.fromEntries(given) };
}

function scheduleOptionsOf(task: Task<unknown>, value: unknown, options: SendOptions): JobOptions {
  const shared = Object.entries(task.defaults ?? {}).filter(([option]) => !named.NOT_INHERITED.has(option));
  return optionsOf({ ...task, keyOf: undefined, defaults: Object.fromEntries(shared) }, value, options);
}

/** `merged` is not enumerable, so that the job stays a valid message for other requests. */
function createdJob({ job, merged }: CreateJobResponse): CreatedJob {
  return Object.defineProperty(job as Job, "merged", { value: merged });
}

function splitBulk(requests: CreateJobRequest[]): CreateJobRequest[][] {
  const calls: CreateJobRequest[][] = [];
  let bytes = Infinity;
  for (const [index, request] of requests.entries()) {
    const size = encodedSize(CreateJobRequestSchema, request, index);
    if (bytes + size > MAX_BULK_BYTES || calls.at(-1)?.length === MAX_BULK_JOBS) {
      calls.push([]);
      bytes = 0;
    }
    calls.at(-1)?.push(request);
    bytes += size;
  }
  return calls;
}

export function encodedSize<S extends DescMessage>(schema: S, job: MessageShape<S>, index: number): number {
  try {
    return toBinary(schema, job).length;
  } catch (error) {
    throw invalid(`jobs[${index}]`, String(error));
  }
}

function jobFailed(jobId: bigint, how: string): RaftschedError {
  return new RaftschedError(status.FAILED_PRECONDITION, "JOB_FAILED", `job ${jobId} ${how}`);
}
