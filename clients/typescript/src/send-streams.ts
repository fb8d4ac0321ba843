/** Sends single creates over SendJobs streams that stay open, or with CreateJob where that is not possible. */

import { fromBinary } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { type ClientDuplexStream, type StatusObject, status } from "@grpc/grpc-js";
import { type Attempt, type Connection, pathOf, same, within } from "./connection.js";
import { cannotServe, fieldsOf, fromRpc, fromStatus, isFromNetwork, networkError, RaftschedError } from "./errors.js";
import {
  CreateErrorSchema,
  CreateOutcomeSchema,
  JobService,
  SendJobsRequestSchema,
  SendJobsResponseSchema,
  SendSchema,
} from "./gen/raftsched/v1/job_pb.js";

/** Proxies allow about 100 streams on a connection, and other calls need some of them. */
const MAX_STREAMS = 32;
/** A larger request uses CreateJob, so that it never meets the size limit of a stream's message. */
const MAX_SEND_BYTES = 512 << 10;
/** A node ends an idle stream after 45 s. */
const IDLE_MS = 30_000;
/** A node sends a stream's headers at once. Without them, a balancer may have led the stream to a hung node. */
const HEADERS_MS = 1_000;
/** How long no stream is opened after a new one has failed. */
const FALLBACK_MS = 60_000;

/** An encoded CreateJobResponse, or the error of the create. */
type Outcome = Uint8Array | RaftschedError;
/** What became of a message. `end` is the status of a stream that ended without a response, which may be OK. */
type Reply = { outcome: Outcome } | { end: RaftschedError };

/**
 * The streams to one address. Each carries one create at a time. Behind an HTTP/2 balancer, each may lead to another
 * node, so a stream that works stays in use when its connection is replaced.
 */
export class SendPool {
  /** The most recently used stream is last. */
  #idle: SendStream[] = [];
  #busy = 0;
  #unaryUntilMs = 0;
  #closed = false;

  async create(attempt: Attempt): Promise<Outcome> {
    const { connection, request } = attempt;
    const streamed = request.length <= MAX_SEND_BYTES && (await this.#stream(attempt));
    if (streamed) return streamed;
    attempt.connection = connection;
    const outcome = await connection.unary(attempt);
    // If CreateJob fails too, streaming was not the problem.
    if (outcome instanceof RaftschedError && cannotServe(outcome)) this.#unaryUntilMs = 0;
    return outcome;
  }

  /** Closes the idle streams that have not responded since that time. */
  closeIdle(sinceMs = Infinity): void {
    for (const stream of this.#idle) if (stream.respondedMs < sinceMs) stream.close();
    this.#idle = this.#idle.filter(({ isOpen }) => isOpen);
  }

  /** Closes each stream as soon as it is idle. */
  close(): void {
    this.#closed = true;
    this.closeIdle();
  }

  /** Returns undefined if the create must use CreateJob. */
  async #stream(attempt: Attempt): Promise<Outcome | undefined> {
    const { connection, deadlineMs, signal } = attempt;
    for (;;) {
      attempt.connection = connection;
      let stream = this.#takeIdle(connection.dialer.token());
      const isNew = !stream;
      if (!stream) {
        if (!(await connection.waitForSetup(attempt))) {
          return networkError(status.DEADLINE_EXCEEDED, "No connection established in time");
        }
        const isFull = this.#busy + this.#idle.length >= MAX_STREAMS;
        if (isFull || !connection.isReady || performance.now() < this.#unaryUntilMs) return undefined;
        stream = new SendStream(connection);
      }
      const reply = await this.#exchange(stream, attempt);
      if (!reply) {
        attempt.lost = true;
        // A timer may fire a little early.
        if (!stream.hasHeaders && !signal?.aborted && performance.now() < deadlineMs - 5) continue;
        if (isNew && (!signal?.aborted || signal.reason?.name === "TimeoutError")) this.#fallBack();
        return networkError(status.DEADLINE_EXCEEDED, "no response in time");
      }
      if ("outcome" in reply) return reply.outcome;
      const isUnsupported = reply.end.code === status.UNIMPLEMENTED;
      if (!isUnsupported && !isFromNetwork(reply.end)) return reply.end;
      // With the status OK, a node promises that the message had no effect.
      attempt.lost ||= !isUnsupported && reply.end.code !== status.OK;
      if (isNew) {
        this.#fallBack();
        return undefined;
      }
      this.closeIdle();
    }
  }

  #takeIdle(token: string): SendStream | undefined {
    for (;;) {
      const stream = this.#idle.pop();
      if (!stream || (stream.isOpen && stream.token === token)) return stream;
      stream.close();
    }
  }

  /** Sends the create, and then keeps the stream if its node can serve. */
  async #exchange(stream: SendStream, attempt: Attempt): Promise<Reply | undefined> {
    attempt.connection = stream.connection;
    this.#busy++;
    const reply = await stream.exchange(attempt);
    this.#busy--;
    const outcome = reply && "outcome" in reply && reply.outcome;
    if (!outcome || this.#closed || (outcome instanceof RaftschedError && cannotServe(outcome))) stream.close();
    else {
      this.#idle.push(stream);
      this.#unaryUntilMs = 0;
    }
    return reply;
  }

  #fallBack(): void {
    this.#unaryUntilMs = performance.now() + FALLBACK_MS;
  }
}

