/** Builds and sends the changes of named schedules, for the methods of Client. */

import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { timestampDate } from "@bufbuild/protobuf/wkt";
import type { CallOptions, Channels } from "./channels.js";
import { invalid, RaftschedError } from "./errors.js";
import {
  type ChangeSchedulesResponse,
  JobService,
  ScheduleChangeSchema,
  type ScheduleResult,
} from "./gen/raftsched/v1/job_pb.js";
import { type JobOptions, jobOf } from "./job-options.js";
import { checkMessage, checkType } from "./options.js";
import type { SendOptions, Task } from "./task.js";

/** The settings of a named schedule, which needs `cron`, `everyMs` or `runAt`. */
export interface ScheduleOptions extends Omit<SendOptions, "name" | "key" | "delayMs"> {
  /** Whether the schedule is paused after the save. By default, a stored schedule keeps its pause. */
  paused?: boolean;
}

/** One schedule of `scheduleMany`. */
export type NewSchedule<P> = ScheduleOptions & { name: string; payload: P };

/** The result of a save. A paused or finished schedule has no `nextRun`. */
export type SavedSchedule = { existed: boolean; jobId: bigint; nextRun?: Date };

type Change = Exclude<MessageInitShape<typeof ScheduleChangeSchema>, { $typeName: string }>;
type Batch = { namespace?: string; changes: Change[] };
type Options = CallOptions & Author & { requestId?: string };

/** Tells the cluster which run changes a schedule. */
export interface Author {
  /**
   * A run's save is ignored if somebody else has removed its schedule. `execution.client` names the run by itself;
   * with another client, pass `execution.id`. 0n means that no handler makes the call.
   */
  executionId?: bigint;
}

/** Whether a call that names no execution may still come from a handler. */
let hasWorker = false;

export function noteWorker(): void {
  hasWorker = true;
}

/** The position of the options among the arguments of each method that takes an author. */
const OPTIONS_AT = new Map<unknown, number>([
  ["schedule", 3],
  ["scheduleMany", 2],
  ["unschedule", 2],
  ["unscheduleAll", 2],
]);

/** Returns a view of the client whose changes of named schedules name the execution, unless they name another. */
export function withAuthor<C extends Channels>(client: C, executionId: bigint): C {
  return new Proxy(client, {
    get(_, name) {
      const [member, at] = [Reflect.get(client, name), OPTIONS_AT.get(name)];
      if (typeof member !== "function" || name === "constructor") return member;
      // The client's private fields cannot be reached through a proxy.
      if (at === undefined) return member.bind(client);
      return (...given: Author[]) => {
        given[at] = { ...given[at], executionId: given[at]?.executionId ?? executionId };
        return member.apply(client, given);
      };
    },
  });
}

const [MAX_BATCH_CHANGES, MAX_BATCH_BYTES] = [5_000, 3 << 20];
/** The options of a task that apply only to its sends. */
export const NOT_INHERITED = new Set(
  "schedule runAt delayMs cron timeZone everyMs start name key ifWaiting ifRunning maxDelay maxDelayMs".split(" "),
);

export function ownerOf(task: Task<unknown> | string, namespace?: string) {
  if (typeof task === "string") return { handler: task, namespace };
  return { handler: task.handler, namespace: namespace ?? task.defaults?.namespace };
}

export function saveOf(name: string, handler: string, options: JobOptions, paused?: boolean) {
  const change: Change = { handler, name, paused, action: { case: "save", value: jobOf(handler, options, false) } };
  return { namespace: options.namespace, change };
}

export function saved({ existed, jobId, nextRunTime }: ScheduleResult): SavedSchedule {
  return { existed, jobId, nextRun: nextRunTime && timestampDate(nextRunTime) };
}

export async function change(
  client: Channels,
  task: Task<unknown> | string,
  fields: Change,
  { namespace: given, requestId, ...options }: Options & { namespace?: string },
): Promise<ScheduleResult> {
  const { handler, namespace } = ownerOf(task, given);
  const request = { namespace, requestId, changes: [{ ...fields, handler }] };
  const call = send(client, request, options);
  return (await call.catch((error) => explain(error, () => "job"))).results[0] as ScheduleResult;
}

export function split<T>(schedules: readonly T[], convert: (schedule: T) => ReturnType<typeof saveOf>): Batch[] {
  const batches: Batch[] = [];
  let bytes = 0;
  for (const [at, schedule] of schedules.entries()) {
    try {
      const { namespace, change } = convert(schedule);
      checkMessage(ScheduleChangeSchema, change);
      const size = toBinary(ScheduleChangeSchema, create(ScheduleChangeSchema, change)).length;
      const last = batches.at(-1);
      const fits = last && last.changes.length < MAX_BATCH_CHANGES && bytes + size <= MAX_BATCH_BYTES;
      if (fits && last.namespace === namespace) last.changes.push(change);
      else batches.push({ namespace, changes: [change] });
      bytes = last === batches.at(-1) ? bytes + size : size;
    } catch (error) {
      if (!(error instanceof RaftschedError)) throw invalid(`changes[${at}]`, String(error));
      throw renamed(error, `changes[${at}].${error.field}`);
    }
  }
  return batches;
}

export async function saveBatches(client: Channels, batches: Batch[], { requestId, ...options }: Options) {
  const results: SavedSchedule[] = [];
  for (const batch of batches) {
    const request = { ...batch, requestId: requestId && `${requestId}/${results.length}` };
    const response = await send(client, request, options).catch((error) => {
      if (requestId && error instanceof RaftschedError) error.requestId = requestId;
      return explain(error, (at) => `changes[${results.length + at}]`);
    });
    results.push(...response.results.map(saved));
  }
  return results;
}

async function send(
  client: Channels,
  request: Batch & { requestId?: string },
  { executionId, ...options }: CallOptions & Author,
): Promise<ChangeSchedulesResponse> {
  if (executionId !== undefined) checkType("executionId", executionId, "a bigint");
  const ofDates = executionId ?? (hasWorker ? undefined : 0n);
  const changes = request.changes.map((one) => {
    const isDate = one.action?.case === "save" && one.action.value?.schedule?.case === "runAt";
    return { ...one, savedByExecutionId: isDate ? ofDates : executionId };
  });
  return await client.call(JobService.method.changeSchedules, { ...request, changes }, options);
}

/** Throws the error. In its field, `place(at)` replaces "changes[at]". */
function explain(error: unknown, place: (at: number) => string): never {
  if (!(error instanceof RaftschedError)) throw error;
  const [, at, rest] = /^changes\[(\d+)\](?:\.save)?(.*)/.exec(error.field ?? "") ?? [];
  throw at ? renamed(error, place(Number(at)) + rest) : error;
}

function renamed(error: RaftschedError, field: string): RaftschedError {
  return Object.assign(error, { field, message: error.message.replace(error.field ?? "", field) });
}
