/** A worker's side of docs/worker-protocol.md: its streams, heartbeats, credit and orderly end. */

import { status } from "@grpc/grpc-js";
import { backOff, FIRST_PAUSE_MS, LONGEST_PAUSE_MS, pause } from "../channels.js";
import { Client } from "../client.js";
import { type Config, Dialer } from "../config.js";
import type { RaftschedError } from "../errors.js";
import type { Welcome } from "../gen/raftsched/v1/worker_pb.js";
import { noticeSuspension, nowMs } from "./clock.js";
import { Leases, type Settings } from "./leases.js";
import { Outbox } from "./outbox.js";
import { type Heartbeat, type Incoming, Stream, Turns } from "./stream.js";

/** Timeouts are checked so often. */
const TICK_MS = 50;
/** Outcomes and credit gather for so long, which keeps a stream below the nodes' limit of 4,000 messages a second. */
const FLUSH_MS = 2;
const WELCOME_TIMEOUT_MS = 5_000;
/** Stopped handlers get so long to clean up, and a Goodbye so long to arrive. */
const LAST_MOMENTS_MS = 2_000;
const REFUSALS = [status.INVALID_ARGUMENT, status.UNAUTHENTICATED, status.PERMISSION_DENIED];

/** Outlives the cluster's sessions: the welcome changes with each. */
export class Session {
  readonly #settings: Settings;
  readonly #dialer: Dialer;
  readonly #client: Client;
  readonly #outbox = new Outbox();
  readonly #leases: Leases;
  /** Aborts when no further stream may open. */
  readonly #closed = new AbortController();
  /** The streams that have joined the session, and all that exist. */
  #streams: Stream[] = [];
  readonly #open = new Set<Stream>();
  /** Pending while a stream asks for a new session, so that all streams share one. */
  #opening?: Promise<void>;
  #welcome?: Welcome;
  /** Handlers may run until then. */
  #validUntilMs = 0;
  readonly #heartbeatTurns = new Turns();
  #lastHeartbeat: Heartbeat = { sequence: 0n, sentMs: 0 };
  #renewed = 0n;
  #draining = false;
  #flushTimer?: NodeJS.Timeout;

  constructor(config: Config, settings: Settings) {
    this.#settings = settings;
    this.#dialer = new Dialer(config);
    this.#client = new Client(config);
    this.#leases = new Leases(settings, this.#client, this.#outbox, () => this.#changed());
  }

