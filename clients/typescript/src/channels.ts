/** The client's transport: failover between nodes, retries, request ids, and read-your-writes consistency. */

import { randomInt, randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import {
  create,
  type DescMessage,
  type DescMethodServerStreaming,
  type DescMethodUnary,
  fromBinary,
  isMessage,
  type Message,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { type Duration, DurationSchema, durationMs } from "@bufbuild/protobuf/wkt";
import { type ServiceError, status } from "@grpc/grpc-js";
import { type Config, checkedConfig, checkedMs, Dialer } from "./config.js";
import { type Attempt, Connection, FIRST_ATTEMPT_MS, pathOf, same } from "./connection.js";
import {
  cannotServe,
  copyOf,
  fromRpc,
  invalid,
  isFromNetwork,
  isRetryable,
  RaftschedError,
  retryAfterMs,
} from "./errors.js";
import {
  type BulkCreateJobsRequest,
  BulkCreateJobsResponseSchema,
  CreateJobRequestSchema,
  ReadOptionsSchema,
} from "./gen/raftsched/v1/job_pb.js";
import { LARGE_REQUEST_BYTES, LargeCalls, SLOWEST_BYTES_PER_MS } from "./large-calls.js";
import { checkMessage, checkOptions, type Shape } from "./options.js";
import { RequestIds } from "./request-ids.js";
import { Sender } from "./send-streams.js";
import { addToJson } from "./stringify.js";
import { warnIfFileIsIgnored } from "./token.js";
import { currentTrace } from "./trace.js";

export interface CallOptions {
  /** Aborts the call, which then rejects with the signal's reason. */
  signal?: AbortSignal;
  /** Overrides the client's timeout. */
  timeoutMs?: number;
}

export const CALL_OPTIONS: Shape<CallOptions> = { signal: "an AbortSignal", timeoutMs: "a number" };

/** A connection gets this long for its setup, even if the calls that wait for it have less time. */
const CONNECT_MS = 5_000;
export const FIRST_PAUSE_MS = 50;
export const LONGEST_PAUSE_MS = 2_000;
/**
 * A retry needs this much time, or a tenth of a shorter call's. With less, it would probably time out, and so turn a
 * definite failure into an unknown outcome.
 */
const SHORTEST_RETRY_MS = 100;
/** How long the client avoids a node after an error, and after a timeout. */
const AVOID_AFTER_ERROR_MS = 1_000;
const AVOID_AFTER_TIMEOUT_MS = 15_000;
/** Matches the errors of calls that were never sent. grpc-js distinguishes them only by their text. */
const NEVER_SENT =
  /^No connection established|^Name resolution failed|^Channel closed|Waiting for (LB pick|name resolution)/i;

interface Node {
  address: string;
  /** The connection for new calls and streams. The next call opens one if there is none. */
  connection?: Connection;
  sends: Sender;
  avoidUntilMs: number;
  /** Whether a timeout has set `avoidUntilMs`. Any response then ends that, since the node does not hang. */
  timedOut?: boolean;
}

/** For each worker on this thread: the addresses that its streams have found unusable, which all clients avoid. */
export const unusableNodes = new Map<object, readonly string[]>();

function isAvoided({ address, avoidUntilMs }: Node): boolean {
  for (const addresses of unusableNodes.values()) if (addresses.includes(address)) return true;
  return avoidUntilMs > performance.now();
}

export class Channels {
  readonly #dialer: Dialer;
  readonly #largeCalls = new LargeCalls();
  protected readonly requestIds = new RequestIds();
  readonly #nodes: Node[];
  #cursor: number;
  /** The highest Raft index in any response. Reads send it as their minimum index. */
  #index = 0n;
  #closed = false;

  /** Throws a RaftschedError for an invalid option. The client connects at its first call. */
  constructor(config: Config = {}) {
    this.#dialer = new Dialer(checkedConfig(config));
    warnIfFileIsIgnored(config.token, this.#dialer.token());
    this.#nodes = this.#dialer.addresses.map((address) => {
      const sends = new Sender(
        () => this.#connectionOf(node),
        (suspect) => this.#replace(node, suspect),
      );
      const node: Node = { address, sends, avoidUntilMs: 0 };
      return node;
    });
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
    return await this.requestIds.during((nextId) => {
      const prepared = this.#prepare(method.input, request, nextId);
      const { length } = prepared.encoded;
      const attempts = (extraMs: number) => this.#attempts(method, prepared, extraMs, deadlineMs, signal);
      if (length <= LARGE_REQUEST_BYTES) return attempts(timeAtNodeMs(method, request));
      const uploadMs = Math.min(length / SLOWEST_BYTES_PER_MS, timeoutMs / 2);
      return this.#largeCalls.run(() => attempts(uploadMs), timeoutMs, signal);
    });
  }

  /** Tries one node after another. The first attempt gets `extraMs` more than usual. */
  async #attempts<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    { encoded, requestId }: { encoded: Attempt["request"]; requestId?: string },
    extraMs: number,
    deadlineMs: number,
    signal?: AbortSignal,
  ): Promise<MessageShape<O>> {
    const trace = currentTrace();
    const isCreate = method.input.typeName === CreateJobRequestSchema.typeName;
    // `bestError` is thrown if the call runs out of time. An error from a node is preferred to a network error, because
    // it is more informative. `inDoubt` means that an earlier attempt of a write may have taken effect.
    let bestError: RaftschedError | undefined;
    let inDoubt = false;
    let attemptTimeoutMs = FIRST_ATTEMPT_MS + extraMs;
    let pauseMs = FIRST_PAUSE_MS;
    const retryByMs = deadlineMs - Math.min(SHORTEST_RETRY_MS, (deadlineMs - performance.now()) / 10);
    for (let attempts = 1; !bestError || performance.now() < retryByMs; attempts++) {
      signal?.throwIfAborted();
      const node = this.#pick();
      const paused = isCreate && node.sends.pause;
      if (paused) {
        // A create without the time to queue at the node would end in a timeout, with an unknown outcome.
        if (deadlineMs - paused.untilMs < Math.min(retryAfterMs(paused.refusal), 1_000)) {
          bestError = Object.assign(copyOf(paused.refusal), { requestId });
          break;
        }
        await pause(Math.ceil(paused.untilMs - performance.now()), signal);
        continue;
      }
      const connection = this.#connectionOf(node);
      const token = this.#dialer.token();
      const endMs = Math.min(performance.now() + attemptTimeoutMs, deadlineMs);
      const attempt: Attempt = { method, request: encoded, trace, deadlineMs: endMs, signal, connection };
      const isFirstRound = attempts <= Math.max(this.#nodes.length, 2);
      if (method.input.field.read && isFirstRound && this.#hasAlternative(node)) attempt.prefersQuorum = true;
      const response = await (isCreate ? node.sends.create(attempt) : connection.unary(attempt));
      if (!(response instanceof RaftschedError)) {
        if (inDoubt || attempt.lost) this.requestIds.doubts++;
        if (node.timedOut) node.avoidUntilMs = 0;
        const message = decodeResponse(method.output, response);
        if ("index" in message && typeof message.index === "bigint") this.#observeIndex(message.index);
        if (isMessage(message, BulkCreateJobsResponseSchema)) {
          for (const { outcome } of message.outcomes)
            if (outcome.case === "created") this.#observeIndex(outcome.value.index);
        }
        return message;
      }
      // A signal is often a timeout. If all calls have a short one, nothing else would reveal a hung node.
      if (!attempt.streamed && signal?.reason?.name === "TimeoutError") this.#replace(node, attempt.connection);
      signal?.throwIfAborted();
      inDoubt ||= attempt.lost === true;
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
      const timedOut = response.code === status.DEADLINE_EXCEEDED;
      // The timeout of the last attempt says least, because that attempt may have had only a moment.
      const isCutShort = timedOut && endMs === deadlineMs;
      if (!bestError || !isFromNetwork(response) || (isFromNetwork(bestError) && !isCutShort)) bestError = response;
      // Retries with even less time would only lengthen the backlog.
      if (attempt.shed && attempts >= this.#nodes.length && endMs === deadlineMs) break;
      const afterMs = retryAfterMs(response);
      const avoidMs = timedOut ? AVOID_AFTER_TIMEOUT_MS : Math.max(AVOID_AFTER_ERROR_MS, afterMs * 1.5);
      node.avoidUntilMs = performance.now() + avoidMs;
      node.timedOut = timedOut;
      if (cannotServe(response) && !attempt.streamed) {
        this.#replace(node, attempt.connection, timedOut && endMs < deadlineMs);
      }
      if (timedOut) attemptTimeoutMs *= 2;
      const leftMs = Math.max(deadlineMs - performance.now(), 0);
      if (afterMs) {
        if (isCreate) continue;
        const delayMs = afterMs * (1 + Math.random() / 2);
        await pause(Math.min(delayMs, leftMs), signal);
        signal?.throwIfAborted();
        if (delayMs >= leftMs) break;
      } else if (attempts % this.#nodes.length === 0) pauseMs = await backOff(Math.min(pauseMs, leftMs * 2), signal);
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
    const { encoded } = this.#prepare(method.input, request, randomUUID);
    for (let nodesLeft = this.#nodes.length - 1; ; nodesLeft--) {
      signal?.throwIfAborted();
      const node = this.#pick();
      const connection = this.#connectionOf(node);
      const { channel } = connection;
      const call = channel.makeServerStreamRequest(pathOf(method), same, same, encoded, this.#dialer.metadata());
      const cancel = () => call.cancel();
      signal?.addEventListener("abort", cancel);
      const keepProcessAlive = setInterval(() => {}, 3_600_000);
      call.on("status", () => clearInterval(keepProcessAlive));
      try {
        for await (const response of call) {
          nodesLeft = 0;
          yield decodeResponse(method.output, response);
        }
        return;
      } catch (cause) {
        signal?.throwIfAborted();
        const error = cause instanceof Error && "metadata" in cause ? fromRpc(cause as ServiceError) : cause;
        if (!(error instanceof RaftschedError && isRetryable(error))) throw error;
        node.avoidUntilMs = performance.now() + AVOID_AFTER_ERROR_MS;
        if (cannotServe(error)) this.#replace(node, connection);
        if (!nodesLeft) throw error;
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
    for (const { sends, connection } of this.#nodes) {
      sends.close();
      connection?.channel.close();
    }
  }

  /** Encodes the request, and fills in its request id and read options if it has such fields. */
  #prepare<I extends DescMessage>(
    schema: I,
    init: MessageInitShape<I>,
    nextId: () => string,
  ): { encoded: Buffer; requestId?: string } {
    checkMessage(schema, init);
    try {
      const request: Message & { requestId?: string; read?: unknown } = { ...create(schema, init) };
      if (schema.field.requestId) request.requestId ??= nextId();
      if (schema.field.read) request.read ??= create(ReadOptionsSchema, { minIndex: this.#index });
      if (request.$typeName === "raftsched.v1.BulkCreateJobsRequest") {
        const bulk = request as BulkCreateJobsRequest;
        bulk.requests = bulk.requests.map((one) => ({ ...one, requestId: one.requestId ?? nextId() }));
      }
      return { encoded: Buffer.from(toBinary<DescMessage>(schema, request)), requestId: request.requestId };
    } catch (error) {
      throw invalid("request", String(error));
    }
  }

  #observeIndex(index: bigint): void {
    if (index > this.#index) this.#index = index;
  }

  #connectionOf(node: Node): Connection {
    node.connection ??= new Connection(this.#dialer, node.address);
    return node.connection;
  }

  /**
   * Gives later calls another connection after a failed attempt, because a balancer or another IP address may lead to a
   * better node. The calls and streams on the old connection continue. A connection that is still being set up is kept
   * unless it `isSilent` or the TLS files have changed.
   */
  #replace(node: Node, suspect: Connection, isSilent = false): void {
    if (node.connection !== suspect) return;
    const isStarting = !isSilent && !suspect.isReady && performance.now() - suspect.openedMs < CONNECT_MS;
    if (isStarting && suspect.credentials === this.#dialer.credentials()) return;
    suspect.channel.close();
    node.connection = undefined;
  }

  /** Whether a retry may reach another node. A single address may be a load balancer's. */
  #hasAlternative(picked: Node): boolean {
    return this.#nodes.length === 1 || this.#nodes.some((node) => node !== picked && !isAvoided(node));
  }

  /** Returns the next node in round-robin order that is not being avoided. If all nodes are, it rotates through all. */
  #pick(): Node {
    if (this.#closed) throw new RaftschedError(status.CANCELLED, "CLIENT_CLOSED", "the client is closed");
    for (let left = this.#nodes.length; ; left--) {
      const node = this.#nodes[++this.#cursor % this.#nodes.length] as Node;
      if (!left || !isAvoided(node)) return node;
    }
  }
}

function decodeResponse<O extends DescMessage>(schema: O, encoded: Uint8Array): MessageShape<O> {
  const message = fromBinary(schema, encoded);
  addToJson(message);
  return message;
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

/** Returns how long a node may deliberately delay its response to a request. */
function timeAtNodeMs(method: DescMethodUnary, request: object): number {
  if (method.name !== "WaitForResults") return 0;
  return Math.max(durationMs(create(DurationSchema, (request as { timeout?: Duration }).timeout)), 0);
}
