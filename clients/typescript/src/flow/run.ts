/** What all calls of one run share: the cluster, the journal, and the error that has ended the run. */

import type { MessageInitShape } from "@bufbuild/protobuf";
import { status } from "@grpc/grpc-js";
import { pause } from "../channels.js";
import type { Client } from "../client.js";
import { isFromNetwork, isRetryable, RaftschedError } from "../errors.js";
import { type FailureReport, FinalFailure, failureOf, JournalMismatch, PermanentError, Snooze } from "../failures.js";
import { ChildService, type JournalEntry, JournalEntryType } from "../gen/raftsched/v1/child_pb.js";
import type { ClaimRequestSchema, ClaimResponse, CompleteRequestSchema } from "../gen/raftsched/v1/dedup_pb.js";
import type { JobKind } from "../gen/raftsched/v1/worker_pb.js";
import { AnswerOrder } from "./answer-order.js";
import { type Call, describe, isSettled, Journal } from "./journal.js";
import { Overlaps } from "./overlaps.js";
import { Unclaimed } from "./unclaimed.js";
import { Unhandled } from "./unhandled.js";

const MAX_NAME = 150;
const FULL_DISKS_SNOOZE_MS = 30_000;
const OLD_CODE_SNOOZE_MS = 5_000;
/** A timer of Node.js fires at once if it is longer. */
const LONGEST_TIMER_MS = 2 ** 31 - 1;

/** Leaves a flow to a worker whose code has a patch that the flow has passed (rule J7). */
class UnknownPatch extends Snooze {
  override name = "raftsched.UnknownPatch";

  constructor(message: string) {
    super(OLD_CODE_SNOOZE_MS, message);
  }
}

export interface Cluster extends Pick<Client, "call"> {
  claim(
    request: MessageInitShape<typeof ClaimRequestSchema>,
    signal: AbortSignal,
  ): Promise<Pick<ClaimResponse, "claimed" | "completed" | "result" | "stepKey" | "isSpared">>;
  complete(request: MessageInitShape<typeof CompleteRequestSchema>): Promise<{ stepKeySeed: string }>;
}

export interface RunSettings {
  readonly execution: {
    readonly id: bigint;
    readonly jobId: bigint;
    readonly token: bigint;
    readonly runIdempotencyKey: string;
    readonly job: JobKind;
    readonly signal: AbortSignal;
    readonly draining: AbortSignal;
  };
  readonly cluster: Cluster;
  /** Whether earlier runs have written to the journal. */
  readonly hasEntries: boolean;
  /** Set in a handler's test, where a step's pause takes no time. */
  readonly skipsPauses?: boolean;
  log(text: string): void;
  /** Is told of each call that has an entry in the journal, or will get one. */
  onCall?(): void;
  /** Is told of each call at which the cluster resets the execution's attempts. */
  onAttemptsReset?(): void;
  /** Is told of each call that names a cleanup. */
  onCleanup?(): void;
  /** Is told of each failed try of a step that the handler does not see. */
  onRetry(text: string, failure: FailureReport): void;
}

export class Run {
  /** Refuses all further calls, and replaces the handler's outcome. Only `end` sets it, and only once. */
  ended?: unknown;
  /** Set when the handler has returned or thrown. It refuses the calls of code that the handler has left running. */
  closed = false;
  /** Empty until `read` has resolved. */
  journal = new Journal([]);
  order = new AnswerOrder([]);
  /** The handler of a job that this run has created outside any step, and that a later run would create again. */
  looseSend?: string;
  readonly lease: { executionId: bigint; token: bigint };
  /** The errors of spawns' iterables, by key. The journal lacks them, so no other call may follow one (rule J4). */
  readonly failedLists = new Map<string, unknown>();
  readonly overlaps = new Overlaps();
  readonly unhandled = new Unhandled();
  readonly unclaimed: Unclaimed;
  #reading?: Promise<void>;
  /** Aborts when the run is ended or abandons its steps. The first pause makes it. */
  #over?: AbortController;

  constructor(readonly settings: RunSettings) {
    this.lease = { executionId: settings.execution.id, token: settings.execution.token };
    this.unclaimed = new Unclaimed(settings.execution.runIdempotencyKey);
  }

  /** A call without an answer ends the run, because it may have taken effect (rule J4). */
  readonly call: Client["call"] = (method, request) => {
    const { signal } = this.settings.execution;
    this.unclaimed.onRequest();
    return this.settings.cluster.call(method, request, { signal }).catch((error) => {
      throw signal.aborted || isUnanswered(error) ? this.end(error) : outcomeOfRefusal(error);
    });
  };

  /** Ends the run, unless it has ended already. Returns the error to throw. */
  end(error: unknown): unknown {
    this.ended ??= error;
    this.#over?.abort();
    return this.ended;
  }

  close(): void {
    this.closed = true;
    this.#over?.abort();
  }

  /** Whether a second run of the handler would repeat an effect. */
  get mustNotRestart(): boolean {
    return !!this.settings.execution.job.atMostOnceGraceMs || this.looseSend !== undefined;
  }

  /** Whether the run should move to another worker. */
  get isHandingOver(): boolean {
    return this.settings.execution.draining.aborted && !this.mustNotRestart;
  }

