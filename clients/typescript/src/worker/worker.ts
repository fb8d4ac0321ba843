/** The public Worker class: its options, the registration of handlers, and `run`. */

import { hostname } from "node:os";
import { type Config, checkedConfig, checkedMs } from "../config.js";
import { invalid } from "../errors.js";
import type { Execution } from "../execution.js";
import { checkOptions, checkType } from "../options.js";
import type { Settings } from "../session/shared.js";
import { hasAny } from "../session/task-limits.js";
import { type Fixed, HANDLER_OPTIONS, type HandlerOptions, limitsOf, type Task } from "../task.js";
import type { Decoder } from "../values.js";
import { type ErrorHook, type Handler, Handlers, type Logger, type Middleware } from "./handlers.js";
import { serve } from "./serve.js";
import { type TestOptions, testAttempt } from "./testing.js";

export interface WorkerOptions extends Config {
  /** The queues to take executions from. Default: the queues of its tasks, and "default" for other handlers. */
  queues?: readonly string[];
  /** The namespace to serve, or "*" for all that the token allows. Default: the token's, or else "default". */
  namespace?: string;
  /** The maximum number of handlers that run at once. Default: 100. */
  concurrency?: number;
  /** The name in the cluster's status and in attempts. Default: the host name and process id. */
  name?: string;
  /** The time that handlers get to finish when the worker stops. Default: 30,000. */
  graceMs?: number;
  /**
   * A handler that still runs this long after it was stopped is logged as stuck. When stuck handlers have held all
   * slots for ten times as long, `run` rejects with HANDLERS_STUCK. Default: 60,000.
   */
  stuckAfterMs?: number;
  /** Logs failed attempts and lost connections. Default: the console. */
  logger?: Logger;
}

/** Runs handlers for the queues that it serves. */
export class Worker {
  readonly #settings: Omit<Settings, "queues" | "handlers" | "limits">;
  readonly #queues?: string[];
  readonly #handlerQueues = new Set<string>();
  readonly #handlers: Handlers;
  /** The number of calls of `run` that have not ended. */
  #runs = 0;

  constructor(options: WorkerOptions = {}) {
    const config = checkedConfig(options, { namespace: "a string" });
    const { queues, concurrency = 100, graceMs = 30_000, stuckAfterMs = 60_000, logger = console } = options;
    if (!checkedMs("stuckAfterMs", stuckAfterMs)) throw invalid("stuckAfterMs", "must be above 0");
    for (const level of ["info", "warn"] as const) checkType(`logger.${level}`, logger?.[level], "a function");
    if (!Number.isInteger(concurrency) || concurrency < 1)
      throw invalid("concurrency", "must be a whole number of at least 1");
    this.#queues = queues && [...queues];
    this.#handlers = new Handlers(logger);
    this.#settings = {
      config,
      namespace: options.namespace || "default",
      concurrency,
      name: options.name || `${hostname()}-${process.pid}`,
      graceMs: checkedMs("graceMs", graceMs),
      stuckAfterMs,
    };
  }

  /**
   * Registers the function for a task's jobs. The options override those of the task. The worker enforces the task's
   * `atMostOnce`, attempts, non-retryable errors and run timeout on jobs that name none.
   */
  handle<P, R>(
    task: Task<P, R>,
    handler: (payload: P, execution: Execution) => Fixed<R> | PromiseLike<Fixed<R>>,
    options?: HandlerOptions,
  ): this;
  /**
   * Registers the function for jobs with this handler name. `decode` is `json()`, `text` or `bytes`. If it throws, the
   * execution fails permanently. The function's result is stored: bytes and strings unchanged, any other value as JSON.
   *
   * A thrown error fails the attempt, and the job's retry policy decides whether to retry. The function should end soon
   * after `execution.signal` aborts.
   */
  handle<T>(
    name: string,
    decode: Decoder<T>,
    handler: (payload: T, execution: Execution) => unknown,
    options?: HandlerOptions,
  ): this;
  handle(target: Task<unknown> | string, ...rest: unknown[]): this {
    const task = typeof target === "string" ? ({ handler: target, payload: rest.shift() } as Task<unknown>) : target;
    if (!rest.length || rest.length > 2 || typeof rest[1] === "function") {
      throw invalid("handle", "takes a task and a function, or a name, a decoder and a function, and then any options");
    }
    const [run, options = {}] = rest as [Handler["run"], HandlerOptions?];
    checkOptions(options, HANDLER_OPTIONS);
    const { handler, payload, result, defaults } = task;
    const keepSuccessOutput = options.keepSuccessOutput ?? task.keepSuccessOutput;
    this.#add(handler, { payload, result, run, keepSuccessOutput }, defaults?.queue);
    const limits = limitsOf(task);
    if (hasAny(limits)) this.#handlers.limits.set(handler, limits);
    return this;
  }

  /** Adds middleware around all handlers. The first that is added is the outermost. */
  use(middleware: Middleware): this {
    this.#checkAddition("middleware", middleware);
    this.#handlers.middleware.push(middleware);
    return this;
  }

  /**
   * Adds a function that is called when an attempt fails, by an error or by its run timeout. It is not called for a
   * snooze, nor for what a stopped handler throws. It cannot change the outcome, and its own errors are logged.
   */
  onError(hook: ErrorHook): this {
    this.#checkAddition("hook", hook);
    this.#handlers.errorHooks.push(hook);
    return this;
  }

  /**
   * Runs one attempt of a task without a cluster, with the middleware and the error hooks. The payload and the result
   * are encoded and decoded as in production. Rejects with what the handler throws.
   */
  test<P, R>(task: Task<P, R>, payload: Fixed<P>, options: TestOptions = {}): Promise<R> {
    return testAttempt(this.#handlers, task, payload, options);
  }

  /**
   * Runs handlers until the signal aborts or, if there is no signal, until SIGINT or SIGTERM. It then lets the running
   * handlers finish, and reports their outcomes. The worker keeps reconnecting while nodes are down. The promise
   * rejects if the cluster refuses the worker's first session.
   */
  async run(signal?: AbortSignal): Promise<void> {
    if (!this.#handlers.byName.size) throw invalid("handlers", "call handle before run");
    if (signal) return this.#serve(signal);
    const terminated = new AbortController();
    // The first signal removes the listeners, so that a second SIGINT or SIGTERM ends the process immediately.
    const stop = () => {
      process.off("SIGINT", stop).off("SIGTERM", stop);
      terminated.abort();
    };
    process.on("SIGINT", stop).on("SIGTERM", stop);
    await this.#serve(terminated.signal).finally(stop);
  }

  async #serve(signal: AbortSignal): Promise<void> {
    checkType("signal", signal, "an AbortSignal");
    const queues = this.#queues ?? [...this.#handlerQueues];
    const { byName, limits } = this.#handlers;
    const settings = { ...this.#settings, queues, handlers: [...byName.keys()], limits };
    this.#runs++;
    await serve(settings, this.#handlers, signal).finally(() => this.#runs--);
  }

  #add(name: string, handler: Handler, queue?: string): void {
    this.#checkAddition("handler", handler.run);
    checkType("decode", handler.payload, "a function");
    if (this.#handlers.byName.has(name)) throw invalid("name", `the handler "${name}" is registered twice`);
    this.#handlers.byName.set(name, handler);
    this.#handlerQueues.add(queue || "default");
  }

  #checkAddition(field: string, added: unknown): void {
    checkType(field, added, "a function");
    if (this.#runs) throw invalid(field, "cannot be added while the worker runs; add it before run");
  }
}
