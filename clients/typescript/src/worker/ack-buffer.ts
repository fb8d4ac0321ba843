/** The ack buffer: holds outcomes and progress reports, and resends them until a node has confirmed them. */

import type { FailureReport } from "../failures.js";
import type { Confirm, ProgressReport } from "../gen/raftsched/v1/worker_pb.js";
import { nowMs } from "./clock.js";
import { RoundRobin, type Stream } from "./stream.js";

/** A heartbeat waits behind the data on its stream. So messages are kept small, and few are in flight per stream. */
const MESSAGE_BYTES = 32 << 10;
export const MAX_PER_MESSAGE = 1_000;
const MAX_UNCONFIRMED = 8;
const CONFIRM_TIMEOUT_MS = 6_000;
const RETRY_PAUSE_MS = 100;

/** The outcome of an attempt. Without `outcome`, it is only a progress report. */
export interface Report {
  token: bigint;
  executionId: bigint;
  progress?: ProgressReport;
  outcome?: { startedMs: bigint; endedMs: bigint; result?: Uint8Array; failure?: FailureReport; confirmed(): void };
}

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

  onConfirm({ sequence, retry }: Confirm): void {
    if (retry) {
      this.#requeue(sequence);
      this.#pausedUntilMs = nowMs() + RETRY_PAUSE_MS;
    }
    for (const { outcome } of this.#unconfirmed.get(sequence)?.reports ?? []) outcome?.confirmed();
    this.#unconfirmed.delete(sequence);
  }

  #requeue(sequence: bigint): void {
    this.#unsent = [...(this.#unconfirmed.get(sequence)?.reports ?? []), ...this.#unsent];
    this.#unconfirmed.delete(sequence);
  }

  /**
   * Removes the reports for one message from the buffer. A Fail message carries only failures, and an Ack message only
   * successes and progress. The oldest report decides which kind is taken.
   */
  #take(): Report[] {
    const failures = Boolean(this.#unsent[0]?.outcome?.failure);
    const taken: Report[] = [];
    let bytes = 0;
    this.#unsent = this.#unsent.filter((report) => {
      const { outcome, progress } = report;
      if (Boolean(outcome?.failure) !== failures || bytes >= MESSAGE_BYTES || taken.length === MAX_PER_MESSAGE)
        return true;
      for (const part of [outcome?.result, outcome?.failure?.error, progress?.value, progress?.message]) {
        bytes += part?.length ?? 0;
      }
      taken.push(report);
      return false;
    });
    return taken;
  }
}

function messageOf(sequence: bigint, reports: Report[]) {
  const notes = reports.flatMap(({ token, executionId, progress }) =>
    progress ? { token, executionId, progress } : [],
  );
  const ended = reports.flatMap(({ token, executionId, outcome }) =>
    outcome ? { token, executionId, ...outcome } : [],
  );
  if (ended[0]?.failure) {
    const failures = ended.map(({ failure, ...attempt }) => ({ ...attempt, ...failure }));
    return { case: "fail", value: { sequence, failures, notes } } as const;
  }
  const byToken = new Map<bigint, typeof ended>();
  for (const one of ended) byToken.get(one.token)?.push(one) ?? byToken.set(one.token, [one]);
  const leases = [...byToken].map(([token, all]) => ({
    token,
    executionIds: all.map((one) => one.executionId),
    startedMs: all.map((one) => one.startedMs),
    endedMs: all.map((one) => one.endedMs),
    results: all.some((one) => one.result?.length) ? all.map((one) => one.result ?? new Uint8Array()) : [],
  }));
  return { case: "ack", value: { sequence, leases, notes } } as const;
}
