/** A worker's connection to one node. */

import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { type ClientDuplexStream, type StatusObject, status } from "@grpc/grpc-js";
import type { Dialer } from "../config.js";
import { pathOf } from "../connection.js";
import { fromRpc, networkError, type RaftschedError } from "../errors.js";
import {
  type JobKind,
  NodeExchangeSchema,
  type ServerMessage,
  ServerMessageSchema,
  WorkerExchangeSchema,
  WorkerMessageSchema,
  WorkerService,
} from "../gen/raftsched/v1/worker_pb.js";
import { Batch } from "./batch.js";
import { nowMs } from "./clock.js";
import { Fragments } from "./fragments.js";
import { Writer } from "./writer.js";

const MAX_PARTS = 1_000;
const writer = new Writer();

/** A WorkerMessage, which may already be encoded. */
export type Outgoing = Buffer | MessageInitShape<typeof WorkerMessageSchema>["message"];
export type Incoming = ServerMessage["message"] | { case: "batch"; value: Batch };

/** The parts of a NodeExchange, or one bare message. */
interface Received {
  parts: Incoming[];
  intervalMs?: number;
}

/** An amount of unused credit. Of its `total`, `slots` have a free slot each, and the rest is prefetch. */
export interface Credit {
  readonly total: number;
  readonly slots: number;
}

export interface Heartbeat {
  sequence: bigint;
  sentMs: number;
}

export class Stream {
  /** Whether the node has renewed the session, which shows that it can reach a quorum. */
  renewed = false;
  /** Whether the node has asked for a retry since its last renewal, so that it may have lost its quorum. */
  isSuspect = false;
  /** This comes from the Welcome. */
  node = 0;
  readonly fragments = new Fragments();
  /** The node's latest exchange interval. It is multiplied by `#jitter`, and counts from `#lastExchangeMs`. */
  intervalMs = 0;
  #jitter = 1;
  #lastExchangeMs = 0;
  /** The messages of the next exchange. */
  readonly #parts: Buffer[] = [];
  /** What the node may still send. */
  credit: Credit = { total: 0, slots: 0 };
  /** The number of executions that have arrived, and when the last one did. */
  #received = 0;
  lastBatchMs = -Infinity;
  /** The heartbeats that the node has not confirmed yet. */
  heartbeats: Heartbeat[] = [];
  /** Resolves after the last message, with the error if there is one. */
  readonly ended: Promise<RaftschedError | undefined>;
  readonly #call: ClientDuplexStream<Buffer, Received>;
  #closing = false;
  #dropped = false;

