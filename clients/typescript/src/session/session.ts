/** Implements the worker's side of docs/worker-protocol.md: streams, exchanges and graceful shutdown. */

import { once } from "node:events";
import type { MessagePort } from "node:worker_threads";
import { status } from "@grpc/grpc-js";
import { backOff, FIRST_PAUSE_MS, LONGEST_PAUSE_MS, pause } from "../channels.js";
import { Dialer } from "../config.js";
import { RaftschedError } from "../errors.js";
import type { Welcome } from "../gen/raftsched/v1/worker_pb.js";
import { mask } from "../masking.js";
import { usesTls } from "../tls.js";
import { MAX_PER_MESSAGE } from "./ack-buffer.js";
import { noticeSuspension, nowMs } from "./clock.js";
import { type Demand, planCredit } from "./credit.js";
import { Heartbeats } from "./heartbeats.js";
import { Leases } from "./leases.js";
import { Prefetch } from "./prefetch.js";
import {
  type Liveness,
  type Settings,
  SHUTDOWN_STEP_TIMEOUT_MS,
  TICK_MS,
  type ToHandlers,
  type ToSession,
} from "./shared.js";
import { type Incoming, Stream } from "./stream.js";
import { Watchdog } from "./watchdog.js";

/**
 * Outcomes and credit are batched for this long, which keeps a stream below the nodes' limit of 4,000 messages per
 * second.
 */
const FLUSH_MS = 2;
const WELCOME_TIMEOUT_MS = 5_000;
/** After a lease from a cluster that is too old, the worker asks for no work for this long (rule J2). */
const UPGRADE_WAIT_MS = 10_000;
const REFUSALS = [status.INVALID_ARGUMENT, status.UNAUTHENTICATED, status.PERMISSION_DENIED];

/**
 * A worker's connection to the cluster. One instance lasts for the whole of `Worker.run`: if the cluster ends the
 * session, the worker opens a new one and `#welcome` changes.
 */
