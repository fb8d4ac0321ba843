/** The ack buffer: holds outcomes, progress and output, and resends them until a node has confirmed them. */

import type { Confirm } from "../gen/raftsched/v1/worker_pb.js";
import { nowMs } from "./clock.js";
import { MAX_WHOLE_BYTES, MAX_WHOLE_REPEAT_BYTES } from "./fragments.js";
import type { Lease } from "./held.js";
import { messageOf, type Report, sizeOf } from "./reports.js";
import { type Stream, streamAfter } from "./stream.js";

/** A heartbeat waits behind the data on its stream. So messages are kept small, and few are in flight per stream. */
const MESSAGE_BYTES = 32 << 10;
export const MAX_PER_MESSAGE = 1_000;
const MAX_UNCONFIRMED = 16;
const MAX_UNCONFIRMED_BYTES = 8 * MESSAGE_BYTES;
/** With this much waiting to be sent, the worker takes no further work. */
const FULL_BYTES = 32 << 20;
const CONFIRM_TIMEOUT_MS = 6_000;
const RETRY_PAUSE_MS = 100;
/** A paced stream waits at most this long for the Confirm of its previous exchange. After that, it counts as slow. */
const CONFIRM_WAIT_MS = 1_000;
/** An outcome should reach the cluster at least this long before its run timeout ends. */
const DEADLINE_MARGIN_MS = 250;
/** The oldest report counts as stalled after this long without progress. */
const STALLED_AFTER_MS = 30_000;
/** A report of this size may not fit into a packet. */
const LARGE_BYTES = 1_000;
/** After it has given up reports, the worker says so for this long, because its next large report will stall too. */
const STALLED_SHOWN_MS = 120_000;

interface Sent {
  reports: Report[];
  bytes: number;
  stream: Stream;
  sentMs: number;
}

class ReportQueue {
  readonly reports: Report[] = [];
  /** The size of the reports, and the earliest end of a run timeout since the queue was last empty. */
  bytes = 0;
  deadlineMs = Infinity;

  push(report: Report): void {
    const { batch, index, isInterim } = report;
    const { runTimeoutMs } = batch.received.kind(index);
    if (runTimeoutMs && !isInterim)
      this.deadlineMs = Math.min(this.deadlineMs, batch.receivedMs + Number(runTimeoutMs));
    this.bytes += sizeOf(report);
    this.reports.push(report);
  }

  keepOnly(isKept: (report: Report) => boolean): void {
    [this.bytes, this.deadlineMs] = [0, Infinity];
    for (const report of this.reports.splice(0).filter(isKept)) this.push(report);
  }

  /** Removes the reports for one exchange: successes and notes for its Ack, and failures for its Fail. */
  take(): Report[][] {
    const most = Math.min(this.reports.length, MAX_PER_MESSAGE);
    let [count, bytes] = [0, 0];
    for (; count < most && bytes < MESSAGE_BYTES; count++) bytes += sizeOf(this.reports[count] as Report);
    const taken = this.reports.splice(0, count);
    this.bytes -= bytes;
    if (!this.reports.length) [this.bytes, this.deadlineMs] = [0, Infinity];
    return [taken.filter(({ failure }) => !failure), taken.filter(({ failure }) => failure)];
  }
}

export class AckBuffer {
  /** The smoothed time from a report to its Confirm. */
  confirmMs = 0;
  /** `#unsent` goes through the home, and `#resends` through the stream after the one that has failed to confirm. */
  #unsent = new ReportQueue();
  #resends = new ReportQueue();
  #failedOver?: Stream;
  readonly #unconfirmed = new Map<bigint, Sent>();
  #sequence = 0n;
  #pausedUntilMs = 0;
  /** The reports that were sent more than once. */
  readonly #repeated = new WeakSet<Report>();
  /** The reports that were unconfirmed at the last renewal, oldest first, each with the time when one first saw it. */
  #seenMs = new Map<Report, number>();
  /** How long the oldest of them has made no progress. */
  #waitedMs = 0;
  #gaveUpMs = -Infinity;

  constructor(private readonly onOutcomeConfirmed: (lease: Lease) => void) {}

  get empty(): boolean {
    return !this.#unsent.reports.length && !this.#resends.reports.length && !this.#unconfirmed.size;
  }

  get isFull(): boolean {
    return this.#unsent.bytes + this.#resends.bytes >= FULL_BYTES;
  }

  /** The value of `Heartbeat.is_stalled`. */
  get isStalled(): boolean {
    return this.#waitedMs >= STALLED_AFTER_MS || nowMs() < this.#gaveUpMs + STALLED_SHOWN_MS;
  }

