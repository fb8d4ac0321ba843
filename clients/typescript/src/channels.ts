/** Calls over all nodes, with retries, request ids and reads of the client's own changes. */

import { randomInt, randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import {
  create,
  type DescMessage,
  type DescMethod,
  type DescMethodServerStreaming,
  type DescMethodUnary,
  fromBinary,
  type Message,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { type Client as Channel, type ChannelCredentials, type ServiceError, status } from "@grpc/grpc-js";
import { type Config, checkedMs, Dialer } from "./config.js";
import { fromRpc, invalid, isFromNetwork, isRetryable, RaftschedError } from "./errors.js";
import { type BulkCreateJobsRequest, ReadOptionsSchema } from "./gen/raftsched/v1/job_pb.js";

export interface CallOptions {
  /** Ends the call, which then rejects with the signal's reason. */
  signal?: AbortSignal;
  /** Replaces the client's timeout. */
  timeoutMs?: number;
}

/** An attempt without an answer doubles the next one's time: a node that hangs must not use up the whole call. */
const FIRST_ATTEMPT_MS = 3_000;
export const FIRST_PAUSE_MS = 50;
export const LONGEST_PAUSE_MS = 2_000;
/** A node that has failed, or was silent, is the last choice for so long. */
const SIT_OUT_AFTER_ERROR_MS = 1_000;
const SIT_OUT_AFTER_SILENCE_MS = 15_000;
/** grpc-js tells only by its text that a call had no connection. */
const NEVER_SENT =
  /^No connection established|^Name resolution failed|^Channel closed|Waiting for (LB pick|name resolution)/;

interface Node {
  address: string;
  channel: Channel;
  credentials: ChannelCredentials;
  sitsOutUntilMs: number;
}

export class Channels {
  readonly #dialer: Dialer;
  readonly #nodes: Node[];
  #turn: number;
  /** The highest Raft index in any answer. */
  #index = 0n;
  #closed = false;

  /** Throws a RaftschedError for a wrong option. The client connects at its first call. */
  constructor(config: Config = {}) {
    this.#dialer = new Dialer(config);
    const credentials = this.#dialer.credentials();
    this.#nodes = this.#dialer.addresses.map((address) => ({
      address,
      channel: this.#dialer.dial(address, credentials),
      credentials,
      sitsOutUntilMs: 0,
    }));
    this.#turn = randomInt(this.#nodes.length);
  }

  /**
   * Makes any unary call of the API, with the same retries as the client's other methods.
   *
   * @example await client.call(JobService.method.pauseJob, { id: job.id })
   */
  async call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    { signal, timeoutMs = this.#dialer.timeoutMs }: CallOptions = {},
  ): Promise<MessageShape<O>> {
    const deadlineMs = performance.now() + checkedMs("timeoutMs", timeoutMs);
    const { encoded, requestId } = this.#prepare(method.input, request);
    // The error of a call that runs out of time: a node's answer tells more than the network's.
    let telling: RaftschedError | undefined;
    let inDoubt = false;
    let patienceMs = FIRST_ATTEMPT_MS;
    let pauseMs = FIRST_PAUSE_MS;
    for (let attempt = 1; !telling || performance.now() < deadlineMs; attempt++) {
      signal?.throwIfAborted();
      const node = this.#pick();
      const answer = await this.#attempt(
        node,
        method,
        encoded,
        Math.min(patienceMs, deadlineMs - performance.now()),
        signal,
      );
      if (!(answer instanceof RaftschedError)) {
        const message = fromBinary(method.output, answer);
        if ("index" in message && typeof message.index === "bigint") this.#saw(message.index);
        return message;
      }
      signal?.throwIfAborted();
      answer.requestId = requestId;
      this.#saw(BigInt(answer.metadata.index ?? 0));
      // Full disks refuse this attempt, but prove nothing about an earlier one.
      if (inDoubt && answer.reason === "DISKS_NEARLY_FULL") throw outcomeUnknown(answer);
      if (!isRetryable(answer)) throw answer;
      const mayHaveArrived = isFromNetwork(answer) && !NEVER_SENT.test(answer.message);
      inDoubt ||= requestId !== undefined && (mayHaveArrived || answer.reason === "OUTCOME_UNKNOWN");
      if (!telling || !isFromNetwork(answer) || (isFromNetwork(telling) && performance.now() < deadlineMs - 5)) {
        telling = answer;
      }
      const silent = answer.code === status.DEADLINE_EXCEEDED;
      this.#sitOut(node, silent ? SIT_OUT_AFTER_SILENCE_MS : SIT_OUT_AFTER_ERROR_MS);
      if (silent) patienceMs *= 2;
      if (attempt % this.#nodes.length === 0) {
        pauseMs = await backOff(Math.min(pauseMs, Math.max(deadlineMs - performance.now(), 0) * 2), signal);
      }
    }
    if (inDoubt) throw outcomeUnknown(telling);
    if (telling.reason === "UNAVAILABLE") {
      const advice = "check the addresses, and that both sides use TLS or neither does";
      telling.message = `no node answers at ${this.#dialer.addresses.join(", ")}: ${advice} (${telling.message})`;
    }
    throw telling;
  }

  /** Makes a call with a stream of answers, at the first node that gives one. A stream that breaks later throws. */
  async *stream<I extends DescMessage, O extends DescMessage>(
    method: DescMethodServerStreaming<I, O>,
    request: MessageInitShape<I>,
    { signal }: Pick<CallOptions, "signal"> = {},
  ): AsyncGenerator<MessageShape<O>> {
    const { encoded } = this.#prepare(method.input, request);
    for (let nodesLeft = this.#nodes.length - 1; ; nodesLeft--) {
      signal?.throwIfAborted();
      const node = this.#pick();
      const call = node.channel.makeServerStreamRequest(pathOf(method), same, same, encoded, this.#dialer.metadata());
      const cancel = () => call.cancel();
      signal?.addEventListener("abort", cancel);
      try {
        for await (const answer of call) {
          nodesLeft = 0;
          yield fromBinary(method.output, answer);
        }
        return;
      } catch (cause) {
        signal?.throwIfAborted();
        const error = cause instanceof Error && "metadata" in cause ? fromRpc(cause as ServiceError) : cause;
        if (!nodesLeft || !(error instanceof RaftschedError && isRetryable(error))) throw error;
        this.#sitOut(node, SIT_OUT_AFTER_ERROR_MS);
      } finally {
        signal?.removeEventListener("abort", cancel);
        // The cancel of a stream that the caller has left arrives as an error.
        call.on("error", () => {}).cancel();
      }
    }
  }

  /** Ends the connections. An idle client does not keep the process alive, so scripts need not call this. */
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
        (error, answer) => {
          signal?.removeEventListener("abort", cancel);
          resolve(error ? fromRpc(error) : (answer as Buffer));
        },
      );
      signal?.addEventListener("abort", cancel);
    });
  }

  /** Encodes the request, with a request id and read options where it has such fields. */
  #prepare<I extends DescMessage>(schema: I, init: MessageInitShape<I>): { encoded: Buffer; requestId?: string } {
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

  #saw(index: bigint): void {
    if (index > this.#index) this.#index = index;
  }

  /** The failure may come from outdated TLS files, and a channel cannot take new ones. Calls under way go on. */
  #sitOut(node: Node, forMs: number): void {
    node.sitsOutUntilMs = performance.now() + forMs;
    const credentials = this.#dialer.credentials();
    if (credentials === node.credentials || this.#closed) return;
    node.channel.close();
    node.channel = this.#dialer.dial(node.address, credentials);
    node.credentials = credentials;
  }

  /** The next node in turn that does not sit out. If all do, each gets its turn. */
  #pick(): Node {
    if (this.#closed) throw new RaftschedError(status.CANCELLED, "CLIENT_CLOSED", "the client is closed");
    for (let left = this.#nodes.length; ; left--) {
      const node = this.#nodes[++this.#turn % this.#nodes.length] as Node;
      if (!left || node.sitsOutUntilMs <= performance.now()) return node;
    }
  }
}

export function pathOf(method: DescMethod): string {
  return `/${method.parent.typeName}/${method.name}`;
}

/** Waits for about this pause, or until the signal comes. Returns the next pause. */
export async function backOff(pauseMs: number, signal?: AbortSignal): Promise<number> {
  await pause((pauseMs * (1 + Math.random())) / 2, signal);
  return Math.min(2 * pauseMs, LONGEST_PAUSE_MS);
}

/** Waits so long, or until the signal comes. */
export async function pause(ms: number, signal?: AbortSignal): Promise<void> {
  await sleep(ms, undefined, { signal }).catch((error) => {
    if (!signal?.aborted) throw error;
  });
}

function outcomeUnknown({ code, message, requestId }: RaftschedError): RaftschedError {
  const error = new RaftschedError(code, "OUTCOME_UNKNOWN", `the request may still be carried out: ${message}`);
  return Object.assign(error, { requestId });
}

const same = (encoded: Buffer) => encoded;