  /** Waits in the handler's slot, but only until `wake` aborts, or the run is ended, stopped or closed, or hands over. */
  async pause(ms: number, wake: AbortSignal): Promise<void> {
    if (this.ended || this.closed || this.settings.skipsPauses) return;
    const { signal, draining } = this.settings.execution;
    this.#over ??= new AbortController();
    const early = AbortSignal.any([this.#over.signal, wake, signal, ...(this.mustNotRestart ? [] : [draining])]);
    for (let leftMs = ms; leftMs >= 0; leftMs -= LONGEST_TIMER_MS)
      await pause(Math.min(leftMs, LONGEST_TIMER_MS), early);
  }

  /** Throws unless the run may make another call. */
  admit(isInsideStep = false): void {
    if (this.ended) throw this.ended;
    if (this.closed && !isInsideStep) throw lateCall();
  }

  read(): Promise<void> {
    this.#reading ??= this.#read().catch((error) => Promise.reject(this.end(error)));
    return this.#reading;
  }

  /** Finds a call's entry. Unless that is `settled`, the call has been compared with the journal, and is to be sent. */
  async reach(call: Call): Promise<{ entry?: JournalEntry; settled?: JournalEntry }> {
    this.settings.onCall?.();
    const isNewStage = call.type !== JournalEntryType.STEP && call.type !== JournalEntryType.PATCH;
    if (isNewStage) this.unhandled.onCall();
    this.endIfListFailed();
    await this.read();
    const entry = this.journal.reach(call);
    if (entry && isSettled(entry)) return { entry, settled: entry };
    // Meanwhile, the other calls of a `Promise.all` reach their entries.
    await this.order.caughtUp();
    const skipped = this.journal.skippedBefore(entry);
    if (skipped) throw this.endAsMismatch(skipped, `come to ${describe(call)}`, "change a flow's code with patched()");
    const patch = !entry && this.journal.unknownPatch(Date.now());
    if (patch) this.end(new UnknownPatch(`this worker's code lacks ${describe(patch)}`));
    if (this.ended) throw this.ended;
    if (call.type === JournalEntryType.WAIT && this.looseSend !== undefined) throw this.endForLooseSend();
    if (isNewStage) this.settings.onAttemptsReset?.();
    return { entry };
  }

  endIfListFailed(): void {
    for (const error of this.failedLists.values()) throw this.end(this.afterLooseSend(error));
  }

  /** Applies rule J7 to a run that has left its journal. */
  endAsMismatch(entry: JournalEntry, action: string, advice: string): unknown {
    const skipped = `${describe(entry)}, which is entry ${entry.position} of its journal`;
    const text = `the handler has ${action} without reaching ${skipped}; decide branches in steps, and ${advice}`;
    const isOldCode = this.journal.hasMissedRecentPatch(entry, Date.now());
    return this.end(isOldCode ? new UnknownPatch(text) : new JournalMismatch(text));
  }

  /** Returns what to report for an error: a permanent failure if a retry would repeat a loose send (rule J17). */
  afterLooseSend(thrown: unknown): unknown {
    const { permanent, snooze } = failureOf(thrown);
    if (this.looseSend === undefined || !this.unhandled.hasCalls || permanent || snooze) return thrown;
    return new FinalFailure(thrown, `the handler sends "${this.looseSend}" outside a step, which a retry would repeat`);
  }

  /** Applies rule J17 to a loose send that two runs would make. */
  endForLooseSend(): unknown {
    const problem = `the handler sends "${this.looseSend}" outside a step`;
    const harm = "would send it again after each wait, retry or restart";
    const advice = "send it inside execution.step, or give the send a requestId";
    return this.end(new PermanentError(`${problem}, and ${harm}: ${advice}`));
  }

  log(text: string): void {
    const { jobId, job } = this.settings.execution;
    this.settings.log(`job ${jobId} (${job.handler}): ${text}`);
  }

  async #read(): Promise<void> {
    if (!this.settings.hasEntries) return;
    const entries = [];
    let pageToken = "";
    do {
      const page = await this.call(ChildService.method.getJournal, { ...this.lease, pageSize: 1_000, pageToken });
      entries.push(...page.entries);
      pageToken = page.nextPageToken;
    } while (pageToken);
    this.journal = new Journal(entries);
    this.order = new AnswerOrder(entries);
  }
}

export function checkName(kind: "step" | "patch" | "sleep" | "cleanup", name: string): void {
  if (typeof name !== "string" || !name || [...name].length > MAX_NAME) {
    throw new PermanentError(`a ${kind}'s name must have 1 to ${MAX_NAME} characters`);
  }
}

/** The error for a call after the handler's end. The cluster gives the same reason once it knows of that end. */
export function lateCall(): RaftschedError {
  return new RaftschedError(status.FAILED_PRECONDITION, "LEASE_OVER", "the handler has ended: is an await missing?");
}

/** Turns the cluster's refusal of a call into the error that the attempt should end with. */
export function outcomeOfRefusal(error: unknown): unknown {
  const areDisksFull = error instanceof RaftschedError && error.reason === "DISKS_NEARLY_FULL";
  if (areDisksFull) return new Snooze(FULL_DISKS_SNOOZE_MS, error.message);
  return permanentIf(status.FAILED_PRECONDITION, permanentIf(status.INVALID_ARGUMENT, error));
}

/** Makes a refusal with this code permanent, if the next attempt would get it too. */
export function permanentIf(code: status, error: unknown): unknown {
  if (!(error instanceof RaftschedError) || ["LEASE_OVER", "NODE_TOO_OLD"].includes(error.reason)) return error;
  return error.code === code && !isRetryable(error) ? new PermanentError(error.message, { cause: error }) : error;
}

function isUnanswered(error: unknown): boolean {
  if (!(error instanceof RaftschedError)) return false;
  return isRetryable(error) || isFromNetwork(error) || error.reason === "OUTCOME_UNKNOWN";
}