class SendStream {
  /** The access token in the stream's headers. */
  readonly token: string;
  isOpen = true;
  hasHeaders = false;
  respondedMs = 0;
  readonly #call: ClientDuplexStream<Buffer, Outcome>;
  /** Set while a message waits for its reply. */
  #resolve?: (reply: Reply) => void;
  readonly #expiry = setTimeout(() => this.#resolve || this.close(), IDLE_MS).unref();

  constructor(readonly connection: Connection) {
    const { channel, dialer } = connection;
    this.token = dialer.token();
    this.#call = channel.makeBidiStreamRequest(pathOf(JobService.method.sendJobs), same, outcomeOf, dialer.metadata());
    // Error events are ignored, because the status event reports the same errors.
    this.#call.on("error", () => {});
    this.#call.on("metadata", () => {
      this.hasHeaders = true;
    });
    this.#call.on("data", (outcome: Outcome) => {
      this.respondedMs = performance.now();
      this.#expiry.refresh();
      this.#resolve?.({ outcome });
    });
    this.#call.on("status", (end: StatusObject) => {
      this.isOpen = false;
      clearTimeout(this.#expiry);
      // A response that arrived with the status is still in the call's buffer.
      setImmediate(() => this.#resolve?.({ end: fromRpc(end) }));
    });
  }

  /** Returns undefined if the attempt ends first, or if the stream's headers are overdue. */
  async exchange(attempt: Attempt): Promise<Reply | undefined> {
    const { deadlineMs, signal } = attempt;
    const replied = new Promise<Reply>((resolve) => {
      this.#resolve = resolve;
    });
    this.#call.write(messageOf(attempt));
    let reply: Reply | undefined;
    if (!this.hasHeaders) reply = await within(replied, Math.min(deadlineMs, performance.now() + HEADERS_MS), signal);
    if (this.hasHeaders) reply ??= await within(replied, deadlineMs, signal);
    this.#resolve = undefined;
    return reply;
  }

  close(): void {
    this.isOpen = false;
    this.#call.cancel();
  }
}

/** Wraps the request, which is encoded already, in a SendJobsRequest. */
function messageOf({ request, trace, deadlineMs }: Attempt): Buffer {
  const { sends, timeoutMs } = SendJobsRequestSchema.field;
  const writer = new BinaryWriter().tag(sends.number, WireType.LengthDelimited).fork();
  writer.tag(SendSchema.field.request.number, WireType.LengthDelimited).bytes(request);
  for (const name of ["traceparent", "tracestate"] as const) {
    if (trace[name]) writer.tag(SendSchema.field[name].number, WireType.LengthDelimited).string(trace[name]);
  }
  const leftMs = Math.max(Math.ceil(deadlineMs - performance.now()), 1);
  return Buffer.from(writer.join().tag(timeoutMs.number, WireType.Varint).uint32(leftMs).finish());
}

/** If this throws, grpc-js ends the stream with INTERNAL. */
function outcomeOf(response: Buffer): Outcome {
  const [outcome] = fieldsOf(response, SendJobsResponseSchema.field.outcomes.number);
  const [created] = fieldsOf(outcome, CreateOutcomeSchema.field.created.number);
  if (created) return created;
  const [error] = fieldsOf(outcome, CreateOutcomeSchema.field.error.number);
  if (!error) throw new Error("the response has no outcome");
  return fromStatus(fromBinary(CreateErrorSchema, error));
}
