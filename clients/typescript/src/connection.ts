/** One channel of a client, and single attempts of unary calls on it. */

import type { DescMethod } from "@bufbuild/protobuf";
import { type Client as Channel, type ChannelCredentials, connectivityState, status } from "@grpc/grpc-js";
import type { Dialer } from "./config.js";
import { fromRpc, networkError, type RaftschedError } from "./errors.js";
import type { Trace } from "./trace.js";

/**
 * The timeout of a call's first attempt. It is short so that a hanging node cannot use up the whole deadline, and it
 * doubles after each attempt that times out.
 */
export const FIRST_ATTEMPT_MS = 3_000;

/** One attempt of a call. The code that makes the attempt updates the last three fields. */
export interface Attempt {
  readonly method: DescMethod;
  readonly request: Buffer;
  readonly trace: Trace;
  /** By `performance.now()`. */
  readonly deadlineMs: number;
  readonly signal?: AbortSignal;
  /**
   * Has a node without a quorum refuse the read, instead of answering from its stale state. It is set in the first
   * round of attempts only, so that the read still gets an answer when no node has a quorum.
   */
  prefersQuorum?: boolean;
  /** The connection that has carried the request. */
  connection: Connection;
  /** Whether a stream broke while it carried the request, which may have taken effect. */
  lost?: boolean;
  /** The sender refused the attempt, because it had too little time left for the backlog. */
  shed?: boolean;
  /** Whether the attempt ended in a Sender, which judges the connection itself. */
  streamed?: boolean;
}

export class Connection {
  readonly channel: Channel;
  readonly credentials: ChannelCredentials;
  readonly openedMs = performance.now();
  /** Resolves at the next change of the channel's state. */
  #change?: Promise<true>;

  constructor(
    readonly dialer: Dialer,
    address: string,
  ) {
    this.credentials = dialer.credentials();
    this.channel = dialer.dial(address, this.credentials);
  }

  /** Starts to connect if necessary, and returns the channel's state. */
  #connect(): connectivityState {
    const channel = this.channel.getChannel();
    return channel.getConnectivityState(channel.getConnectivityState(false) === connectivityState.IDLE);
  }

  get isReady(): boolean {
    return this.channel.getChannel().getConnectivityState(false) === connectivityState.READY;
  }

  /** Waits until connecting has succeeded or failed. Returns false if the attempt ends first. */
  async waitForSetup({ deadlineMs, signal }: Attempt): Promise<boolean> {
    const channel = this.channel.getChannel();
    while ([connectivityState.IDLE, connectivityState.CONNECTING].includes(this.#connect())) {
      this.#change ??= new Promise((resolve) =>
        channel.watchConnectivityState(channel.getConnectivityState(false), Infinity, () => {
          this.#change = undefined;
          resolve(true);
        }),
      );
      if (!(await within(this.#change, deadlineMs, signal))) return false;
    }
    return true;
  }

  async unary(attempt: Attempt): Promise<Uint8Array | RaftschedError> {
    const { method, request, trace, deadlineMs, signal, prefersQuorum } = attempt;
    if (signal?.aborted || this.#connect() === connectivityState.SHUTDOWN) {
      return networkError(status.UNAVAILABLE, "Channel closed before call started");
    }
    const metadata = this.dialer.metadata();
    for (const [name, value] of Object.entries(trace)) metadata.set(name, value);
    if (prefersQuorum) metadata.set("raftsched-prefer-quorum", "1");
    const options = { deadline: Date.now() + Math.ceil(deadlineMs - performance.now()) };
    return new Promise((resolve) => {
      const cancel = () => call.cancel();
      const path = pathOf(method);
      const call = this.channel.makeUnaryRequest(path, same, same, request, metadata, options, (error, response) => {
        signal?.removeEventListener("abort", cancel);
        resolve(error ? fromRpc(error) : (response as Buffer));
      });
      signal?.addEventListener("abort", cancel);
    });
  }
}

/** Resolves like `promise`, or with undefined at the deadline or the abort. It keeps the process alive until then. */
export function within<T>(promise: Promise<T>, deadlineMs: number, signal?: AbortSignal): Promise<T | undefined> {
  return new Promise((resolve) => {
    const end = (value?: T) => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", giveUp);
      resolve(value);
    };
    // If the event loop was blocked, it first gets to read a response that has arrived meanwhile.
    const giveUp = () => setImmediate(end);
    const timer = setTimeout(giveUp, signal?.aborted ? 0 : Math.max(Math.ceil(deadlineMs - performance.now()), 0));
    signal?.addEventListener("abort", giveUp);
    promise.then(end);
  });
}

export function pathOf(method: DescMethod): string {
  return `/${method.parent.typeName}/${method.name}`;
}

export const same = (encoded: Buffer) => encoded;
