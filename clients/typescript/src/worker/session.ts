/** Implements the worker's side of docs/worker-protocol.md: streams, heartbeats, credit and graceful shutdown. */

import { status } from "@grpc/grpc-js";
import { backOff, FIRST_PAUSE_MS, LONGEST_PAUSE_MS, pause } from "../channels.js";
import { Client } from "../client.js";
import { type Config, Dialer } from "../config.js";
import type { RaftschedError } from "../errors.js";
import type { Welcome } from "../gen/raftsched/v1/worker_pb.js";
import { AckBuffer } from "./ack-buffer.js";
import { noticeSuspension, nowMs } from "./clock.js";
import { Leases, type Settings } from "./leases.js";
import { type Heartbeat, type Incoming, RoundRobin, Stream } from "./stream.js";

/** The interval at which timeouts are checked. */
const TICK_MS = 50;
/**
 * Outcomes and credit are batched for this long, which keeps a stream below the nodes' limit of 4,000 messages per
 * second.
 */
const FLUSH_MS = 2;
const WELCOME_TIMEOUT_MS = 5_000;
/** During shutdown, stopped handlers have this long to clean up, and the Goodbye message has this long to arrive. */
const SHUTDOWN_STEP_TIMEOUT_MS = 2_000;
const REFUSALS = [status.INVALID_ARGUMENT, status.UNAUTHENTICATED, status.PERMISSION_DENIED];

/**
 * A worker's connection to the cluster. One instance lasts for the whole of `Worker.run`: if the cluster ends the
 * session, the worker opens a new one and `#welcome` changes.
 */
export class Session {
  readonly #settings: Settings;
  readonly #dialer: Dialer;
  readonly #client: Client;
  readonly #ackBuffer = new AckBuffer();
  readonly #leases: Leases;
  /** Aborts when no further stream may open. */
  readonly #closed = new AbortController();
  /** The streams that have joined the session. `#open` also has those that are still waiting for their Welcome. */
  #streams: Stream[] = [];
  readonly #open = new Set<Stream>();
  /** Pending while a stream requests a new session, so that all streams join the same session. */
  #opening?: Promise<void>;
  #welcome?: Welcome;
  /** When the session expires unless it is renewed, by `nowMs`. Handlers must stop before then. */
  #validUntilMs = 0;
  readonly #heartbeatStreams = new RoundRobin();
  #lastHeartbeat: Heartbeat = { sequence: 0n, sentMs: 0 };
  #renewed = 0n;
  #draining = false;
  #flushTimer?: NodeJS.Timeout;

