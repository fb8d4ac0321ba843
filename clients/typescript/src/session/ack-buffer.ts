/** The ack buffer: holds outcomes and progress reports, and resends them until a node has confirmed them. */

import type { Confirm } from "../gen/raftsched/v1/worker_pb.js";
import { nowMs } from "./clock.js";
import type { Lease } from "./leases.js";
import { messageOf, type Report, sizeOf } from "./reports.js";
import { RoundRobin, type Stream } from "./stream.js";

/** A heartbeat waits behind the data on its stream. So messages are kept small, and few are in flight per stream. */
const MESSAGE_BYTES = 32 << 10;
export const MAX_PER_MESSAGE = 1_000;
const MAX_UNCONFIRMED = 8;
const CONFIRM_TIMEOUT_MS = 6_000;
const RETRY_PAUSE_MS = 100;

interface Sent {
  reports: Report[];
  stream: Stream;
  sentMs: number;
}

export class AckBuffer {
  #unsent: Report[] = [];
  readonly #unconfirmed = new Map<bigint, Sent>();
  readonly #roundRobin = new RoundRobin();
  #sequence = 0n;
  #pausedUntilMs = 0;
  /** The reports that were sent more than once. */
  readonly #repeated = new WeakSet<Report>();

  constructor(private readonly onOutcomeConfirmed: (lease: Lease) => void) {}

  /** Whether so many reports wait to be sent that the worker should prefetch no more work. */
  get isBackedUp(): boolean {
    return this.#unsent.length > MAX_PER_MESSAGE;
  }

  get empty(): boolean {
    return !this.#unsent.length && !this.#unconfirmed.size;
  }

  add(report: Report): void {
    this.#unsent.push(report);
  }

  clear(): void {
    this.#unsent = [];
    this.#unconfirmed.clear();
  }

  /** Sends the new reports, and resends those whose stream has ended or whose confirmation has timed out. */
  flush(streams: readonly Stream[]): void {
    for (const [sequence, { stream, sentMs }] of this.#unconfirmed) {
      if (!streams.includes(stream) || nowMs() - sentMs > CONFIRM_TIMEOUT_MS) this.#requeue(sequence);
    }
    while (this.#unsent.length && nowMs() >= this.#pausedUntilMs) {
      const sent = [...this.#unconfirmed.values()];
      const hasCapacity = (stream: Stream) => sent.filter((one) => one.stream === stream).length < MAX_UNCONFIRMED;
      const stream = this.#roundRobin.next(streams.filter(hasCapacity));
      if (!stream) return;
      const reports = this.#take();
      this.#unconfirmed.set(++this.#sequence, { reports, stream, sentMs: nowMs() });
      stream.send(messageOf(this.#sequence, reports));
    }
  }

  /** Returns how many results the cluster has rejected. A repeated one does not count: its first copy may be stored. */
  onConfirm({ sequence, retry, staleExecutionIds }: Confirm): number {
    if (retry) {
      this.#requeue(sequence);
      this.#pausedUntilMs = nowMs() + RETRY_PAUSE_MS;
    }
    const reports = this.#unconfirmed.get(sequence)?.reports ?? [];
    reports.forEach((report) => {
      if (!report.isInterim) this.onOutcomeConfirmed(report);
    });
    this.#unconfirmed.delete(sequence);
    const stale = new Set(staleExecutionIds);
    const isRejected = (one: Report) =>
      !one.isInterim && !one.failure && stale.has(BigInt(one.key)) && !this.#repeated.has(one);
    return stale.size && reports.filter(isRejected).length;
  }

  #requeue(sequence: bigint): void {
    const reports = this.#unconfirmed.get(sequence)?.reports ?? [];
    for (const report of reports) this.#repeated.add(report);
    this.#unsent = [...reports, ...this.#unsent];
    this.#unconfirmed.delete(sequence);
  }

  /**
   * Removes the reports for one message from the buffer. A Fail message carries only failures, and an Ack message only
   * successes and progress. The oldest report decides which kind is taken.
   */
  #take(): Report[] {
    const failures = Boolean(this.#unsent[0]?.failure);
    const taken: Report[] = [];
    let bytes = 0;
    this.#unsent = this.#unsent.filter((report) => {
      if (Boolean(report.failure) !== failures || bytes >= MESSAGE_BYTES || taken.length === MAX_PER_MESSAGE)
        return true;
      bytes += sizeOf(report);
      taken.push(report);
      return false;
    });
    return taken;
  }
}
