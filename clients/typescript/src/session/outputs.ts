/** Serves the output of attempts to viewers, and decides what the cluster gets of it (rules W57 to W59). */

import { type OutputChunk, OutputKind, type OutputRequest } from "../gen/raftsched/v1/worker_pb.js";
import type { AckBuffer } from "./ack-buffer.js";
import { keyOf } from "./batch.js";
import { nowMs } from "./clock.js";
import type { Lease, OutputNote } from "./held.js";
import { boundary, OutputBuffer, type OutputText } from "./output-buffer.js";
import type { OutputMessage } from "./shared.js";

const CHECKPOINT_BYTES = 4 << 10;
const FIRST_CHECKPOINT_AFTER_MS = 2_000;
const CHECKPOINT_INTERVAL_MS = 10_000;
/** A worker sends one checkpoint per spacing on average, and has at most one burst unconfirmed. */
const CHECKPOINT_SPACING_MS = 2_000;
const CHECKPOINT_BURST = 5;
const [MIN_CHUNK_BYTES, MAX_CHUNK_BYTES] = [1 << 10, 64 << 10];
/** The outputs of ended attempts stay for this long, within the two bounds. */
const ENDED_FOR_MS = 10_000;
const MAX_ENDED = 4_096;
const MAX_ENDED_BYTES = 8 << 20;

const EMPTY: OutputText = { head: new Uint8Array(), tail: new Uint8Array(), size: 0 };

type Chunk = Partial<Omit<OutputChunk, "$typeName" | "$unknown">>;

/** The output of one lease, and what the ack buffer has been given of it. */
class LeaseOutput {
  /** The size of the output at the latest checkpoint and at the latest final note, or 0 if there was none. */
  checkpointSize = 0;
  finalSize = 0;
  checkpointDueMs: number;
  /** Whether the outcome keeps no output, whatever the handler still writes. */
  #isDiscarded = false;
  /** The buffer while the handler runs, and the latest copy of its text. */
  #buffer?: OutputBuffer;
  #text = EMPTY;
  readonly #keepsSuccess: boolean;

  constructor(
    readonly lease: Lease,
    { memory, keepsSuccess }: OutputMessage,
  ) {
    this.#buffer = new OutputBuffer(memory);
    this.#keepsSuccess = keepsSuccess;
    const ranMs = Math.max(0, Date.now() - (lease.batch.states.startedMs[lease.index] as number));
    this.checkpointDueMs = nowMs() - ranMs + FIRST_CHECKPOINT_AFTER_MS;
  }

  get text(): OutputText {
    this.#text = this.#buffer?.read(this.lease.serial) ?? this.#text;
    return this.#text;
  }

