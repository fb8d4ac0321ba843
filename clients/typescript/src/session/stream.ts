/** A worker's connection to one node. */

import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { type ClientDuplexStream, type StatusObject, status } from "@grpc/grpc-js";
import { pathOf } from "../channels.js";
import type { Dialer } from "../config.js";
import { fromRpc, RaftschedError } from "../errors.js";
import {
  type ServerMessage,
  ServerMessageSchema,
  WorkerMessageSchema,
  WorkerService,
} from "../gen/raftsched/v1/worker_pb.js";
import { Batch } from "./batch.js";

/** A WorkerMessage, which may already be encoded. */
export type Outgoing = Buffer | MessageInitShape<typeof WorkerMessageSchema>["message"];
export type Incoming = ServerMessage["message"] | { case: "batch"; value: Batch };

export interface Heartbeat {
  sequence: bigint;
  sentMs: number;
}

export class Stream {
  /** Whether the node has renewed the session, which shows that it can reach a quorum. */
  renewed = false;
  /**
   * Credit, as running totals since the stream opened: the executions that the worker is willing to take (`granted`),
   * the total that it last sent to the node (`announced`), and the executions that have arrived (`received`).
   */
  granted = 0;
  announced = 0;
  received = 0;
  /** The heartbeats that the node has not confirmed yet. */
  heartbeats: Heartbeat[] = [];
  /** Resolves after the last message, with the error if there is one. */
  readonly ended: Promise<RaftschedError | undefined>;
  readonly #call: ClientDuplexStream<Outgoing, Incoming>;
  #closing = false;
  #dropped = false;

  /** Opens the stream on a new connection, because the previous connection may be dead. */
  constructor(dialer: Dialer, address: string, receive: (message: Incoming) => void) {
    const metadata = dialer.metadata();
    const channel = dialer.dial(address);
    this.#call = channel.makeBidiStreamRequest(pathOf(WorkerService.method.connect), serialize, deserialize, metadata);
    // Error events are ignored, because the status event reports the same errors.
    this.#call.on("data", receive).on("error", () => {});
    this.ended = new Promise((resolve) => {
      this.#call.on("status", (result: StatusObject) => {
        this.#closing = true;
        channel.close();
        const error = this.#dropped
          ? new RaftschedError(status.UNAVAILABLE, "UNAVAILABLE", "no response")
          : fromRpc(result);
        // Resolving is deferred, because messages that arrived with the status are still in the call's buffer.
        setImmediate(resolve, result.code === status.OK ? undefined : error);
      });
    });
  }

  get usable(): boolean {
    return this.renewed && !this.#closing;
  }

  get credit(): number {
    return this.granted - this.received;
  }

  send(message: Outgoing): void {
    if (!this.#closing) this.#call.write(message);
  }

  /** Half-closes the stream after the queued messages. The node's remaining responses still arrive. */
  closeSend(): void {
    if (!this.#closing) this.#call.end();
    this.#closing = true;
  }

  drop(): void {
    this.#closing = this.#dropped = true;
    this.#call.cancel();
  }
}

/** Picks the usable streams in round-robin order. */
export class RoundRobin {
  #cursor = 0;

  next(streams: readonly Stream[]): Stream | undefined {
    const usable = streams.filter((stream) => stream.usable);
    return usable[this.#cursor++ % usable.length];
  }
}

function serialize(message: Outgoing): Buffer {
  if (Buffer.isBuffer(message)) return message;
  return Buffer.from(toBinary(WorkerMessageSchema, create(WorkerMessageSchema, { message })));
}

function deserialize(encoded: Buffer): Incoming {
  for (const reader = new BinaryReader(encoded); reader.pos < reader.len; ) {
    const [number, type] = reader.tag();
    if (number === ServerMessageSchema.field.leaseBatch.number)
      return { case: "batch", value: new Batch(reader.bytes()) };
    reader.skip(type, number);
  }
  return fromBinary(ServerMessageSchema, encoded).message;
}
