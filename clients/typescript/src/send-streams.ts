/** Sends single creates over SendJobs streams that stay open, or with CreateJob where that is not possible. */

import { setTimeout as sleep } from "node:timers/promises";
import { fromBinary } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import { type ClientDuplexStream, type StatusObject, status } from "@grpc/grpc-js";
import { type Attempt, type Connection, FIRST_ATTEMPT_MS, pathOf, same, within } from "./connection.js";
import {
  cannotServe,
  copyOf,
  fieldsOf,
  fromRpc,
  fromStatus,
  isFromNetwork,
  networkError,
  RaftschedError,
  retryAfterMs,
} from "./errors.js";
import {
  CreateErrorSchema,
  CreateOutcomeSchema,
  JobService,
  SendJobsRequestSchema,
  SendJobsResponseSchema,
  SendSchema,
} from "./gen/raftsched/v1/job_pb.js";

/** The limits of a message. A larger request uses CreateJob. A node's admission control counts at most 250 sends. */
const MAX_SENDS = 250;
const MAX_SEND_BYTES = 512 << 10;
/** A node ends an idle stream after 45 s. */
const IDLE_MS = 30_000;
/** A node sends a stream's headers at once. Without them, a balancer may have led the stream to a hung node. */
const HEADERS_MS = 1_000;
/** A connection whose setup was slow leads to a busy node, so its first response may take a multiple of the excess. */
const USUAL_SETUP_MS = 150;
const SLACK_PER_SETUP = 20;
const MAX_SLACK_MS = 10_000;
/** The least time between two new streams, and thus between two connections that creates ask for. */
const REOPEN_MS = 100;
/**
 * How long creates use CreateJob after a new stream has failed. The first period is short, because a slow node looks
 * the same as a proxy that cannot stream.
 */
const FIRST_FALLBACK_MS = 5_000;
const FALLBACK_MS = 60_000;

/** An encoded CreateJobResponse, or the error of the create. */
type Outcome = Uint8Array | RaftschedError;
/** What became of a message. `end` is the status of a stream that ended without a response, which may be OK. */
type Reply = { outcomes: Outcome[] } | { end: RaftschedError } | "no headers" | "overdue";

interface Pending {
  readonly attempt: Attempt;
  readonly resolve: (outcome: Outcome | "again") => void;
  isSent?: boolean;
}

/** What has gone wrong since a message was last served. */
interface Trouble {
  readonly sinceMs: number;
  timeouts: number;
  missedHeaders?: boolean;
  fellBack?: boolean;
}

/**
 * Carries the creates to one address, on one stream with one message in flight. Creates that arrive meanwhile share the
 * next message, so a slow node gets fewer messages, not more (rule C24).
 */
export class Sender {
  readonly #waiting = new Set<Pending>();
  #isRunning = false;
  #closed = false;
  #stream?: SendStream;
  /** When a message was last served, and how long it took. */
  #servedMs = -Infinity;
  #roundTripMs = 0;
  #trouble?: Trouble;
  /** The extra time for the response of a node that is known to be busy. */
  #slackMs = 0;
  #unaryUntilMs = 0;
  #pause?: { refusal: RaftschedError; untilMs: number };

  constructor(
    /** Returns the address's current connection. */
    private readonly connect: () => Connection,
    private readonly replace: (suspect: Connection) => void,
  ) {}

  /** The pause for which the node has asked, while it lasts. */
  get pause(): { refusal: RaftschedError; untilMs: number } | undefined {
    return this.#pause && performance.now() < this.#pause.untilMs ? this.#pause : undefined;
  }

