/** Sends the session's heartbeats, and uses them to detect hung nodes (rules W25 and W26). */

import type { Welcome } from "../gen/raftsched/v1/worker_pb.js";
import { nowMs } from "./clock.js";
import { type Heartbeat, type Stream, streamAfter } from "./stream.js";

/** A node counts as hung only if it is this many times slower than the node that has overtaken it. */
const HUNG_FACTOR = 3;

export class Heartbeats {
  #last: Heartbeat = { sequence: 0n, sentMs: 0 };
  /** The stream that last had its turn in the rotation. */
  #lastOver?: Stream;
  /** The highest sequence that a node has renewed, and how long that took. */
  #renewed = 0n;
  #renewalMs = 0;
  #nextProbeMs = 0;

  constructor(private readonly content: () => { heldTokens: bigint[]; draining: boolean; isStalled: boolean }) {}

  get hasSentAny(): boolean {
    return this.#last.sequence > 0n;
  }

  add(stream: Stream): void {
    const sequence = this.#last.sequence + 1n;
    this.#last = { sequence, sentMs: nowMs() };
    if (stream.usable) this.#lastOver = stream;
    stream.heartbeats.push(this.#last);
    stream.add({ case: "heartbeat", value: { sequence, ...this.content() } });
  }

  /** Drops the streams of hung nodes, and adds a heartbeat if one is due. */
  check(streams: readonly Stream[], { sessionTtlMs, heartbeatIntervalMs }: Welcome): void {
    const now = nowMs();
    for (const stream of streams) {
      const [oldest] = stream.heartbeats;
      if (!oldest) continue;
      const silentMs = now - oldest.sentMs;
      const isHung = silentMs > Math.max(heartbeatIntervalMs, HUNG_FACTOR * this.#renewalMs);
      if ((isHung && oldest.sequence < this.#renewed) || silentMs > sessionTtlMs * 0.6) stream.drop();
    }
    const next = streamAfter(streams, this.#lastOver);
    const isUnconfirmed = this.#renewed < this.#last.sequence;
    // A busy node is slow to respond, and early heartbeats would make it busier still.
    const retryMs = Math.min(heartbeatIntervalMs, heartbeatIntervalMs / 2 + (this.#lastOver?.intervalMs ?? 0));
    // Counting from the renewal makes the workers that one round has renewed return together.
    const regularMs = heartbeatIntervalMs + Math.min(this.#renewalMs, heartbeatIntervalMs / 10);
    if (next && now - this.#last.sentMs >= (isUnconfirmed ? retryMs : regularMs)) this.add(next);
  }

  /** Adds a heartbeat that would otherwise need an exchange of its own before the stream's next routine one. */
  addEarly(stream: Stream, streams: readonly Stream[], { heartbeatIntervalMs }: Welcome): void {
    const dueMs = this.#last.sentMs + heartbeatIntervalMs - Math.min(stream.intervalMs, heartbeatIntervalMs / 2);
    if (nowMs() >= dueMs && stream === streamAfter(streams, this.#lastOver)) this.add(stream);
  }

  /**
   * Adds a heartbeat to a slow stream, and a later one to another stream. If only the later one is renewed, `check`
   * drops the slow stream.
   */
  probe(slow: Stream, streams: readonly Stream[], { heartbeatIntervalMs }: Welcome): void {
    const others = streams.filter((stream) => stream !== slow);
    const other = streamAfter(others, this.#lastOver);
    if (!other || !slow.usable || nowMs() < this.#nextProbeMs) return;
    this.#nextProbeMs = nowMs() + heartbeatIntervalMs;
    this.add(slow);
    this.add(other);
  }

  /** Returns the heartbeat that the node has renewed, unless the sequence is unknown. */
  onRenewed(stream: Stream, sequence: bigint): Heartbeat | undefined {
    const heartbeat = stream.heartbeats.find((sent) => sent.sequence === sequence);
    if (!heartbeat) return undefined;
    if (sequence > this.#renewed) [this.#renewed, this.#renewalMs] = [sequence, nowMs() - heartbeat.sentMs];
    stream.heartbeats = stream.heartbeats.filter((sent) => sent.sequence > sequence);
    stream.renewed = true;
    stream.isSuspect = false;
    return heartbeat;
  }
}
