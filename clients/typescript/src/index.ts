/** Registers jobs with a raftsched cluster, and runs them. The generated messages are in `raftsched/v1/*`. */

export type { CallOptions } from "./channels.js";
export { Client, type CreatedJob, type NewJob, SomeJobsFailed, type Step } from "./client.js";
export type { Config } from "./config.js";
export { RaftschedError, type Reason } from "./errors.js";
export type { Execution, Key, SpawnOptions } from "./execution.js";
export {
  ExecutionStopped,
  JournalMismatch,
  KeyBusy,
  PermanentError,
  RetryAfter,
  Snooze,
  type StopReason,
  Suspended,
  WaitTimeout,
} from "./failures.js";
export { ChildFailed, type Children } from "./flow/children.js";
export type { WaitOptions } from "./flow/flow.js";
export type { SleepOptions } from "./flow/sleeps.js";
export { StepFailed } from "./flow/step-errors.js";
export type { StepOptions } from "./flow/steps.js";
export { type Child, type JournalEntry, JournalEntryType, JournalOutcome } from "./gen/raftsched/v1/child_pb.js";
export { Backoff, DependencyRule, IfRunning, IfWaiting, type Job, JobState } from "./gen/raftsched/v1/job_pb.js";
export type { JobOptions } from "./job-options.js";
export type { NewSchedule, SavedSchedule, ScheduleOptions } from "./schedules.js";
export { type HandlerOptions, type SendOptions, type Task, type TaskOptions, task } from "./task.js";
export type { Tls } from "./tls.js";
export { bytes, type Decoder, json, text } from "./values.js";
export type { ErrorHook, Logger, Middleware } from "./worker/handlers.js";
export { type TestOptions, testExecution } from "./worker/testing.js";
export { UnknownField } from "./worker/unknown-fields.js";
export { Worker, type WorkerOptions } from "./worker/worker.js";
