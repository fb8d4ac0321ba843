/** Tracks a worker's leases in the session thread, from their arrival until the cluster has confirmed their outcome. */

import {
  ExecutionStopped,
  type FailureReport,
  failureOf,
  OutcomeUnknown,
  Shutdown,
  type StopReason,
} from "../failures.js";
import { type CancelExecution, CancelReason, type ProgressReport } from "../gen/raftsched/v1/worker_pb.js";
import { AckBuffer, MAX_PER_MESSAGE } from "./ack-buffer.js";
import { type Batch, type IdKey, keyOf } from "./batch.js";
import { nowMs } from "./clock.js";
import type { HeldBatch, Lease } from "./held.js";
import { Outputs } from "./outputs.js";
import { allowedWaitMs, MAX_WAIT_MS, MIN_STALL_MS, MIN_WAIT_MS, type Prefetch } from "./prefetch.js";
import { groupBy } from "./reports.js";
import { LeaseStates, type Outcome, type OutputMessage, type Returned, State, type ToHandlers } from "./shared.js";
import type { Outgoing, Stream } from "./stream.js";
import { enforce, type LimitsByHandler } from "./task-limits.js";

const PROGRESS_INTERVAL_MS = 1_000;
/**
 * A cancel can arrive before its lease, on another stream. The worker remembers it for this long, after which the
 * LeaseBatch can no longer arrive.
 */
const DECLINED_FOR_MS = 300_000;
/** Handlers that began within this time share one Started message, with one start time. */
const STARTED_PRECISION_MS = 50;

type Stop = Exclude<StopReason, "CANCELLED">;
const STOP_REASONS: Partial<Record<CancelReason, Stop>> = {
  [CancelReason.RUN_TIMEOUT]: "RUN_TIMEOUT",
  [CancelReason.REPLACED]: "REPLACED",
};