  async serve(stop: AbortSignal): Promise<void> {
    const ticker = setInterval(() => this.#tick(), TICK_MS);
    const connections = Promise.all(this.#dialer.addresses.map((address) => this.#stayConnected(address)));
    try {
      await Promise.all([connections, this.#drainAfter(stop)]);
    } finally {
      clearInterval(ticker);
      this.#closed.abort();
      this.#leases.drop("LEASE_LOST");
      for (const stream of this.#open) stream.drop();
      this.#client.close();
    }
  }

  /** Ends the session in order: handlers, then their reports, then the streams. */
  async #drainAfter(stop: AbortSignal): Promise<void> {
    const closed = this.#closed.signal;
    const until = async (limitMs: number, done: () => boolean) => {
      for (const endMs = nowMs() + limitMs; !done() && nowMs() < endMs; ) await pause(10);
    };
    while (!stop.aborted && !closed.aborted) await pause(TICK_MS);
    if (closed.aborted) return;
    this.#draining = true;
    this.#flush();
    await until(this.#settings.graceMs, () => !this.#leases.running);
    this.#leases.drop("SHUTDOWN");
    await until(LAST_MOMENTS_MS, () => !this.#leases.running);
    await until(this.#welcome?.sessionTtlMs ?? 0, () => this.#outbox.empty);
    this.#closed.abort();
    this.#streams.find(({ usable }) => usable)?.send({ case: "goodbye", value: {} });
    for (const stream of this.#streams) stream.closeSend();
    await until(LAST_MOMENTS_MS, () => !this.#streams.length);
    for (const stream of this.#open) stream.drop();
  }

  /** Keeps a stream to the node until the end. A refusal throws only before the first session: a new token may come. */
  async #stayConnected(address: string): Promise<void> {
    const closed = this.#closed.signal;
    let pauseMs = FIRST_PAUSE_MS;
    let reported = false;
    while (!closed.aborted) {
      if (this.#opening) {
        await this.#opening;
        continue;
      }
      const beganMs = nowMs();
      const { joined, error } = await this.#connect(address);
      // A node that is going away welcomes and dismisses at once.
      if (joined && nowMs() - beganMs > LONGEST_PAUSE_MS) [pauseMs, reported] = [FIRST_PAUSE_MS, false];
      if (error && !closed.aborted) {
        if (!this.#lastHeartbeat.sequence && REFUSALS.includes(error.code)) throw error;
        if (error.reason === "WRONG_CLUSTER" && !this.#streams.length && !this.#valid) {
          this.#lose("another cluster has taken the place of the session's");
        }
        if (!reported) this.#settings.logger.warn(`raftsched: no stream to ${address}; trying again: ${error.message}`);
        reported = true;
      }
      pauseMs = await backOff(pauseMs, closed);
    }
  }

  /** Serves one stream to its end. */
  async #connect(address: string): Promise<{ joined: boolean; error?: RaftschedError }> {
    const { session = 0n, clusterId = "" } = this.#welcome ?? {};
    let joined = false;
    let answered = () => {};
    const stream: Stream = new Stream(this.#dialer, address, (message) => {
      if (joined) return this.#receive(stream, message);
      answered();
      joined = this.#join(stream, session, message);
      if (!joined) stream.drop();
    });
    this.#open.add(stream);
    const timeout = setTimeout(() => stream.drop(), WELCOME_TIMEOUT_MS);
    const answer = new Promise<void>((resolve) => {
      answered = resolve;
    }).then(() => {
      clearTimeout(timeout);
      if (!session) this.#opening = undefined;
    });
    if (!session) this.#opening = answer;
    const { name: worker, queues, handlers } = this.#settings;
    const hello = { worker, queues, session, clusterId, handlers: [...handlers.keys()], sendsReceipts: true };
    stream.send({ case: "hello", value: hello });
    const error = await stream.ended;
    answered();
    this.#open.delete(stream);
    this.#streams = this.#streams.filter((other) => other !== stream);
    this.#changed();
    return { joined, error };
  }

  /** Takes the answer to a Hello for that session. Returns whether the stream has joined. */
  #join(stream: Stream, session: bigint, answer: Incoming): boolean {
    if (session !== (this.#welcome?.session ?? 0n) || this.#closed.signal.aborted) return false;
    if (answer.case === "sessionLost") this.#lose(answer.value.reason);
    if (answer.case !== "welcome") return false;
    const { name, queues, logger } = this.#settings;
    if (!session) logger.info(`raftsched: the worker ${name} serves the queues: ${queues.join(", ")}`);
    this.#welcome = answer.value;
    this.#streams.push(stream);
    this.#sendHeartbeat(stream);
    return true;
  }

  #receive(stream: Stream, { case: kind, value }: Incoming): void {
    // A stream of a lost session has nothing more to say.
    if (!this.#streams.includes(stream)) return;
    if (kind === "leaseBatch") {
      if (value.wantsReceipt) stream.send({ case: "receipt", value: { token: value.token } });
      stream.received += value.executionIds.length;
      stream.granted = Math.max(stream.granted, stream.received);
      stream.announced = Math.max(stream.announced, stream.received);
      this.#leases.onBatch(value);
    } else if (kind === "cancelExecution") {
      const begun = this.#leases.onCancel(value);
      if (value.question) stream.send({ case: "cancelAnswer", value: { question: value.question, begun } });
    } else if (kind === "confirm") this.#outbox.onConfirm(value);
    else if (kind === "renewed") this.#onRenewed(stream, value.sequence);
    else if (kind === "drain") stream.closeSend();
    else if (kind === "sessionLost") this.#lose(value.reason);
    this.#changed();
  }

  /** The margin of two ticks lets handlers stop before the cluster gives their work to others. */
  get #valid(): boolean {
    return nowMs() + 2 * TICK_MS < this.#validUntilMs;
  }

  #changed(): void {
    if (this.#valid && !this.#draining) this.#leases.startWaiting();
    this.#flushTimer ??= setTimeout(() => this.#flush(), FLUSH_MS);
  }

  #flush(): void {
    this.#flushTimer = undefined;
    if (this.#draining) this.#leases.releaseWaiting();
    this.#leases.sendReleases(this.#streams);
    this.#outbox.flush(this.#streams);
    this.#sendCredit();
  }

  #tick(): void {
    noticeSuspension();
    if (!this.#welcome) return;
    const { sessionTtlMs, heartbeatIntervalMs, startedAfterMs } = this.#welcome;
    const now = nowMs();
    if (!this.#valid && this.#leases.drop("LEASE_LOST")) {
      const causes = "no node has answered, or a handler has blocked the event loop";
      this.#settings.logger.warn(
        `raftsched: the session was not renewed in time, so the handlers were stopped: ${causes}`,
      );
    }
    for (const stream of this.#streams) {
      const [oldest] = stream.heartbeats;
      const patienceMs = oldest && oldest.sequence < this.#renewed ? heartbeatIntervalMs : sessionTtlMs * 0.6;
      if (oldest && now - oldest.sentMs > patienceMs) stream.drop();
    }
    const unanswered = this.#renewed < this.#lastHeartbeat.sequence;
    if (now - this.#lastHeartbeat.sentMs >= heartbeatIntervalMs / (unanswered ? 2 : 1)) {
      const stream = this.#heartbeatTurns.next(this.#streams);
      if (stream) this.#sendHeartbeat(stream);
    }
    this.#leases.check(this.#streams, startedAfterMs);
    this.#changed();
  }

  #sendHeartbeat(stream: Stream): void {
    const sequence = this.#lastHeartbeat.sequence + 1n;
    this.#lastHeartbeat = { sequence, sentMs: nowMs() };
    stream.heartbeats.push(this.#lastHeartbeat);
    stream.send({
      case: "heartbeat",
      value: { sequence, heldTokens: this.#leases.heldTokens, draining: this.#draining },
    });
  }

  #onRenewed(stream: Stream, sequence: bigint): void {
    const heartbeat = stream.heartbeats.find((sent) => sent.sequence === sequence);
    if (!heartbeat || !this.#welcome) return;
    this.#validUntilMs = Math.max(this.#validUntilMs, heartbeat.sentMs + this.#welcome.sessionTtlMs);
    if (sequence > this.#renewed) this.#renewed = sequence;
    stream.heartbeats = stream.heartbeats.filter((sent) => sent.sequence > sequence);
    stream.proven = true;
  }

  /** Asks for one execution for each free slot, so that none waits here while another worker is idle. */
  #sendCredit(): void {
    const usable = this.#streams.filter((stream) => stream.usable);
    let free = usable.reduce((left, stream) => left - stream.credit, this.#leases.freeSlots);
    for (; free > 0 && usable.length && this.#valid; free--) {
      usable.reduce((least, stream) => (stream.credit < least.credit ? stream : least)).granted++;
    }
    for (const stream of usable) {
      if (this.#draining) stream.granted = stream.received;
      if (stream.granted === stream.announced) continue;
      stream.send({
        case: "credit",
        value: { total: BigInt(stream.granted), withdraw: stream.granted < stream.announced },
      });
      stream.announced = stream.granted;
    }
  }

  /** Forgets a session that the cluster has ended. The next stream opens a new one. */
  #lose(reason: string): void {
    if (!this.#closed.signal.aborted) this.#settings.logger.warn(`raftsched: the session is lost: ${reason}`);
    for (const stream of this.#streams.splice(0)) stream.drop();
    this.#welcome = undefined;
    this.#validUntilMs = 0;
    this.#leases.clear();
    this.#outbox.clear();
  }
}