  constructor(config: Config, settings: Settings) {
    this.#settings = settings;
    this.#dialer = new Dialer(config);
    this.#client = new Client(config);
    this.#leases = new Leases(settings, this.#client, this.#ackBuffer, () => this.#changed());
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

  /**
   * Waits for the stop signal, and then shuts down gracefully: it waits for the handlers, then for their reports, and
   * then closes the streams.
   */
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
    await until(SHUTDOWN_STEP_TIMEOUT_MS, () => !this.#leases.running);
    await until(this.#welcome?.sessionTtlMs ?? 0, () => this.#ackBuffer.empty);
    this.#closed.abort();
    this.#streams.find(({ usable }) => usable)?.send({ case: "goodbye", value: {} });
    for (const stream of this.#streams) stream.closeSend();
    await until(SHUTDOWN_STEP_TIMEOUT_MS, () => !this.#streams.length);
    for (const stream of this.#open) stream.drop();
  }

  /**
   * Keeps a stream to the node open until the worker stops. Throws if the node rejects a worker that has never had a
   * session. A worker that has had a session keeps retrying, because its token may be replaced.
   */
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
      // The backoff is reset only after a stream that lasted, because a node that is shutting down accepts a stream and
      // then closes it immediately.
      if (joined && nowMs() - beganMs > LONGEST_PAUSE_MS) [pauseMs, reported] = [FIRST_PAUSE_MS, false];
      if (error && !closed.aborted) {
        if (!this.#lastHeartbeat.sequence && REFUSALS.includes(error.code)) throw error;
        if (error.reason === "WRONG_CLUSTER" && !this.#streams.length && !this.#valid) {
          this.#lose("the nodes now belong to a different cluster");
        }
        if (!reported) this.#settings.logger.warn(`raftsched: no stream to ${address}; trying again: ${error.message}`);
        reported = true;
      }
      pauseMs = await backOff(pauseMs, closed);
    }
  }

  /** Opens one stream and serves it until it ends. */
  async #connect(address: string): Promise<{ joined: boolean; error?: RaftschedError }> {
    const { session = 0n, clusterId = "" } = this.#welcome ?? {};
    let joined = false;
    let responded = () => {};
    const stream: Stream = new Stream(this.#dialer, address, (message) => {
      if (joined) return this.#receive(stream, message);
      responded();
      joined = this.#join(stream, session, message);
      if (!joined) stream.drop();
    });
    this.#open.add(stream);
    const timeout = setTimeout(() => stream.drop(), WELCOME_TIMEOUT_MS);
    const response = new Promise<void>((resolve) => {
      responded = resolve;
    }).then(() => {
      clearTimeout(timeout);
      if (!session) this.#opening = undefined;
    });
    if (!session) this.#opening = response;
    const { name: worker, queues, handlers } = this.#settings;
    const hello = { worker, queues, session, clusterId, handlers: [...handlers.keys()], sendsReceipts: true };
    stream.send({ case: "hello", value: hello });
    const error = await stream.ended;
    responded();
    this.#open.delete(stream);
    this.#streams = this.#streams.filter((other) => other !== stream);
    this.#changed();
    return { joined, error };
  }

  /** Handles the response to a Hello that named `session` (0 for a new one). Returns whether the stream has joined. */
  #join(stream: Stream, session: bigint, response: Incoming): boolean {
    if (session !== (this.#welcome?.session ?? 0n) || this.#closed.signal.aborted) return false;
    if (response.case === "sessionLost") this.#lose(response.value.reason);
    if (response.case !== "welcome") return false;
    const { name, queues, logger } = this.#settings;
    if (!session) logger.info(`raftsched: the worker ${name} serves the queues: ${queues.join(", ")}`);
    this.#welcome = response.value;
    this.#streams.push(stream);
    this.#sendHeartbeat(stream);
    return true;
  }

  #receive(stream: Stream, { case: kind, value }: Incoming): void {
    // Messages on a stream of a lost session are ignored.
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
    } else if (kind === "confirm") this.#ackBuffer.onConfirm(value);
    else if (kind === "renewed") this.#onRenewed(stream, value.sequence);
    else if (kind === "drain") stream.closeSend();
    else if (kind === "sessionLost") this.#lose(value.reason);
    this.#changed();
  }

  /**
   * Whether handlers may run. It keeps a margin of two tick intervals before the session expires, so that handlers stop
   * before the cluster leases their executions to another worker.
   */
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
    this.#ackBuffer.flush(this.#streams);
    this.#sendCredit();
  }

  #tick(): void {
    noticeSuspension();
    if (!this.#welcome) return;
    const { sessionTtlMs, heartbeatIntervalMs, startedAfterMs } = this.#welcome;
    const now = nowMs();
    if (!this.#valid && this.#leases.drop("LEASE_LOST")) {
      const causes = "no node has responded, or a handler has blocked the event loop";
      this.#settings.logger.warn(
        `raftsched: the session was not renewed in time, so the handlers were stopped: ${causes}`,
      );
    }
    for (const stream of this.#streams) {
      const [oldest] = stream.heartbeats;
      const timeoutMs = oldest && oldest.sequence < this.#renewed ? heartbeatIntervalMs : sessionTtlMs * 0.6;
      if (oldest && now - oldest.sentMs > timeoutMs) stream.drop();
    }
    const isUnconfirmed = this.#renewed < this.#lastHeartbeat.sequence;
    if (now - this.#lastHeartbeat.sentMs >= heartbeatIntervalMs / (isUnconfirmed ? 2 : 1)) {
      const stream = this.#heartbeatStreams.next(this.#streams);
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
    stream.renewed = true;
  }

  /**
   * Requests one execution for each free slot and no more, so that no execution waits in this worker while another
   * worker is idle.
   */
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
    this.#ackBuffer.clear();
  }
}
