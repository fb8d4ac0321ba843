/**
 * Lets all callers that wait for results share a few WaitForResults calls.
 *
 * A call cannot take further ids once it has begun, and the number of long calls is limited, because proxies limit the
 * streams of a connection. Waiters that find no room share one short call after another, until a long call ends and its
 * successor takes them in.
 */

import { durationFromMs } from "@bufbuild/protobuf/wkt";
import { type Channels, pause } from "./channels.js";
import { type AwaitedResult, ExecutionService } from "./gen/raftsched/v1/execution_pb.js";

/**
 * A long call waits as long as its newest waiter has waited already, within these bounds. A node that hangs thus delays
 * a result only in proportion, and long waits cause few calls.
 */
const MIN_LONG_MS = 2_000;
const MAX_LONG_MS = 20_000;
const SHORT_MS = 50;
/** A call is given up if its response is this late. */
const OVERDUE_MS = 3_000;
/** Each result makes the other ids of its call travel again, so calls have few ids, unless that takes many calls. */
const USUAL_IDS = 64;
const MAX_IDS = 1_000;
const FULL_CALLS = 16;
const SPARE_CALLS = 4;

interface Waiter {
  /** An execution's id, or the negated id of a job. */
  key: bigint;
  beganMs: number;
  finish(outcome?: AwaitedResult): void;
  /** Takes the waiter out of its call. */
  leave?(): void;
}

export class LongPolls {
  readonly #channels: Channels;
  /** The waiters that are in no call. */
  readonly #idle = new Set<Waiter>();
  readonly #calls = { long: 0, short: 0 };
  #waiters = 0;
  /** After an error, waiters poll until this time. */
  #usableFromMs = 0;

  constructor(channels: Channels) {
    this.#channels = channels;
  }

  /**
   * Returns the node's next report on the execution or, if that is 0, on the job. After undefined, the caller has to
   * poll: that fails over to another node, or throws the error that concerns this caller.
   */
  async wait(job: bigint, execution: bigint, sinceMs: number, signal?: AbortSignal) {
    signal?.throwIfAborted();
    const beganMs = performance.now();
    if (beganMs < this.#usableFromMs) {
      await pause(Math.min(Math.max((beganMs - sinceMs) / 5, 10), 1_000), signal);
      return undefined;
    }
    return new Promise<AwaitedResult | undefined>((resolve) => {
      const abort = () => finish();
      const finish = (outcome?: AwaitedResult) => {
        signal?.removeEventListener("abort", abort);
        this.#waiters--;
        if (!this.#idle.delete(waiter)) waiter.leave?.();
        resolve(outcome);
      };
      const waiter: Waiter = { key: execution || -BigInt(job), beganMs, finish };
      signal?.addEventListener("abort", abort);
      this.#waiters++;
      this.#idle.add(waiter);
      this.#startCalls();
    });
  }

  #startCalls(): void {
    const size = Math.min(Math.max(Math.floor(this.#waiters / FULL_CALLS), USUAL_IDS), MAX_IDS);
    // No call begins during a short one, whose waiters would otherwise never get into a long call.
    while (this.#idle.size && !this.#calls.short) {
      if (this.#calls.long < SPARE_CALLS + Math.floor(this.#waiters / size)) void this.#call("long", size);
      else void this.#call("short", MAX_IDS);
    }
  }

  async #call(kind: "long" | "short", size: number): Promise<void> {
    const waiters = new Set([...this.#idle].slice(0, size));
    const jobIds: bigint[] = [];
    const executionIds: bigint[] = [];
    const abandoned = new AbortController();
    let waitMs = kind === "short" ? SHORT_MS : MAX_LONG_MS;
    for (const waiter of waiters) {
      this.#idle.delete(waiter);
      // A call without waiters must not keep the process alive.
      waiter.leave = () => waiters.delete(waiter) && !waiters.size && abandoned.abort();
      waitMs = Math.min(waitMs, Math.max(Math.floor(performance.now() - waiter.beganMs), MIN_LONG_MS));
      if (waiter.key < 0) jobIds.push(-waiter.key);
      else executionIds.push(waiter.key);
    }
    this.#calls[kind]++;
    try {
      const request = { jobIds, executionIds, timeout: durationFromMs(waitMs) };
      const options = { signal: abandoned.signal, timeoutMs: waitMs + OVERDUE_MS };
      const { outcomes } = await this.#channels.call(ExecutionService.method.waitForResults, request, options);
      const found = new Map(outcomes.map((one) => [-one.jobId || one.executionId, one]));
      for (const waiter of waiters) {
        if (found.has(waiter.key)) waiter.finish(found.get(waiter.key));
        else this.#idle.add(waiter);
      }
    } catch {
      if (waiters.size) this.#usableFromMs = performance.now() + 1_000;
      for (const waiter of waiters) waiter.finish();
    }
    this.#calls[kind]--;
    this.#startCalls();
  }
}
