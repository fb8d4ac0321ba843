/** The client's transport: failover between nodes, retries, request ids, and read-your-writes consistency. */

import { randomInt, randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import {
  create,
  type DescMessage,
  type DescMethod,
  type DescMethodServerStreaming,
  type DescMethodUnary,
  fromBinary,
  isMessage,
  type Message,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { type Client as Channel, type ChannelCredentials, type ServiceError, status } from "@grpc/grpc-js";
import { type Config, checkedConfig, checkedMs, Dialer } from "./config.js";
import { fromRpc, invalid, isFromNetwork, isRetryable, RaftschedError } from "./errors.js";
import {
  type BulkCreateJobsRequest,
  BulkCreateJobsResponseSchema,
  ReadOptionsSchema,
} from "./gen/raftsched/v1/job_pb.js";
import { checkMessage, checkOptions, type Shape } from "./options.js";
import { addToJson } from "./stringify.js";
import { warnIfFileIsIgnored } from "./token.js";

export interface CallOptions {
  /** Aborts the call, which then rejects with the signal's reason. */
  signal?: AbortSignal;
  /** Overrides the client's timeout. */
  timeoutMs?: number;
}

export const CALL_OPTIONS: Shape<CallOptions> = { signal: "an AbortSignal", timeoutMs: "a number" };

/**
 * The timeout of a call's first attempt. It is short so that a hanging node cannot use up the whole deadline, and it
 * doubles after each attempt that times out.
 */
const FIRST_ATTEMPT_MS = 3_000;
export const FIRST_PAUSE_MS = 50;
export const LONGEST_PAUSE_MS = 2_000;
/** How long the client avoids a node after an error, and after a timeout. */
const AVOID_AFTER_ERROR_MS = 1_000;
const AVOID_AFTER_TIMEOUT_MS = 15_000;
/** Matches the errors of calls that were never sent. grpc-js distinguishes them only by their text. */
const NEVER_SENT =
  /^No connection established|^Name resolution failed|^Channel closed|Waiting for (LB pick|name resolution)/;

interface Node {
  address: string;
  channel: Channel;
  credentials: ChannelCredentials;
  avoidUntilMs: number;
}

export class Channels {
  readonly #dialer: Dialer;
  readonly #nodes: Node[];
  #cursor: number;
  /** The highest Raft index in any response. Reads send it as their minimum index. */
  #index = 0n;
  #closed = false;

  /** Throws a RaftschedError for an invalid option. The client connects at its first call. */
  constructor(config: Config = {}) {
    this.#dialer = new Dialer(checkedConfig(config));
    warnIfFileIsIgnored(config.token, this.#dialer.token());
    const credentials = this.#dialer.credentials();
    this.#nodes = this.#dialer.addresses.map((address) => ({
      address,
      channel: this.#dialer.dial(address, credentials),
      credentials,
      avoidUntilMs: 0,
    }));
    this.#cursor = randomInt(this.#nodes.length);
  }

  /**
   * Makes any unary call of the API, with the same retries as the client's other methods.
   *
   * @example await client.call(JobService.method.pauseJob, { id: job.id })
   */
  async call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    options: CallOptions = {},
  ): Promise<MessageShape<O>> {
    checkOptions(options, CALL_OPTIONS);
    const { signal, timeoutMs = this.#dialer.timeoutMs } = options;
    const deadlineMs = performance.now() + checkedMs("timeoutMs", timeoutMs);
    const { encoded, requestId } = this.#prepare(method.input, request);
    // `bestError` is thrown if the call runs out of time. An error from a node is preferred to a network error, because
    // it is more informative. `inDoubt` means that an earlier attempt of a write may have taken effect.
    let bestError: RaftschedError | undefined;
    let inDoubt = false;
    let attemptTimeoutMs = FIRST_ATTEMPT_MS;
    let pauseMs = FIRST_PAUSE_MS;
    for (let attempt = 1; !bestError || performance.now() < deadlineMs; attempt++) {
      signal?.throwIfAborted();
      const node = this.#pick();
      const { channel } = node;
      const token = this.#dialer.token();
      const response = await this.#attempt(
        node,
        method,
        encoded,
        Math.min(attemptTimeoutMs, deadlineMs - performance.now()),
        signal,
      );
      if (!(response instanceof RaftschedError)) {
        const message = decodeResponse(method.output, response);
        if ("index" in message && typeof message.index === "bigint") this.#observeIndex(message.index);
        if (isMessage(message, BulkCreateJobsResponseSchema)) {
          for (const { outcome } of message.outcomes)
            if (outcome.case === "created") this.#observeIndex(outcome.value.index);
        }
        return message;
      }
      signal?.throwIfAborted();
      response.requestId = requestId;
      this.#observeIndex(BigInt(response.metadata.index ?? 0));
      // This attempt was rejected, but an earlier attempt may still have taken effect.
      if (inDoubt && response.reason === "DISKS_NEARLY_FULL") throw outcomeUnknown(response);
      // The token file may hold a replacement for a refused token.
      const isRefusal = response.reason === "UNAUTHENTICATED" || response.reason === "PERMISSION_DENIED";
      if (isRefusal && this.#dialer.token(true) !== token && performance.now() < deadlineMs) continue;
      if (!isRetryable(response)) throw response;
      const mayHaveArrived = isFromNetwork(response) && !NEVER_SENT.test(response.message);
      const isWrite = requestId !== undefined || method.output.typeName === BulkCreateJobsResponseSchema.typeName;
      inDoubt ||= isWrite && (mayHaveArrived || response.reason === "OUTCOME_UNKNOWN");
      if (!bestError || !isFromNetwork(response) || (isFromNetwork(bestError) && performance.now() < deadlineMs - 5)) {
        bestError = response;
      }
      const timedOut = response.code === status.DEADLINE_EXCEEDED;
      this.#avoid(node, timedOut ? AVOID_AFTER_TIMEOUT_MS : AVOID_AFTER_ERROR_MS, timedOut ? channel : undefined);
      if (timedOut) attemptTimeoutMs *= 2;
      if (attempt % this.#nodes.length === 0) {
        pauseMs = await backOff(Math.min(pauseMs, Math.max(deadlineMs - performance.now(), 0) * 2), signal);
      }
    }
    if (inDoubt) throw outcomeUnknown(bestError);
    if (bestError.reason === "UNAVAILABLE") {
      const advice = "check the addresses, and that both sides use TLS or neither does";
      bestError.message = `no node responds at ${this.#dialer.addresses.join(", ")}: ${advice} (${bestError.message})`;
    }
    throw bestError;
  }

  /**
   * Makes a server-streaming call. It fails over between nodes until the first response, and after that throws if the
   * stream breaks.
   */
  async *stream<I extends DescMessage, O extends DescMessage>(
    method: DescMethodServerStreaming<I, O>,
    request: MessageInitShape<I>,
    options: Pick<CallOptions, "signal"> = {},
  ): AsyncGenerator<MessageShape<O>> {
    checkOptions(options, { signal: CALL_OPTIONS.signal });
    const { signal } = options;
    const { encoded } = this.#prepare(method.input, request);
    for (let nodesLeft = this.#nodes.length - 1; ; nodesLeft--) {
      signal?.throwIfAborted();
      const node = this.#pick();
      const call = node.channel.makeServerStreamRequest(pathOf(method), same, same, encoded, this.#dialer.metadata());
      const cancel = () => call.cancel();
      signal?.addEventListener("abort", cancel);
      try {
        for await (const response of call) {
          nodesLeft = 0;
          yield decodeResponse(method.output, response);
        }
        return;
      } catch (cause) {
        signal?.throwIfAborted();
        const error = cause instanceof Error && "metadata" in cause ? fromRpc(cause as ServiceError) : cause;
        if (!nodesLeft || !(error instanceof RaftschedError && isRetryable(error))) throw error;
        this.#avoid(node, AVOID_AFTER_ERROR_MS);
      } finally {
        signal?.removeEventListener("abort", cancel);
        // If the caller stops iterating, the cancel emits an error event, which must be ignored.
        call.on("error", () => {}).cancel();
      }
    }
  }

  /** Closes the connections. An idle client does not keep the process alive, so scripts need not call this. */
  close(): void {
    this.#closed = true;
    for (const node of this.#nodes) node.channel.close();
  }

  #attempt(node: Node, method: DescMethod, request: Buffer, withinMs: number, signal?: AbortSignal) {
    return new Promise<Buffer | RaftschedError>((resolve) => {
      const cancel = () => call.cancel();
      const options = { deadline: Date.now() + Math.ceil(withinMs) };
      const metadata = this.#dialer.metadata();
      const call = node.channel.makeUnaryRequest(
        pathOf(method),
        same,
        same,
        request,
        metadata,
        options,
        (error, response) => {
          signal?.removeEventListener("abort", cancel);
          resolve(error ? fromRpc(error) : (response as Buffer));
        },
      );
      signal?.addEventListener("abort", cancel);
    });
  }

  /** Encodes the request, and fills in its request id and read options if it has such fields. */
  #prepare<I extends DescMessage>(schema: I, init: MessageInitShape<I>): { encoded: Buffer; requestId?: string } {
    checkMessage(schema, init);
    try {
      const request: Message & { requestId?: string; read?: unknown } = { ...create(schema, init) };
      if (schema.field.requestId) request.requestId ??= randomUUID();
      if (schema.field.read) request.read ??= create(ReadOptionsSchema, { minIndex: this.#index });
      if (request.$typeName === "raftsched.v1.BulkCreateJobsRequest") {
        const bulk = request as BulkCreateJobsRequest;
        bulk.requests = bulk.requests.map((one) => ({ ...one, requestId: one.requestId ?? randomUUID() }));
      }
      return { encoded: Buffer.from(toBinary<DescMessage>(schema, request)), requestId: request.requestId };
    } catch (error) {
      throw invalid("request", String(error));
    }
  }

  #observeIndex(index: bigint): void {
    if (index > this.#index) this.#index = index;
  }

  /**
   * Avoids a node that has failed. It also replaces the node's channel if that is `silent`, because its connection may
   * be dead, or if the TLS files have changed. Calls that are in flight on the old channel continue.
   */
  #avoid(node: Node, forMs: number, silent?: Channel): void {
    node.avoidUntilMs = performance.now() + forMs;
    const credentials = this.#dialer.credentials();
    if ((credentials === node.credentials && node.channel !== silent) || this.#closed) return;
    node.channel.close();
    node.channel = this.#dialer.dial(node.address, credentials);
    node.credentials = credentials;
  }

  /** Returns the next node in round-robin order that is not being avoided. If all nodes are, it rotates through all. */
  #pick(): Node {
    if (this.#closed) throw new RaftschedError(status.CANCELLED, "CLIENT_CLOSED", "the client is closed");
    for (let left = this.#nodes.length; ; left--) {
      const node = this.#nodes[++this.#cursor % this.#nodes.length] as Node;
      if (!left || node.avoidUntilMs <= performance.now()) return node;
    }
  }
}

function decodeResponse<O extends DescMessage>(schema: O, encoded: Uint8Array): MessageShape<O> {
  const message = fromBinary(schema, encoded);
  addToJson(message);
  return message;
}

export function pathOf(method: DescMethod): string {
  return `/${method.parent.typeName}/${method.name}`;
}

/** Sleeps for 50 to 100 % of `pauseMs`, or until the signal aborts. Returns the next, doubled pause. */
export async function backOff(pauseMs: number, signal?: AbortSignal): Promise<number> {
  await pause((pauseMs * (1 + Math.random())) / 2, signal);
  return Math.min(2 * pauseMs, LONGEST_PAUSE_MS);
}

/** Sleeps for `ms`, or until the signal aborts. */
export async function pause(ms: number, signal?: AbortSignal): Promise<void> {
  await sleep(ms, undefined, { signal }).catch((error) => {
    if (!signal?.aborted) throw error;
  });
}

function outcomeUnknown({ code, message, requestId }: RaftschedError): RaftschedError {
  const error = new RaftschedError(code, "OUTCOME_UNKNOWN", `the request may still take effect: ${message}`);
  return Object.assign(error, { requestId });
}

const same = (encoded: Buffer) => encoded;
