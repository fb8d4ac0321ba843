/** The large messages of one stream, which travel in fragments (rule W49). */

import type { Fragment } from "../gen/raftsched/v1/worker_pb.js";

/** An Ack with more results than this is sent in fragments. */
export const MAX_WHOLE_BYTES = 256 << 10;
/** A message that must be repeated may have been too slow, and only the receipts of fragments show its progress. */
export const MAX_WHOLE_REPEAT_BYTES = 64 << 10;
const FIRST_BYTES = 32 << 10;

export class Fragments {
  /** The fencing token and the parts of the lease that is arriving; 0 and empty if there is none. */
  token = 0n;
  readonly #arrived: Uint8Array[] = [];
  /** What is left of each outgoing message. */
  readonly unsent: Buffer[] = [];
  /** The most data in the next outgoing fragment; 0 until the node's receipt has allowed one. */
  nextBytes = FIRST_BYTES;

  /** Takes an incoming fragment, and returns the encoded message if it is complete. */
  add({ data, remainingBytes, token }: Fragment): Buffer | undefined {
    this.#arrived.push(data);
    this.token = remainingBytes ? token : 0n;
    return remainingBytes ? undefined : Buffer.concat(this.#arrived.splice(0));
  }

  /** Returns the next outgoing fragment, if one may be sent. */
  take(): Pick<Fragment, "data" | "remainingBytes"> | undefined {
    const message = this.nextBytes ? this.unsent.shift() : undefined;
    if (!message) return undefined;
    const [data, rest] = [message.subarray(0, this.nextBytes), message.subarray(this.nextBytes)];
    if (rest.length) this.unsent.unshift(rest);
    this.nextBytes = 0;
    return { data, remainingBytes: rest.length };
  }
}