export class Session {
  readonly #settings: Settings;
  readonly #dialer: Dialer;
  readonly #liveness: Liveness;
  readonly #port: MessagePort;
  readonly #watchdog: Watchdog;
  readonly #prefetch = new Prefetch();
  readonly #leases: Leases;
  /** Aborts when no further stream may open. */
  readonly #closed = new AbortController();
  /** The streams that have joined the session, sorted by node id. `#open` also has those that await their Welcome. */
  #streams: Stream[] = [];
  readonly #open = new Set<Stream>();
  /** Pending while a stream requests a new session, so that all streams join the same session. */
  #opening?: Promise<void>;
  #welcome?: Welcome;
  /** When the session expires unless it is renewed, by `nowMs`. Handlers must stop before then. */
  #validUntilMs = 0;
  /** When the latest renewed heartbeat was sent. Grace times count from then. */
  #renewedSentMs = 0;
  /** Until when the worker asks for no work, or 0 if no lease has been too old. */
  #awaitsUpgradeUntilMs = 0;
  readonly #heartbeats: Heartbeats = new Heartbeats(() => ({
    heldTokens: [...this.#leases.heldTokens, ...this.#streams.map(({ fragments }) => fragments.token).filter(Boolean)],
    draining: this.#drain.signal.aborted,
    isStalled: this.#leases.ackBuffer.isStalled,
  }));
  /** Aborts when the worker begins to stop. */
  readonly #drain = new AbortController();
  /** Set when stuck handlers, or a node that is too old, end the worker. */
  #fatal?: RaftschedError;
  /** The latest token that the handler thread was given to mask. */
  #token = "";
  /** The latest addresses that the handler thread was told to avoid, joined by commas. */
  #unusable = "";
  /** One timer flushes soon after a change, and the other at the home's next routine exchange. */
  #flushTimer?: NodeJS.Timeout;
  #paceTimer?: NodeJS.Timeout;

  constructor(settings: Settings, liveness: Liveness, port: MessagePort) {
    this.#settings = settings;
    this.#liveness = liveness;
    this.#port = port;
    this.#dialer = new Dialer(settings.config, (text) => this.#warn(text));
    this.#watchdog = new Watchdog(settings, liveness, (text) => this.#warn(text));
    const { namespace, config } = settings;
    // A token or a client certificate may give the worker another namespace than "default".
    const takesAny = namespace === "*" || (namespace === "default" && (this.#dialer.token() || usesTls(config.tls)));
    const only = takesAny ? "" : namespace;
    this.#leases = new Leases(
      settings.concurrency,
      only,
      this.#prefetch,
      (message) => this.#post(message),
      settings.limits,
    );
    port.on("message", (message) => this.#onHandlerMessage(message));
  }

  /** Serves until the worker has drained or failed, and then posts "closed". */
  async serve(): Promise<void> {
    const ticker = setInterval(() => this.#tick(), TICK_MS);
    const connections = Promise.all(
      this.#dialer.addresses.map((address, index) => this.#stayConnected(address, index)),
    );
    let error: RaftschedError | undefined;
    try {
      await Promise.all([connections, this.#drainWhenAsked()]);
      error = this.#fatal;
    } catch (thrown) {
      if (!(thrown instanceof RaftschedError)) throw thrown;
      error = thrown;
    } finally {
      clearInterval(ticker);
      this.#closed.abort();
      this.#lose("the worker has stopped");
      for (const stream of this.#open) stream.drop();
    }
    if (this.#fatal && this.#watchdog.loopIsStuck) {
      // `run` cannot reject on a blocked loop, and `process.exit` would end only this thread.
      this.#watchdog.warn(this.#fatal.message);
      process.kill(process.pid, "SIGKILL");
    }
    this.#post({ kind: "closed", error: error && { ...error, message: error.message } });
  }

  #post(message: ToHandlers): void {
    this.#port.postMessage(message);
  }

  #warn(text: string): void {
    this.#post({ kind: "log", level: "warn", text: mask(text) });
  }

  #onHandlerMessage(message: ToSession): void {
    if (message.kind === "drain") this.#drain.abort();
    if (message.kind === "output") this.#leases.onOutput(message);
    if ("progress" in message && message.progress) this.#leases.onProgress(message.serial, message.progress);
    if (message.kind === "returned") this.#leases.onReturned(message.serial, message);
    this.#changed();
  }

  /**
   * Waits for the stop signal, and then shuts down gracefully: it waits for the handlers, then for their reports, and
   * then closes the streams.
   */
  async #drainWhenAsked(): Promise<void> {
    const closed = this.#closed.signal;
    const until = async (limitMs: number, done: () => boolean) => {
      for (const endMs = nowMs() + limitMs; !done() && nowMs() < endMs; ) await pause(10);
    };
    await once(this.#drain.signal, "abort");
    if (closed.aborted) return;
    this.#flush();
    await until(this.#settings.graceMs, () => !this.#leases.awaitsOutcomes && !this.#leases.awaitsOnceOutcomes);
    this.#leases.stopForShutdown();
    await until(SHUTDOWN_STEP_TIMEOUT_MS, () => !this.#leases.running.size);
    this.#leases.releaseStopped();
    await until(this.#welcome?.sessionTtlMs ?? 0, () => this.#leases.ackBuffer.empty);
    this.#closed.abort();
    // A batch may have arrived since the last flush, and would count as unreported.
    this.#leases.releaseWaiting();
    const { allReported } = this.#leases;
    this.#home?.add({ case: "goodbye", value: { allReported } });
    for (const stream of this.#streams) stream.closeSend();
    await until(SHUTDOWN_STEP_TIMEOUT_MS, () => !this.#streams.length);
    for (const stream of this.#open) stream.drop();
  }

  /**
   * Keeps a stream to the node open until the worker stops. Throws if the node rejects a worker that has never had a
   * session. A worker that has had a session keeps retrying, because its token may be replaced.
   */
  async #stayConnected(address: string, connection: number): Promise<void> {
    const closed = this.#closed.signal;
    let pauseMs = FIRST_PAUSE_MS;
    // The cause that was logged last.
    let reported = "";
    while (!closed.aborted) {
      if (this.#opening) {
        await this.#opening;
        continue;
      }
      const beganMs = nowMs();
      const { joined, error } = await this.#connect(address, connection);
      // The backoff is reset only after a stream that lasted, because a node that is shutting down accepts a stream and
      // then closes it immediately.
      if (joined && nowMs() - beganMs > LONGEST_PAUSE_MS) [pauseMs, reported] = [FIRST_PAUSE_MS, ""];
      if (error && !closed.aborted) {
        if (!this.#heartbeats.hasSentAny && REFUSALS.includes(error.code)) throw error;
        const isOver = !this.#streams.length && !this.#valid && !this.#leases.outlasts(this.#silentMs);
        if (error.reason === "WRONG_CLUSTER" && isOver) {
          this.#lose("the nodes now belong to a different cluster");
        }
        const cause = causeOf(error);
        if (cause !== reported) this.#warn(`no stream to ${address}; trying again: ${error.reason}: ${error.message}`);
        reported = cause;
      }
      pauseMs = await backOff(pauseMs, closed);
    }
  }

  /** Opens one stream and serves it until it ends. */
  async #connect(address: string, connection: number): Promise<{ joined: boolean; error?: RaftschedError }> {
    const { session = 0n, clusterId = "" } = this.#welcome ?? {};
    let joined = false;
    let responded = () => {};
    const stream: Stream = new Stream(this.#dialer, address, (message) => {
      if (joined) return this.#receive(stream, connection, message);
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
    const abilities = { sendsReceipts: true, usesExchanges: true, acceptsLargePayloads: true, usesFragments: true };
    const hello = {
      worker,
      queues,
      session,
      clusterId,
      handlers,
      servedNamespace: this.#settings.namespace,
      claimsStarts: true,
      servesOutput: true,
      ...abilities,
    };
    stream.sendHello({ case: "hello", value: hello });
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
    if (!response.value.usesExchanges) {
      const message = `the node at ${stream.address} is too old for this worker: upgrade the nodes first`;
      this.#fatal ??= new RaftschedError(status.FAILED_PRECONDITION, "NODE_TOO_OLD", message);
      this.#drain.abort();
      return false;
    }
    const { name, queues } = this.#settings;
    if (!session)
      this.#post({ kind: "log", level: "info", text: `the worker ${name} serves the queues: ${queues.join(", ")}` });
    this.#welcome = response.value;
    stream.node = response.value.node;
    this.#streams.push(stream);
    this.#streams.sort((one, other) => one.node - other.node);
    this.#heartbeats.add(stream);
    stream.sendParts();
    return true;
  }

  #receive(stream: Stream, connection: number, { case: kind, value }: Incoming): void {
    // Messages on a stream of a lost session are ignored.
    if (!this.#streams.includes(stream)) return;
    if (kind === "batch") {
      stream.useCredit(value.size);
      const isTooOld = !value.header.allowsLargeSteps;
      if (isTooOld) this.#awaitUpgrade();
      this.#leases.onBatch(value, connection, isTooOld);
      if (value.header.wantsReceipt) {
        stream.add({ case: "receipt", value: { token: value.header.token } });
        this.#flush();
      }
    } else if (kind === "cancelExecution") {
      const begun = this.#leases.onCancel(value);
      if (value.question) stream.add({ case: "cancelAnswer", value: { question: value.question, begun } });
    } else if (kind === "outputRequest") {
      stream.add({ case: "outputChunk", value: this.#leases.outputs.chunkFor(value) });
    } else if (kind === "fragmentReceipt") {
      this.#leases.ackBuffer.restartTimeouts(stream);
    } else if (kind === "confirm") {
      const rejected = this.#leases.ackBuffer.onConfirm(value);
      stream.isSuspect ||= value.retry;
      if (value.retry && this.#welcome) this.#heartbeats.probe(stream, this.#streams, this.#welcome);
      if (rejected) this.#warn(`the results of ${rejected} finished executions are dropped: their leases had ended`);
    } else if (kind === "renewed") this.#onRenewed(stream, value.sequence);
    else if (kind === "drain") stream.closeSend();
    else if (kind === "sessionLost") this.#lose(value.reason);
    this.#changed();
  }

  /** Asks for no work for a while, because a lease has lacked features on which handlers rely. */
  #awaitUpgrade(): void {
    const text =
      "NODE_TOO_OLD: this worker runs nothing until every node is upgraded and none has [upgrade] hold = true";
    if (!this.#awaitsUpgradeUntilMs) this.#warn(text);
    this.#awaitsUpgradeUntilMs = nowMs() + UPGRADE_WAIT_MS;
  }

  /**
   * Whether handlers may run. It keeps a margin of two tick intervals before the session expires, so that handlers stop
   * before the cluster leases their executions to another worker.
   */
  get #valid(): boolean {
    return nowMs() + 2 * TICK_MS < this.#validUntilMs;
  }

  /** The time that counts against a grace time, with the same margin as in `#valid`. */
  get #silentMs(): number {
    return nowMs() + 2 * TICK_MS - this.#renewedSentMs;
  }

  #publishValidity(): void {
    noticeSuspension();
    this.#liveness.validUntilMs = Date.now() + (this.#validUntilMs - nowMs()) - 2 * TICK_MS;
  }

  #changed(): void {
    this.#liveness.swapAwake(true);
    this.#flushTimer ??= setTimeout(() => this.#flush(), FLUSH_MS);
  }

  /** The stream for reports and credit (rule W46), unless no stream is usable. */
  get #home(): Stream | undefined {
    const usable = this.#streams.filter((stream) => stream.usable);
    if (!usable.length || !this.#welcome) return undefined;
    const trusted = usable.filter(({ isSuspect }) => !isSuspect);
    const candidates = trusted.length ? trusted : usable;
    return candidates[Number(this.#welcome.session % BigInt(candidates.length))];
  }

  #flush(): void {
    clearTimeout(this.#flushTimer);
    clearTimeout(this.#paceTimer);
    this.#flushTimer = undefined;
    const [home, draining] = [this.#home, this.#drain.signal.aborted];
    const waitMs = home && !draining ? this.#leases.ackBuffer.routineAtMs(home) - nowMs() : 0;
    if (waitMs > 0 && waitMs < TICK_MS) this.#paceTimer = setTimeout(() => this.#flush(), Math.ceil(waitMs));
    // This comes before `collect`, so that a result that it misses wakes this thread again, unless it has to wait.
    this.#liveness.swapAwake(waitMs > 0);
    this.#leases.collect();
    const releases = draining || this.#leases.isStalled || this.#leases.ackBuffer.isFull;
    if (releases) this.#leases.releaseWaiting();
    if (releases || this.#leases.hasTurnedSlow || this.#watchdog.loopIsBlocked) this.#prefetch.stop();
    if (home && this.#welcome) this.#fillExchanges(home, this.#welcome);
    for (const stream of this.#streams) stream.sendParts();
  }

  /** Adds everything that is ready to the exchange of each stream that is due for one (rule W45). */
  #fillExchanges(home: Stream, welcome: Welcome): void {
    const { ackBuffer } = this.#leases;
    ackBuffer.resend(this.#streams, home);
    const usable = this.#streams.filter((stream) => stream.usable);
    for (const [stream, credit] of planCredit(usable, home, this.#demand(home))) {
      const isHome = stream === home;
      const releases = isHome ? this.#leases.takeReleases(this.#streams, home) : [];
      const raise = credit.total - stream.credit.total;
      const isUrgent =
        stream.hasParts || this.#drain.signal.aborted || releases.length || raise < 0 || raise >= MAX_PER_MESSAGE;
      const hasRoutine = stream.changesCredit(credit) || (isHome && this.#leases.hasUnannounced);
      const isDue = (hasRoutine && nowMs() >= ackBuffer.routineAtMs(stream)) || (isHome && ackBuffer.isDue(home));
      if (!isUrgent && !isDue) continue;
      this.#heartbeats.addEarly(stream, this.#streams, welcome);
      if (isHome) {
        this.#leases.addStarted(home);
        ackBuffer.addUnsent(home);
      }
      // Credit is withdrawn before leases are released, or they would come back to this worker.
      stream.addCredit(credit, this.#drain.signal.aborted ? 0 : Math.min(this.#settings.concurrency, 2 ** 31));
      for (const release of releases) stream.add(release);
    }
  }

  #demand(home: Stream): Demand {
    const takesNoWork = this.#drain.signal.aborted || nowMs() < this.#awaitsUpgradeUntilMs;
    if (!this.#valid || takesNoWork || this.#watchdog.loopIsBlocked || this.#leases.ackBuffer.isFull)
      return { freeSlots: 0, wanted: 0, tolerated: 0 };
    const { ackBuffer, freeSlots, longRunning, running } = this.#leases;
    const slots = Math.max(0, this.#settings.concurrency - longRunning);
    const coverMs = 1.25 * (home.intervalMs + 2 * ackBuffer.confirmMs);
    const { wanted, tolerated } = this.#prefetch.estimate(slots, coverMs, running.size > 0 ? 0 : home.intervalMs);
    // Outcomes must not pile up faster than the cluster confirms them.
    return { freeSlots, wanted: Math.max(0, wanted - ackBuffer.backlog(home)), tolerated };
  }

  #tick(): void {
    this.#publishValidity();
    this.#leases.collect();
    this.#leases.outputs.expire();
    this.#fatal ??= this.#watchdog.tick([...this.#leases.running.values()]);
    if (this.#fatal) this.#drain.abort();
    const token = this.#dialer.token();
    if (token !== this.#token) this.#post({ kind: "token", token });
    this.#token = token;
    if (!this.#welcome) return;
    if (!this.#valid && this.#leases.lapse(this.#silentMs))
      this.#warn("the session was not renewed in time, so handlers were stopped");
    for (const stream of this.#streams) {
      if (this.#leases.ackBuffer.isSlow(stream)) this.#heartbeats.probe(stream, this.#streams, this.#welcome);
    }
    this.#heartbeats.check(this.#streams, this.#welcome);
    this.#warnClients();
    this.#leases.check(this.#streams, this.#welcome.startedAfterMs, !this.#valid);
    this.#flush();
  }

  /** Has the handlers' calls avoid the nodes that the streams have found unusable (rule W61). */
  #warnClients(): void {
    const trusted = this.#streams.filter(({ usable, isSuspect }) => usable && !isSuspect);
    const isUnusable = (one: string) => trusted.length > 0 && !trusted.some(({ address }) => address === one);
    const addresses = this.#dialer.addresses.filter(isUnusable);
    if (addresses.join() !== this.#unusable) this.#post({ kind: "unusable", addresses });
    this.#unusable = addresses.join();
  }

  #onRenewed(stream: Stream, sequence: bigint): void {
    const heartbeat = this.#heartbeats.onRenewed(stream, sequence);
    if (!heartbeat || !this.#welcome) return;
    this.#validUntilMs = Math.max(this.#validUntilMs, heartbeat.sentMs + this.#welcome.sessionTtlMs);
    // A longer gap was an outage, in which no report could get through.
    const elapsedMs = Math.max(heartbeat.sentMs - this.#renewedSentMs, 0);
    this.#leases.giveUpStalled(Math.min(elapsedMs, 2 * this.#welcome.heartbeatIntervalMs));
    this.#renewedSentMs = Math.max(this.#renewedSentMs, heartbeat.sentMs);
    this.#publishValidity();
  }

  /** Forgets a session that the cluster has ended. The next stream opens a new one. */
  #lose(reason: string): void {
    if (!this.#closed.signal.aborted) this.#warn(`the session is lost: ${reason}`);
    for (const stream of this.#streams.splice(0)) stream.drop();
    this.#welcome = undefined;
    this.#validUntilMs = 0;
    this.#publishValidity();
    const dropped = this.#leases.clear();
    if (dropped) this.#warn(`the unconfirmed outcomes of ${dropped} executions are dropped, so they may run again`);
  }
}

/** Identifies an error's cause. Words with digits are left out, because times, ports and ids vary between attempts. */
function causeOf({ reason, message }: RaftschedError): string {
  return `${reason} ${message.replace(/\w*\d\w*/g, "")}`;
}