  async create(attempt: Attempt): Promise<Outcome> {
    const unsent = () => networkError(status.DEADLINE_EXCEEDED, "No connection established or free in time");
    while (!this.#closed) {
      const { pause } = this;
      if (pause) return copyOf(pause.refusal);
      attempt.connection = this.connect();
      if (attempt.request.length > MAX_SEND_BYTES || performance.now() < this.#unaryUntilMs) break;
      if (!this.#stream?.isUsable) {
        const beganMs = performance.now();
        if (!(await attempt.connection.waitForSetup(attempt))) return unsent();
        if (!attempt.connection.isReady) break;
        const slackMs = Math.min(SLACK_PER_SETUP * (performance.now() - beganMs - USUAL_SETUP_MS), MAX_SLACK_MS);
        this.#slackMs = Math.max(this.#slackMs, slackMs);
      }
      let pending!: Pending;
      const resolved = new Promise<Outcome | "again">((resolve) => {
        pending = { attempt, resolve };
      });
      this.#waiting.add(pending);
      if (!this.#isRunning) void this.#run();
      const outcome = await within(resolved, attempt.deadlineMs, attempt.signal);
      this.#waiting.delete(pending);
      if (outcome === "again") continue;
      attempt.streamed = true;
      return outcome ?? (pending.isSent ? overdue() : unsent());
    }
    const outcome = await attempt.connection.unary(attempt);
    // If CreateJob fails too, streaming was not the problem.
    if (isUnserved(outcome)) this.#unaryUntilMs = 0;
    this.#pauseFor(outcome);
    return outcome;
  }

  /** Closes the stream as soon as it is idle. */
  close(): void {
    this.#closed = true;
    if (!this.#isRunning) this.#stream?.close();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    // The creates that a caller starts together share the first message.
    await undefined;
    while (this.#waiting.size) {
      const stream = this.pause || performance.now() < this.#unaryUntilMs ? undefined : await this.#open();
      const batch = this.#take();
      const outcomes = stream && batch.length ? await this.#carry(stream, batch) : [];
      if (outcomes.some((outcome) => this.#pauseFor(outcome))) this.#slackMs = FIRST_ATTEMPT_MS;
      for (const [at, { resolve }] of batch.entries()) resolve(outcomes[at] ?? "again");
    }
    this.#isRunning = false;
    if (this.#closed) this.close();
  }

  /** Returns the stream, or a new one in its place. Returns undefined if that has to wait for a connection. */
  async #open(): Promise<SendStream | undefined> {
    if (this.#stream?.isUsable) return this.#stream;
    this.#stream?.close();
    const waitMs = (this.#stream?.openedMs ?? -Infinity) + REOPEN_MS - performance.now();
    if (waitMs > 0) await sleep(waitMs);
    // The connection of a waiting create is not ready if it has been replaced or closed.
    const [first] = this.#waiting;
    if (!first?.attempt.connection.isReady) return undefined;
    this.#stream = new SendStream(first.attempt.connection);
    return this.#stream;
  }

  /** Returns the creates of the next message. */
  #take(): Pending[] {
    const batch = [];
    let bytes = 0;
    let waitingBytes = 0;
    for (const pending of this.#waiting) waitingBytes += sizeOf(pending);
    for (const pending of this.#waiting) {
      if (!fits(batch.length + 1, bytes + sizeOf(pending))) break;
      const hasBacklog = !fits(this.#waiting.size, waitingBytes);
      this.#waiting.delete(pending);
      waitingBytes -= sizeOf(pending);
      const leftMs = pending.attempt.deadlineMs - performance.now();
      if (pending.attempt.signal?.aborted || leftMs <= 0) continue;
      // Under a backlog, the oldest creates would fill every message and then expire in flight.
      if (hasBacklog && leftMs < 2 * this.#roundTripMs) {
        pending.attempt.shed = true;
        pending.resolve(backlogged());
      } else {
        batch.push(pending);
        bytes += sizeOf(pending);
      }
    }
    return batch;
  }

  /** Sends one message, and decides whether to keep the stream and the connection. No outcomes mean another try. */
  async #carry(stream: SendStream, batch: Pending[]): Promise<Outcome[]> {
    const [beganMs, isNew] = [performance.now(), !stream.isUsed];
    this.#trouble ??= { sinceMs: beganMs, timeouts: 0 };
    const trouble = this.#trouble;
    const timeoutMs = Math.max(...batch.map(({ attempt }) => Math.ceil(attempt.deadlineMs - beganMs)), 1);
    // The wait may outlast the callers, because a short deadline says nothing about the node.
    const waitMs = Math.max(timeoutMs, FIRST_ATTEMPT_MS << Math.min(trouble.timeouts, 2));
    for (const pending of batch) pending.isSent = true;
    const headersMs = isNew && !trouble.missedHeaders ? HEADERS_MS + this.#slackMs : undefined;
    const reply = await stream.exchange(messageOf(batch, timeoutMs), waitMs + this.#slackMs, headersMs);
    const nowMs = performance.now();
    if (reply === "overdue") {
      trouble.timeouts++;
      this.#slackMs = 0;
      this.#leave(stream);
      if (isNew && nowMs - this.#servedMs > IDLE_MS) this.#fallBack(trouble);
      return batch.map(overdue);
    }
    let isLost = true;
    if (reply === "no headers") trouble.missedHeaders = true;
    else if ("end" in reply && reply.end.code === status.UNIMPLEMENTED) {
      isLost = false;
      this.#unaryUntilMs = nowMs + FALLBACK_MS;
    } else if ("end" in reply ? isFromNetwork(reply.end) : reply.outcomes.length !== batch.length) {
      // With the status OK, a node promises that the message had no effect.
      isLost = !("end" in reply && reply.end.code === status.OK);
      if (isNew) this.#fallBack(trouble);
    } else {
      const outcomes = "end" in reply ? batch.map(() => copyOf(reply.end)) : reply.outcomes;
      if (!outcomes.some(isUnserved))
        [this.#servedMs, this.#roundTripMs, this.#trouble, this.#slackMs] = [nowMs, nowMs - beganMs, undefined, 0];
      // A node that has merely run out of a short timeout is kept.
      else if (nowMs - beganMs < timeoutMs / 2 || nowMs - trouble.sinceMs > FIRST_ATTEMPT_MS * 0.75)
        this.#leave(stream);
      return outcomes;
    }
    stream.close();
    for (const { attempt } of batch) attempt.lost ||= isLost;
    return [];
  }

  #leave(stream: SendStream): void {
    stream.close();
    this.replace(stream.connection);
  }

  #fallBack(trouble: Trouble): void {
    this.#unaryUntilMs = performance.now() + (trouble.fellBack ? FALLBACK_MS : FIRST_FALLBACK_MS);
    trouble.fellBack = true;
  }

  /** Pauses all creates if the outcome asks for that, and returns whether it does. */
  #pauseFor(refusal: Outcome): boolean {
    if (!(refusal instanceof RaftschedError && retryAfterMs(refusal))) return false;
    this.#pause = { refusal, untilMs: performance.now() + retryAfterMs(refusal) * (1 + Math.random() / 2) };
    return true;
  }
}

const sizeOf = ({ attempt }: Pending) => attempt.request.length + (attempt.trace.tracestate?.length ?? 0);
const fits = (sends: number, bytes: number) => sends === 1 || (sends <= MAX_SENDS && bytes <= MAX_SEND_BYTES);
const backlogged = () =>
  new RaftschedError(
    status.RESOURCE_EXHAUSTED,
    "OVERLOADED",
    "this client creates jobs faster than the node accepts them",
  );
const overdue = () => networkError(status.DEADLINE_EXCEEDED, "no response in time");
const isUnserved = (outcome: Outcome) => outcome instanceof RaftschedError && cannotServe(outcome);

class SendStream {
  /** The access token in the stream's headers. */
  readonly token: string;
  isOpen = true;
  hasHeaders = false;
  isUsed = false;
  readonly openedMs = performance.now();
  readonly #call: ClientDuplexStream<Buffer, Outcome[]>;
  /** Set while a message waits for its reply. */
  #resolve?: (reply: Reply) => void;
  readonly #expiry = setTimeout(() => this.#resolve || this.close(), IDLE_MS).unref();

  constructor(readonly connection: Connection) {
    const { channel, dialer } = connection;
    this.token = dialer.token();
    this.#call = channel.makeBidiStreamRequest(pathOf(JobService.method.sendJobs), same, outcomesOf, dialer.metadata());
    // Error events are ignored, because the status event reports the same errors.
    this.#call.on("error", () => {});
    this.#call.on("metadata", () => {
      this.hasHeaders = true;
    });
    this.#call.on("data", (outcomes: Outcome[]) => {
      this.#expiry.refresh();
      this.#resolve?.({ outcomes });
    });
    this.#call.on("status", (end: StatusObject) => {
      this.isOpen = false;
      clearTimeout(this.#expiry);
      // A response that arrived with the status is still in the call's buffer.
      setImmediate(() => this.#resolve?.({ end: fromRpc(end) }));
    });
  }

  get isUsable(): boolean {
    return this.isOpen && this.token === this.connection.dialer.token();
  }

  /** Only the callers keep the process alive while this waits. */
  async exchange(message: Buffer, waitMs: number, headersMs?: number): Promise<Reply> {
    const timers: NodeJS.Timeout[] = [];
    const reply = await new Promise<Reply>((resolve) => {
      // If the event loop was blocked, it first gets to read what has arrived meanwhile.
      const after = (ms: number, act: () => void) => timers.push(setTimeout(() => setImmediate(act), ms).unref());
      after(waitMs, () => resolve("overdue"));
      if (headersMs) after(headersMs, () => this.hasHeaders || resolve("no headers"));
      this.#resolve = resolve;
      this.isUsed = true;
      this.#call.write(message);
    });
    timers.forEach(clearTimeout);
    this.#resolve = undefined;
    return reply;
  }

  close(): void {
    this.isOpen = false;
    this.#call.cancel();
  }
}

/** Wraps the requests, which are encoded already, in a SendJobsRequest. */
function messageOf(batch: Pending[], leftMs: number): Buffer {
  const { sends, timeoutMs } = SendJobsRequestSchema.field;
  const writer = new BinaryWriter();
  for (const { attempt } of batch) {
    const { request, trace } = attempt;
    writer.tag(sends.number, WireType.LengthDelimited).fork();
    writer.tag(SendSchema.field.request.number, WireType.LengthDelimited).bytes(request);
    for (const name of ["traceparent", "tracestate"] as const) {
      if (trace[name]) writer.tag(SendSchema.field[name].number, WireType.LengthDelimited).string(trace[name]);
    }
    writer.join();
  }
  return Buffer.from(writer.tag(timeoutMs.number, WireType.Varint).uint32(leftMs).finish());
}

/** If this throws, grpc-js ends the stream with INTERNAL. */
function outcomesOf(response: Buffer): Outcome[] {
  return fieldsOf(response, SendJobsResponseSchema.field.outcomes.number).map(outcomeOf);
}

function outcomeOf(outcome: Uint8Array): Outcome {
  const [created] = fieldsOf(outcome, CreateOutcomeSchema.field.created.number);
  if (created) return created;
  const [error] = fieldsOf(outcome, CreateOutcomeSchema.field.error.number);
  if (!error) throw new Error("the response has no outcome");
  return fromStatus(fromBinary(CreateErrorSchema, error));
}