  /** Opens the stream on a new connection, because the previous connection may be dead. */
  constructor(
    dialer: Dialer,
    readonly address: string,
    receive: (message: Incoming) => void,
  ) {
    const metadata = dialer.metadata();
    const channel = dialer.dial(address);
    const kinds: JobKind[] = [];
    this.#call = channel.makeBidiStreamRequest(
      pathOf(WorkerService.method.connect),
      (encoded: Buffer) => encoded,
      (encoded) => deserialize(encoded, kinds),
      metadata,
    );
    // Error events are ignored, because the status event reports the same errors.
    this.#call.on("error", () => {});
    this.#call.on("data", ({ parts, intervalMs }: Received) => {
      this.intervalMs = intervalMs ?? this.intervalMs;
      for (const part of parts) {
        const whole = this.#continueFragments(part);
        if (whole) deserialize(whole, kinds).parts.forEach(receive);
        else receive(part);
      }
    });
    this.ended = new Promise((resolve) => {
      this.#call.on("status", (result: StatusObject) => {
        this.#closing = true;
        channel.close();
        const error = this.#dropped ? networkError(status.UNAVAILABLE, "no response") : fromRpc(result);
        // Resolving is deferred, because messages that arrived with the status are still in the call's buffer.
        setImmediate(resolve, result.code === status.OK ? undefined : error);
      });
    });
  }

  get usable(): boolean {
    return this.renewed && !this.#closing;
  }

  get hasParts(): boolean {
    return this.#parts.length > 0;
  }

  /** When the exchange interval ends, by `nowMs`. */
  get intervalEndMs(): number {
    return this.#lastExchangeMs + this.intervalMs * this.#jitter;
  }

  /** Puts a message into the next exchange. */
  add(message: Outgoing): void {
    this.#parts.push(serialize(message));
  }

  sendInFragments(message: Outgoing): void {
    this.fragments.unsent.push(serialize(message));
    this.#sendFragment();
  }

  #sendFragment(): void {
    const value = this.fragments.take();
    if (value && !this.#closing) this.#call.write(serialize({ case: "fragment", value }));
  }

  /** Responds to a fragment or a fragment's receipt. Returns the encoded message that it completes. */
  #continueFragments(part: Incoming): Buffer | undefined {
    if (part.case === "fragmentReceipt") {
      this.fragments.nextBytes = part.value.nextBytes;
      this.#sendFragment();
    }
    if (part.case !== "fragment") return undefined;
    if (!this.#closing) this.#call.write(serialize({ case: "fragmentReceipt", value: {} }));
    return this.fragments.add(part.value);
  }

  /** Whether the node has to be notified of this credit. */
  changesCredit({ total, slots }: Credit): boolean {
    return total !== this.credit.total || slots > this.credit.slots;
  }

  /** Sends the credit if it has changed, along with the worker's number of slots (rule W51). */
  addCredit(credit: Credit, slots: number): void {
    if (!this.changesCredit(credit)) return;
    const withdraw = credit.total < this.credit.total;
    const prefetch = credit.total - credit.slots;
    this.add({ case: "credit", value: { total: BigInt(this.#received + credit.total), withdraw, prefetch, slots } });
    this.credit = credit;
  }

  /** Counts executions that have arrived. They exceed the credit if a withdrawal came too late. */
  useCredit(count: number): void {
    this.#received += count;
    this.lastBatchMs = nowMs();
    this.credit = { total: Math.max(0, this.credit.total - count), slots: Math.max(0, this.credit.slots - count) };
  }

  /** Sends the first message, which is the only one outside an exchange besides fragments and their receipts. */
  sendHello(hello: Outgoing & { case: "hello" }): void {
    this.#call.write(serialize(hello));
  }

  /** Sends the added messages as one exchange (rule W44). */
  sendParts(): void {
    while (this.hasParts) {
      const parts = this.#parts.splice(0, MAX_PARTS);
      if (this.#closing) continue;
      this.#call.write(exchangeOf(parts));
      this.#lastExchangeMs = nowMs();
      this.#jitter = 0.9 + 0.2 * Math.random();
    }
  }

  /** Half-closes the stream after the queued messages. The node's remaining responses still arrive. */
  closeSend(): void {
    this.sendParts();
    if (!this.#closing) this.#call.end();
    this.#closing = true;
  }

  drop(): void {
    this.#closing = this.#dropped = true;
    this.#call.cancel();
  }
}

/** Returns the next usable stream in round-robin order, which is `previous` itself if there is no other. */
export function streamAfter(streams: readonly Stream[], previous?: Stream): Stream | undefined {
  return [...streams.slice(streams.indexOf(previous as Stream) + 1), ...streams].find(({ usable }) => usable);
}

function exchangeOf(parts: Buffer[]): Buffer {
  writer.nested(WorkerMessageSchema.field.exchange, () => {
    for (const part of parts) writer.bytes(WorkerExchangeSchema.field.messages, part);
  });
  return writer.finish();
}

function serialize(message: Outgoing): Buffer {
  if (Buffer.isBuffer(message)) return message;
  return Buffer.from(toBinary(WorkerMessageSchema, create(WorkerMessageSchema, { message })));
}

function deserialize(encoded: Uint8Array, kinds: JobKind[]): Received {
  for (const reader = new BinaryReader(encoded); reader.pos < reader.len; ) {
    const [number, type] = reader.tag();
    if (number === ServerMessageSchema.field.leaseBatch.number)
      return { parts: [{ case: "batch", value: new Batch(reader.bytes(), kinds) }] };
    if (number === ServerMessageSchema.field.exchange.number) return deserializeExchange(reader.bytes(), kinds);
    reader.skip(type, number);
  }
  return { parts: [fromBinary(ServerMessageSchema, encoded).message] };
}

function deserializeExchange(encoded: Uint8Array, kinds: JobKind[]): Received {
  const { field } = NodeExchangeSchema;
  const received: Received = { parts: [], intervalMs: 0 };
  for (const reader = new BinaryReader(encoded); reader.pos < reader.len; ) {
    const [number, type] = reader.tag();
    if (number === field.messages.number) received.parts.push(...deserialize(reader.bytes(), kinds).parts);
    else if (number === field.intervalMs.number) received.intervalMs = reader.uint32();
    else reader.skip(type, number);
  }
  return received;
}