  needsCheckpoint(now: number): boolean {
    const isDue = now >= this.checkpointDueMs && !this.lease.ended;
    return isDue && (this.#buffer?.size ?? 0) > this.checkpointSize;
  }

  end(text: OutputText): void {
    this.#buffer = undefined;
    this.#text = text;
  }

  /** Returns the note that goes with the lease's outcome, if there is one (rule W59). */
  closingNote(): OutputNote | undefined {
    const { failure, stoppedMs, batch, index } = this.lease;
    // The snooze of a run that starts at most once counts as a failure.
    const hasFailed = failure && (!failure.snooze || batch.received.kind(index).atMostOnceGraceMs);
    if (hasFailed || stoppedMs || (!failure && this.#keepsSuccess)) return this.finalNote();
    this.#isDiscarded = true;
    return this.checkpointSize ? { outputKind: OutputKind.DISCARD } : undefined;
  }

  /** Returns the output, unless it has not grown since the previous call. */
  finalNote(): OutputNote | undefined {
    const { head, tail, size } = this.text;
    if (this.#isDiscarded || size === this.finalSize) return undefined;
    this.finalSize = size;
    const omittedBytes = BigInt(size - head.length - tail.length);
    return { outputKind: OutputKind.FINAL, outputHead: decoded(head), omittedBytes, output: decoded(tail) };
  }
}

export class Outputs {
  /** The outputs of the handlers that have written something, and have not ended. */
  readonly #running = new Map<Lease, LeaseOutput>();
  /** Has keys from `attemptKey`, and is sorted by age. `#endedBytes` is the sum of its sizes. */
  readonly #ended = new Map<string, { text: OutputText; endedMs: number }>();
  #endedBytes = 0;
  /** The time from which a whole burst of checkpoints is allowed again. */
  #burstAtMs = 0;

  constructor(private readonly ackBuffer: AckBuffer) {}

  onFirstWrite(lease: Lease, message: OutputMessage): void {
    this.#running.set(lease, new LeaseOutput(lease, message));
    this.reportStopped(lease);
  }

  /** Takes a handler's whole output. Call `retire` once the lease has its outcome. */
  onHandlerEnd(lease: Lease, text: OutputText): void {
    this.#running.get(lease)?.end(text);
    this.reportStopped(lease);
  }

  /** Sets the note that goes with a lease's outcome. */
  addNote(lease: Lease): void {
    const output = this.#running.size ? this.#running.get(lease) : undefined;
    if (output) lease.note = output.closingNote();
  }

  /** Keeps the output of an ended handler for its viewers. */
  retire(lease: Lease, text: OutputText): void {
    const key = attemptKey(lease.batch.token, lease.key);
    this.#running.delete(lease);
    this.#dropEnded(key);
    this.#ended.set(key, { text, endedMs: nowMs() });
    this.#endedBytes += text.head.length + text.tail.length;
    this.expire();
  }

  /** Queues the output of a lease that has ended: at the stop, since the handler may never end, and when it has. */
  reportStopped(lease: Lease): void {
    const note = lease.ended && this.#running.get(lease)?.finalNote();
    if (note) this.#queue(lease, note);
  }

  /** Call it when the ack buffer is cleared. The stopped handlers' output is then sent again when they end. */
  onSessionLost(): void {
    for (const output of this.#running.values()) output.finalSize = 0;
  }

  chunkFor({ request, token, executionId, offset, maxBytes, fromEnd }: OutputRequest): Chunk {
    const id = keyOf(executionId);
    const running = [...this.#running.values()].find(({ lease }) => lease.key === id && lease.batch.token === token);
    const { head, tail, size } = (running ?? this.#ended.get(attemptKey(token, id)))?.text ?? EMPTY;
    if (!size) return { request };
    const most = Math.min(Math.max(maxBytes, MIN_CHUNK_BYTES), MAX_CHUNK_BYTES);
    const wanted = fromEnd ? size - most : Number(offset);
    const isInHead = !fromEnd && boundary(head, wanted, 1) < head.length;
    const rest = isInHead ? lastOf(head, head.length - wanted) : lastOf(tail, size - wanted);
    const start = (isInHead ? head.length : size) - rest.length;
    const text = decoded(rest.subarray(0, boundary(rest, most, -1)));
    return { request, isKnown: true, offset: BigInt(start), text, size: BigInt(size), hasEnded: !running };
  }

  expire(): void {
    for (const [key, { endedMs }] of this.#ended) {
      const fits = this.#ended.size <= MAX_ENDED && this.#endedBytes <= MAX_ENDED_BYTES;
      if (fits && nowMs() < endedMs + ENDED_FOR_MS) return;
      this.#dropEnded(key);
    }
  }

  /** Queues as many checkpoints as rule W58 allows, the longest overdue first. */
  queueCheckpoints(now = nowMs()): void {
    const allowed = CHECKPOINT_BURST - Math.ceil(Math.max(0, this.#burstAtMs - now) / CHECKPOINT_SPACING_MS);
    const due = allowed > 0 ? [...this.#running.values()].filter((output) => output.needsCheckpoint(now)) : [];
    if (!due.length) return;
    const unconfirmed = this.ackBuffer.count(({ note }) => note?.outputKind === OutputKind.CHECKPOINT);
    due.sort((one, other) => one.checkpointDueMs - other.checkpointDueMs);
    for (const output of due.slice(0, Math.min(allowed, CHECKPOINT_BURST - unconfirmed))) {
      const { tail, size } = output.text;
      if (size === output.checkpointSize) continue;
      const recent = lastOf(tail, CHECKPOINT_BYTES);
      const omittedBytes = BigInt(size - recent.length);
      output.checkpointSize = size;
      output.checkpointDueMs = now + CHECKPOINT_INTERVAL_MS;
      this.#burstAtMs = Math.max(this.#burstAtMs, now) + CHECKPOINT_SPACING_MS;
      this.#queue(output.lease, { outputKind: OutputKind.CHECKPOINT, omittedBytes, output: decoded(recent) });
    }
  }

  #queue(lease: Lease, note: OutputNote): void {
    this.ackBuffer.add({ ...lease, result: undefined, failure: undefined, progress: undefined, note, isInterim: true });
  }

  #dropEnded(key: string): void {
    const { head, tail } = this.#ended.get(key)?.text ?? EMPTY;
    this.#endedBytes -= head.length + tail.length;
    this.#ended.delete(key);
  }
}

function attemptKey(token: bigint, id: Lease["key"]): string {
  return `${token}/${id}`;
}

/** Returns the whole characters within the last bytes. */
function lastOf(bytes: Uint8Array, count: number): Uint8Array {
  return bytes.subarray(boundary(bytes, Math.max(0, bytes.length - count), 1));
}

function decoded(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString();
}
