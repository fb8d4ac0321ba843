/** A worker's connection to one node. */

import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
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

type Outgoing = MessageInitShape<typeof WorkerMessageSchema>["message"];
export type Incoming = ServerMessage["message"];

export interface Heartbeat {
  sequence: bigint;
  sentMs: number;
}

export class Stream {
  /** The node has renewed the session, so it reaches a quorum. */
  proven = false;
  /** Credit, in totals since the stream began. */
  granted = 0;
  announced = 0;
  received = 0;
  /** The heartbeats without an answer. */
  heartbeats: Heartbeat[] = [];
  /** Resolves after the last message, with the error if there is one. */
  readonly ended: Promise<RaftschedError | undefined>;
  readonly #call: ClientDuplexStream<Outgoing, Incoming>;
  #closing = false;
  #dropped = false;

  /** Each stream has a new connection, since the last may have gone silent. */
  constructor(dialer: Dialer, address: string, receive: (message: Incoming) => void) {
    const metadata = dialer.metadata();
    const channel = dialer.dial(address);
    this.#call = channel.makeBidiStreamRequest(pathOf(WorkerService.method.connect), serialize, deserialize, metadata);
    // The status tells of every error.
    this.#call.on("data", receive).on("error", () => {});
    this.ended = new Promise((resolve) => {
      this.#call.on("status", (result: StatusObject) => {
        this.#closing = true;
        channel.close();
        const error = this.#dropped
          ? new RaftschedError(status.UNAVAILABLE, "UNAVAILABLE", "no answer")
          : fromRpc(result);
        // Messages that came with the status are still in the call's buffer.
        setImmediate(resolve, result.code === status.OK ? undefined : error);
      });
    });
  }

  get usable(): boolean {
    return this.proven && !this.#closing;
  }

  get credit(): number {
    return this.granted - this.received;
  }

  send(message: Outgoing): void {
    if (!this.#closing) this.#call.write(message);
  }

  /** Ends the worker's side after the queued messages. The node's last answers still arrive. */
  closeSend(): void {
    if (!this.#closing) this.#call.end();
    this.#closing = true;
  }

  drop(): void {
    this.#closing = this.#dropped = true;
    this.#call.cancel();
  }
}

/** Hands out the usable streams in turn. */
export class Turns {
  #turn = 0;

  next(streams: readonly Stream[]): Stream | undefined {
    const usable = streams.filter((stream) => stream.usable);
    return usable[this.#turn++ % usable.length];
  }
}

function serialize(message: Outgoing): Buffer {
  return Buffer.from(toBinary(WorkerMessageSchema, create(WorkerMessageSchema, { message })));
}

function deserialize(encoded: Buffer): Incoming {
  return fromBinary(ServerMessageSchema, encoded).message;
}
