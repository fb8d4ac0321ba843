/** The public Worker class: its options, the registration of handlers, and `run`. */

import { hostname } from "node:os";
import { type Config, checkedMs } from "../config.js";
import { invalid } from "../errors.js";
import type { Execution } from "../execution.js";
import { PermanentError } from "../failures.js";
import type { Decoder } from "../values.js";
import type { Handler, Logger, Settings } from "./leases.js";
import { Session } from "./session.js";

export type { Logger };

export interface WorkerOptions extends Config {
  /** The queues to take executions from. Default: "default". */
  queues?: readonly string[];
  /** The maximum number of handlers that run at once. Default: 100. */
  concurrency?: number;
  /** The name in the cluster's status and in attempts. Default: the host name and process id. */
  name?: string;
  /** The time that handlers get to finish when the worker stops. Default: 30,000. */
  graceMs?: number;
  /** Logs failed attempts and lost connections. Default: the console. */
  logger?: Logger;
}

/** Runs handlers for the queues that it serves. */
export class Worker {
  readonly #config: Config;
  readonly #settings: Settings;
  readonly #handlers = new Map<string, Handler>();

  constructor(options: WorkerOptions = {}) {
    const { queues = ["default"], concurrency = 100, graceMs = 30_000, logger = console } = options;
    if (!Number.isInteger(concurrency) || concurrency < 1)
      throw invalid("concurrency", "must be a whole number of at least 1");
    this.#config = options;
    this.#settings = {
      queues: [...queues],
      concurrency,
      name: options.name || `${hostname()}-${process.pid}`,
      graceMs: checkedMs("graceMs", graceMs),
      logger,
      handlers: this.#handlers,
    };
  }

  /**
   * Registers the function for jobs with this handler name. `decode` is `json()`, `text` or `bytes`. If it throws, the
   * execution fails permanently. The function's result is stored: bytes and strings unchanged, any other value as JSON.
   *
   * A thrown error fails the attempt, and the job's retry policy decides whether to retry. The function should end soon
   * after `execution.signal` aborts. It must not block the event loop for seconds, or the worker loses its leases.
   */
  handle<T>(name: string, decode: Decoder<T>, handler: (payload: T, execution: Execution) => unknown): this {
    if (this.#handlers.has(name)) throw invalid("name", `the handler "${name}" is registered twice`);
    this.#handlers.set(name, (encoded, execution) => {
      let payload: T;
      try {
        payload = decode(encoded);
      } catch (error) {
        throw new PermanentError(`the payload does not fit the handler: ${error}`);
      }
      return handler(payload, execution);
    });
    return this;
  }

  /**
   * Runs handlers until the signal aborts or, if there is no signal, until SIGINT or SIGTERM. It then lets the running
   * handlers finish, and reports their outcomes. The worker keeps reconnecting while nodes are down. The promise
   * rejects if the cluster refuses the worker's first session.
   */
  async run(signal?: AbortSignal): Promise<void> {
    if (!this.#handlers.size) throw invalid("handlers", "call handle before run");
    const session = new Session(this.#config, this.#settings);
    if (signal) return session.serve(signal);
    const terminated = new AbortController();
    // The first signal removes the listeners, so that a second SIGINT or SIGTERM ends the process immediately.
    const stop = () => {
      process.off("SIGINT", stop).off("SIGTERM", stop);
      terminated.abort();
    };
    process.on("SIGINT", stop).on("SIGTERM", stop);
    await session.serve(terminated.signal).finally(stop);
  }
}