export class Leases {
  readonly ackBuffer = new AckBuffer((lease) => this.#forget(lease));
  readonly outputs = new Outputs(this.ackBuffer);
  /** The leases whose handlers hold a slot, by serial number, including leases that have ended. */
  readonly running = new Map<number, Lease>();
  /** The handlers that had run for `MAX_WAIT_MS` at the last check. Their slots get no prefetch. */
  longRunning = 0;
  /** The leases that were due for a Started message at the last check. */
  #unannounced: Lease[] = [];
  /** From `#next` on: the leases that were WAITING when last seen, in the order in which their handlers begin. */
  #waiting: Lease[] = [];
  #next = 0;
  #nextSerial = 0;
  /** When a lease last left `#waiting`. */
  #advancedMs = 0;
  readonly #byId = new Map<IdKey, Lease>();
  readonly #batches = new Set<HeldBatch>();
  /** The leases that were cancelled before their handlers started, as "token/id", each with the time of the cancel. */
  readonly #declined = new Map<string, number>();
  /** Whether `lapse` has stopped a handler in this session. */
  #hasAbandoned = false;

  constructor(
    private readonly concurrency: number,
    /** Unless it is empty, executions of other namespaces are released (rule W64). */
    private readonly onlyNamespace: string,
    private readonly prefetch: Prefetch,
    private readonly post: (message: ToHandlers) => void,
    private readonly limits: LimitsByHandler = new Map(),
  ) {}

  get freeSlots(): number {
    return this.concurrency - this.running.size - (this.#waiting.length - this.#next);
  }

  get heldTokens(): bigint[] {
    return [...new Set([...this.#batches].map(({ token }) => token))];
  }

  /** Whether a running handler still has its lease. */
  get awaitsOutcomes(): boolean {
    return [...this.running.values()].some(({ ended }) => !ended);
  }

  /** Whether the cluster has yet to confirm the outcome of a run that starts at most once. */
  get awaitsOnceOutcomes(): boolean {
    return [...this.#byId.values()].some(startsOnce);
  }

  /** Whether the handler of such a run still needs this session after `silentMs` without a renewal. */
  outlasts(silentMs: number): boolean {
    const called = [...this.running.values()].filter((lease) => !lease.ended && !isClaiming(lease));
    return called.some((lease) => silentMs < graceMsOf(lease));
  }

  /** The value of `Goodbye.all_reported`; see worker.proto. */
  get allReported(): boolean {
    return !this.#hasAbandoned && !this.#byId.size;
  }

  get hasUnannounced(): boolean {
    return this.#unannounced.length > 0;
  }

  /** Whether all slots are held, and no handler has begun for unusually long (rule W7). */
  get hasTurnedSlow(): boolean {
    return this.running.size >= this.concurrency && nowMs() - this.#advancedMs >= this.prefetch.stallMs;
  }

  /** Whether any lease has waited for too long. Call `collect` first. */
  get isStalled(): boolean {
    const now = nowMs();
    const { hasTurnedSlow } = this;
    for (const { batch, index } of this.#waiting) {
      const waitedMs = now - batch.receivedMs;
      // The leases behind this one have arrived no earlier.
      if (waitedMs < MIN_WAIT_MS) break;
      if (hasTurnedSlow && waitedMs >= MIN_STALL_MS) return true;
      if (waitedMs < batch.waitMs) continue;
      if (waitedMs >= allowedWaitMs(Number(batch.received.kind(index).runTimeoutMs))) return true;
    }
    return false;
  }

  onBatch(received: Batch, connection: number, isDeclined = false): void {
    const { token } = received.header;
    received.addLimits(this.limits);
    const states = new LeaseStates(received.size);
    const waitMs = allowedWaitMs(received.shortestRunTimeoutMs());
    this.prefetch.onBatch(waitMs);
    const batch: HeldBatch = { token, states, receivedMs: nowMs(), received, waitMs, held: 0, released: [] };
    const firstSerial = this.#nextSerial;
    this.#batches.add(batch);
    for (let index = 0; index < received.size; index++) {
      this.#add({
        serial: this.#nextSerial++,
        key: received.executionKey(index),
        batch,
        index,
        ended: false,
        stoppedMs: 0,
        isCancelled: false,
        result: undefined,
        failure: undefined,
      });
    }
    // The handlers' thread gets even a declined batch, for its table of kinds (rule W47).
    if (isDeclined) this.releaseWaiting();
    this.post({ kind: "batch", connection, firstSerial, encoded: received.encoded, states: states.memory });
  }

  /** Handles a node's CancelExecution message, and returns whether the execution's handler has started. */
  onCancel({ token, executionId, question, reason, awaitsStop }: CancelExecution): boolean {
    const found = this.#byId.get(keyOf(executionId));
    const lease = found?.batch.token === token ? found : undefined;
    const requested = reason === CancelReason.REQUESTED;
    if (!lease || this.#withdraw(lease)) {
      this.#declined.set(`${token}/${executionId}`, nowMs());
      if (lease && (requested || awaitsStop) && !question) this.#release(lease);
      return false;
    }
    if (question) return true;
    lease.isCancelled ||= requested;
    if (awaitsStop && !requested) this.#awaitStop(lease);
    if (requested) this.post({ kind: "stop", serial: lease.serial, reason: "CANCELLED" });
    else this.#abandon(lease, STOP_REASONS[reason] ?? "LEASE_LOST");
    return true;
  }

  onProgress(serial: number, progress: ProgressReport): void {
    this.#advance();
    const lease = this.running.get(serial);
    if (lease) lease.progress = progress;
  }

  onOutput(message: OutputMessage): void {
    this.#advance();
    this.outputs.onFirstWrite(this.running.get(message.serial) as Lease, message);
  }

  onReturned(serial: number, outcome: Returned): void {
    this.#advance();
    const lease = this.running.get(serial) as Lease;
    const isReleased = lease.stoppedMs && !outcome.failure?.snooze;
    this.running.delete(serial);
    if (outcome.isLeaseOver) this.#abandon(lease, "LEASE_LOST");
    if (outcome.output) this.outputs.onHandlerEnd(lease, outcome.output);
    this.#onHandlerEnd(lease, isReleased ? { failure: failureOf(new Shutdown()) } : outcome);
    if (outcome.output) this.outputs.retire(lease, outcome.output);
  }

  /** Catches up with what the handler thread has written to shared memory. */
  collect(): void {
    for (const lease of this.running.values()) if (this.#collectOutcome(lease)) this.running.delete(lease.serial);
    this.#advance();
    if (this.#next) this.#waiting = this.#waiting.slice(this.#next);
    this.#next = 0;
  }

  releaseWaiting(): void {
    for (const lease of this.#waiting) if (this.#withdraw(lease)) this.#release(lease);
    this.collect();
  }

  /** Stops the handlers at the end of the grace period. Each keeps its lease until it returns, or `releaseStopped`. */
  stopForShutdown(): void {
    for (const lease of this.running.values()) this.#stop(lease, "SHUTDOWN");
  }

  releaseStopped(): void {
    const failure = failureOf(new Shutdown());
    for (const lease of this.running.values()) this.#finish(lease, { failure });
  }

  /**
   * Ends the leases that must not outlast `silentMs` without a renewal of the session (rules W20 and W53 to W55).
   * Returns whether any had begun. Outcomes in the ack buffer are still sent.
   */
  lapse(silentMs: number): boolean {
    this.releaseWaiting();
    const running = [...this.running.values()];
    const overdue = running.filter((lease) => !lease.ended && silentMs >= graceMsOf(lease));
    if (!overdue.length) return false;
    this.#hasAbandoned = true;
    const held = [...this.#byId.values(), ...running.filter(({ isAwaited }) => isAwaited)];
    const listed = new Set(held.filter(startsOnce).map(({ batch }) => batch.token));
    for (const lease of overdue) {
      if (listed.has(lease.batch.token)) this.#stopAndReport(lease);
      else this.#abandon(lease, "LEASE_LOST");
    }
    return overdue.some(({ ended }) => ended);
  }

  /** Gives up the reports that do not get through although heartbeats do (rule W60). Call it at each renewal. */
  giveUpStalled(elapsedMs: number): void {
    const lost = this.ackBuffer.takeStalled(elapsedMs, (report) => !report.isInterim && startsOnce(report));
    if (!lost.length) return;
    const text = `${lost.length} reports do not reach the cluster, though heartbeats do, and are given up`;
    this.post({ kind: "log", level: "warn", text });
    const outcomes: Lease[] = lost.filter(({ isInterim }) => !isInterim);
    for (const [batch, leases] of groupBy(outcomes, (lease) => lease.batch)) {
      // While heartbeats list the token, the cluster would not take the executions back.
      const isListed = batch.held > leases.length;
      for (const lease of leases) {
        const failure = { ...failureOf(new Shutdown()), error: "the outcome did not reach the cluster" };
        const snooze = { result: undefined, progress: undefined, note: undefined, failure };
        if (isListed) this.ackBuffer.add(Object.assign(lease, snooze));
        else this.#forget(lease);
      }
    }
  }

  /** Ends a lease that the cluster would not take back, because heartbeats still list its token. */
  #stopAndReport(lease: Lease): void {
    // A handler that has just returned, or is cleaning up at shutdown, gets its outcome in the usual way.
    if (!this.#stop(lease, "LEASE_LOST")) return;
    if (graceMsOf(lease) && !isClaiming(lease)) {
      const cause = `the worker had no contact with the cluster for the grace time of ${graceMsOf(lease)} ms`;
      const error = new OutcomeUnknown(`${cause}, and stopped the handler`);
      this.post({ kind: "log", level: "warn", text: `execution ${lease.key} has failed: ${error.message}` });
      this.#awaitStop(lease);
      this.#finish(lease, { failure: { ...failureOf(error), error: error.message } });
    } else {
      const error = "the worker's session was not renewed in time";
      this.#finish(lease, { failure: { ...failureOf(new Shutdown()), error } });
    }
  }

  /** Stops all handlers and forgets all leases, after the session's end. Returns the number of dropped outcomes. */
  clear(): number {
    this.releaseWaiting();
    for (const lease of this.running.values()) this.#abandon(lease, "LEASE_LOST");
    this.#hasAbandoned = false;
    const unconfirmed = this.#byId.size;
    for (const collection of [this.#byId, this.#batches, this.#declined, this.ackBuffer]) collection.clear();
    this.outputs.onSessionLost();
    return unconfirmed;
  }

  /**
   * Returns the Release messages to send on the home: the new ones, and those whose stream has ended. Forgets the
   * batches that hold no more executions.
   */
  takeReleases(streams: readonly Stream[], home: Stream): Outgoing[] {
    const messages: Outgoing[] = [];
    for (const batch of this.#batches) {
      const { token, released } = batch;
      if (released.length && !streams.includes(batch.releasedOver as Stream)) {
        for (let start = 0; start < released.length; start += MAX_PER_MESSAGE) {
          const executionIds = released.slice(start, start + MAX_PER_MESSAGE);
          messages.push({ case: "release", value: { leases: [{ token, executionIds }] } });
        }
        batch.releasedOver = home;
      }
      if (!batch.held) this.#batches.delete(batch);
    }
    return messages;
  }

  /**
   * Enforces the run timeouts of running handlers, queues their progress reports and checkpoints, and queues Started
   * for those that have run for `startedAfterMs`. After a lapse it queues nothing, because reports would pile up during
   * an outage.
   */
  check(streams: readonly Stream[], startedAfterMs: number, hasLapsed = false): void {
    const now = nowMs();
    for (const [key, sinceMs] of this.#declined) if (now - sinceMs > DECLINED_FOR_MS) this.#declined.delete(key);
    this.#unannounced = [];
    this.longRunning = 0;
    for (const lease of this.running.values()) {
      const { batch, progress } = lease;
      const kind = batch.received.kind(lease.index);
      if (kind.runTimeoutMs && now - batch.receivedMs >= kind.runTimeoutMs && this.#stop(lease, "RUN_TIMEOUT")) {
        this.#awaitStop(lease);
        this.#finish(lease, { failure: failureOf(new ExecutionStopped("RUN_TIMEOUT")) });
      }
      const ranMs = Date.now() - startedMsOf(lease);
      if (ranMs >= MAX_WAIT_MS) this.longRunning++;
      if (lease.ended || hasLapsed || isClaiming(lease)) continue;
      if (progress !== lease.sentProgress && now >= (lease.progressDueMs ?? 0)) {
        lease.sentProgress = progress;
        lease.progressDueMs = now + PROGRESS_INTERVAL_MS;
        this.ackBuffer.add({ ...lease, isInterim: true });
      }
      if (!streams.includes(lease.startedOver as Stream) && ranMs >= startedAfterMs) this.#unannounced.push(lease);
    }
    if (!hasLapsed) this.outputs.queueCheckpoints();
  }

  /** Adds the Started messages for the handlers that are still running. */
  addStarted(home: Stream): void {
    const running = this.#unannounced.splice(0).filter(({ ended }) => !ended);
    for (const lease of running) lease.startedOver = home;
    for (const all of groupBy(running, (lease) => Math.floor(startedMsOf(lease) / STARTED_PRECISION_MS)).values()) {
      while (all.length) {
        const some = all.splice(0, MAX_PER_MESSAGE);
        const leases = [...groupBy(some, ({ batch }) => batch)].map(([{ token }, group]) => ({
          token,
          executionIds: group.map(({ key }) => BigInt(key)),
        }));
        home.add({ case: "started", value: { leases, startedMs: BigInt(Math.max(...some.map(startedMsOf))) } });
      }
    }
  }

  #add(lease: Lease): void {
    const { batch, key } = lease;
    const earlier = this.#byId.get(key);
    if (earlier && earlier.batch.token >= batch.token) {
      this.#withdraw(lease);
      return;
    }
    if (earlier) {
      this.#abandon(earlier, "LEASE_LOST");
      this.#forget(earlier);
    }
    const isForeign = this.onlyNamespace && batch.received.kind(lease.index).namespace !== this.onlyNamespace;
    if (isForeign || (this.#declined.size && this.#declined.has(`${batch.token}/${key}`))) {
      this.#withdraw(lease);
      this.#release(lease);
      return;
    }
    batch.held++;
    this.#byId.set(key, lease);
    this.#waiting.push(lease);
  }

  /** Moves past the leases that are no longer WAITING. */
  #advance(): void {
    const first = this.#next;
    for (; this.#next < this.#waiting.length; this.#next++) {
      const lease = this.#waiting[this.#next] as Lease;
      const state = lease.batch.states.get(lease.index);
      if (state === State.WAITING) break;
      if (state !== State.WITHDRAWN && !this.#collectOutcome(lease)) this.running.set(lease.serial, lease);
    }
    if (this.#next > first) this.#advancedMs = nowMs();
  }

  #collectOutcome(lease: Lease): boolean {
    const { states } = lease.batch;
    const state = states.get(lease.index);
    if (state !== State.SUCCEEDED && state !== State.FAILED) return false;
    this.#onHandlerEnd(lease, state === State.FAILED ? { failure: states.failure(lease.index) } : undefined);
    return true;
  }

  #onHandlerEnd(lease: Lease, outcome?: Outcome): void {
    const { index, batch } = lease;
    const startedMs = batch.states.slotTakenMs(index);
    const durationMs = (batch.states.endedMs[index] as number) - startedMs;
    const gapMs = index && startedMs - batch.states.slotTakenMs(index - 1);
    if (!outcome?.failure || outcome.failure.snooze || this.prefetch.isSlow(durationMs))
      this.prefetch.onHandlerEnd(durationMs, gapMs, batch.received.encoded.length / batch.received.size);
    this.#finish(lease, outcome);
    if (lease.isAwaited) {
      lease.hasStopped = true;
      if (this.#byId.get(lease.key) !== lease) this.#releaseAwaited(lease);
    }
  }

  #awaitStop(lease: Lease): void {
    if (lease.ended) return;
    lease.isAwaited = true;
    lease.batch.held++;
  }

  /** Must wait until the lease's failure is confirmed, because a Release that overtook it would undo the attempt. */
  #releaseAwaited(lease: Lease): void {
    lease.batch.held--;
    this.#release(lease);
  }

  /** Adds an attempt's outcome to the ack buffer, unless the lease has already ended. */
  #finish(lease: Lease, outcome?: Outcome): void {
    if (lease.ended) return;
    lease.ended = true;
    lease.result = outcome?.result;
    lease.failure = outcome?.failure && limited(lease, outcome.failure);
    this.outputs.addNote(lease);
    this.ackBuffer.add(lease);
  }

  /** Ends a lease whose handler has not begun, and returns whether that was so. */
  #withdraw(lease: Lease): boolean {
    if (!lease.batch.states.change(lease.index, State.WAITING, State.WITHDRAWN)) return false;
    lease.ended = true;
    this.#forget(lease);
    return true;
  }

  /** Stops a handler. Returns false if it has returned, or was stopped before. */
  #stop(lease: Lease, reason: Stop): boolean {
    if (!lease.batch.states.stop(lease.index, reason)) return false;
    lease.stoppedMs = nowMs();
    this.post({ kind: "stop", serial: lease.serial, reason });
    return true;
  }

  /** Ends a lease and stops its handler, without reporting an outcome. */
  #abandon(lease: Lease, reason: Stop): void {
    if (lease.ended || this.#withdraw(lease)) return;
    lease.ended = true;
    this.#forget(lease);
    this.#stop(lease, reason);
    this.outputs.reportStopped(lease);
  }

  #forget(lease: Lease): void {
    if (this.#byId.get(lease.key) !== lease) return;
    this.#byId.delete(lease.key);
    if (lease.hasStopped) this.#releaseAwaited(lease);
    lease.batch.held--;
  }

  #release({ batch, key }: Lease): void {
    batch.released.push(BigInt(key));
    batch.releasedOver = undefined;
  }
}

/** Returns the failure as the limits of the lease's task change it. */
function limited(lease: Lease, failure: FailureReport): FailureReport {
  const { batch, index } = lease;
  const limits = batch.received.limits[index];
  if (!limits) return failure;
  const attempt = batch.states.hasResetAttempts(index) ? 1 : (batch.received.attempts[index] ?? 1);
  return enforce(limits, failure, attempt, !isClaiming(lease));
}

/** Returns 0 unless the execution starts at most once. */
function graceMsOf({ batch, index }: Lease): bigint {
  return batch.received.kind(index).atMostOnceGraceMs;
}

/** Whether the lease is for a run that starts at most once, and has begun. */
function startsOnce(lease: Lease): boolean {
  return graceMsOf(lease) > 0 && lease.batch.states.get(lease.index) !== State.WAITING;
}

function isClaiming(lease: Lease): boolean {
  return graceMsOf(lease) > 0 && lease.batch.states.isClaiming(lease.index);
}

function startedMsOf({ batch, index }: Lease): number {
  return batch.states.startedMs[index] as number;
}