  /**
   * Removes and returns the stalled reports, except those that are needed. `elapsedMs` is the time for which the
   * cluster has been in contact since the previous call.
   */
  takeStalled(elapsedMs: number, isNeeded: (report: Report) => boolean): Report[] {
    const [now, [oldest]] = [nowMs(), this.#seenMs.keys()];
    const all = [...this.#unconfirmed.values(), this.#resends, this.#unsent].flatMap(({ reports }) => reports);
    const seen = all.map((report) => [report, this.#seenMs.get(report) ?? now] as const);
    this.#seenMs = new Map(seen.sort(([, one], [, other]) => one - other));
    this.#waitedMs = oldest && this.#seenMs.has(oldest) ? this.#waitedMs + elapsedMs : 0;
    if (this.#waitedMs < STALLED_AFTER_MS) return [];
    const old = seen.filter(([, sinceMs]) => sinceMs <= now - STALLED_AFTER_MS).map(([report]) => report);
    // Small reports may only be stuck behind large ones.
    const large = old.filter((report) => sizeOf(report) >= LARGE_BYTES);
    const lost = (large.length ? large : old).filter((report) => !isNeeded(report));
    if (!lost.length) return [];
    [this.#gaveUpMs, this.#waitedMs] = [now, 0];
    for (const report of lost) this.#seenMs.delete(report);
    const isKept = (report: Report) => this.#seenMs.has(report);
    for (const sent of this.#unconfirmed.values()) sent.reports = sent.reports.filter(isKept);
    for (const queue of [this.#resends, this.#unsent]) queue.keepOnly(isKept);
    return lost;
  }

  /** Call it when the node has sent a receipt for a fragment, and so is still working on a message. */
  restartTimeouts(stream: Stream): void {
    this.#waitedMs = 0;
    for (const sent of this.#sentOver(stream)) sent.sentMs = nowMs();
  }

  add(report: Report): void {
    this.#unsent.push(report);
  }

  clear(): void {
    this.#unsent = new ReportQueue();
    this.#resends = new ReportQueue();
    this.#unconfirmed.clear();
  }

  /** The number of reports that wait because the cluster is behind with its confirmations. */
  backlog(home: Stream): number {
    return this.#resends.reports.length + (this.#takesReports(home) ? 0 : this.#unsent.reports.length);
  }

  /** Counts the matching reports that no node has confirmed, whether they were sent or not. */
  count(matches: (report: Report) => boolean): number {
    const lists = [this.#unsent, this.#resends, ...this.#unconfirmed.values()];
    return lists.reduce((sum, { reports }) => sum + reports.filter(matches).length, 0);
  }

  isSlow(stream: Stream): boolean {
    return this.#sentOver(stream).some(({ sentMs }) => nowMs() - sentMs >= CONFIRM_WAIT_MS + stream.intervalMs);
  }

  /** Returns the time from which outcomes, notes, Started and more credit may be sent on the stream (rule W45). */
  routineAtMs(stream: Stream): number {
    const last = this.#sentOver(stream).at(-1);
    return Math.max(stream.intervalEndMs, last && stream.intervalMs ? last.sentMs + CONFIRM_WAIT_MS : 0);
  }

  /** Whether new reports should leave now. They do not wait if they fill a message, or would miss a run timeout. */
  isDue(home: Stream): boolean {
    const { reports, bytes, deadlineMs } = this.#unsent;
    if (!reports.length || !this.#takesReports(home)) return false;
    if (reports.length >= MAX_PER_MESSAGE || bytes >= MESSAGE_BYTES) return true;
    const routineAtMs = this.routineAtMs(home);
    return nowMs() >= routineAtMs || deadlineMs - 2 * this.confirmMs - DEADLINE_MARGIN_MS < routineAtMs;
  }

  addUnsent(home: Stream): void {
    this.#addReports(home, this.#unsent);
  }

  /** Resends the reports whose stream has ended, or whose node has not confirmed them (rule W17). */
  resend(streams: readonly Stream[], home: Stream): void {
    for (const [sequence, { stream, sentMs }] of this.#unconfirmed) {
      if (!streams.includes(stream) || nowMs() - sentMs > CONFIRM_TIMEOUT_MS) this.#requeue(sequence);
    }
    const stream = (this.#failedOver?.usable && streamAfter(streams, this.#failedOver)) || home;
    if (this.#addReports(stream, this.#resends)) stream.sendParts();
  }

  /** Returns how many results the cluster has rejected. A repeated one does not count: its first copy may be stored. */
  onConfirm({ sequence, retry, staleExecutionIds }: Confirm): number {
    if (retry) {
      this.#waitedMs = 0;
      this.#requeue(sequence);
      this.#pausedUntilMs = nowMs() + RETRY_PAUSE_MS;
    }
    const sent = this.#unconfirmed.get(sequence);
    if (!sent) return 0;
    const { reports, sentMs } = sent;
    this.confirmMs += (Math.min(nowMs() - sentMs, CONFIRM_WAIT_MS) - this.confirmMs) / 4;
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
    const sent = this.#unconfirmed.get(sequence);
    if (!sent) return;
    for (const report of sent.reports) {
      this.#repeated.add(report);
      this.#resends.push(report);
    }
    this.#failedOver = sent.stream;
    this.#unconfirmed.delete(sequence);
  }

  #sentOver(stream: Stream): Sent[] {
    return [...this.#unconfirmed.values()].filter((sent) => sent.stream === stream);
  }

  #takesReports(stream: Stream): boolean {
    const sent = this.#sentOver(stream);
    const bytes = sent.reduce((sum, one) => sum + one.bytes, 0);
    return sent.length < MAX_UNCONFIRMED && bytes < MAX_UNCONFIRMED_BYTES && nowMs() >= this.#pausedUntilMs;
  }

  /**
   * Moves reports from the queue into the stream's exchange, and returns whether there were any. If they need several
   * exchanges, it sends all but the last.
   */
  #addReports(stream: Stream, queue: ReportQueue): boolean {
    let hasAdded = false;
    while (queue.reports.length && this.#takesReports(stream)) {
      if (hasAdded) stream.sendParts();
      for (const reports of queue.take().filter(({ length }) => length)) {
        const bytes = reports.reduce((sum, report) => sum + sizeOf(report), 0);
        this.#unconfirmed.set(++this.#sequence, { reports, bytes, stream, sentMs: nowMs() });
        const message = messageOf(this.#sequence, reports);
        const wholeBytes = queue === this.#resends ? MAX_WHOLE_REPEAT_BYTES : MAX_WHOLE_BYTES;
        if (bytes > wholeBytes && !reports[0]?.failure) stream.sendInFragments(message);
        else stream.add(message);
      }
      hasAdded = true;
    }
    return hasAdded;
  }
}
