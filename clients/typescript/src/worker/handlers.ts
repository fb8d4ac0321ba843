/** The application's code in a worker: its handlers, the middleware around them, and its error hooks. */

import { Execution } from "../execution.js";
import { failureOf, Snooze, unwrapFinal } from "../failures.js";
import { awaitRaftschedHandler } from "../flow/branches.js";
import { within } from "../flow/nesting.js";
import { mask } from "../masking.js";
import type { TaskLimits } from "../session/task-limits.js";
import { type Decoder, decodePayload, type Encoded, encodeResult, isCopying, MAX_RESULT_BYTES } from "../values.js";
import { FailureLog } from "./failure-log.js";
import { refusal } from "./unknown-fields.js";

const UNKNOWN_HANDLER_DELAY_MS = 5_000;

export type Logger = Pick<Console, "info" | "warn">;
/** Wraps every handler. `next` runs the rest, and resolves to the handler's result. Return that result, or another. */
export type Middleware = (execution: Execution, next: () => Promise<unknown>) => unknown;
export type ErrorHook = (error: unknown, execution: Execution) => unknown;

export interface Handler {
  payload: Decoder<unknown>;
  result?: Decoder<unknown>;
  keepSuccessOutput?: boolean;
  run(payload: unknown, execution: Execution): unknown;
}

export class Handlers {
  readonly byName = new Map<string, Handler>();
  readonly limits = new Map<string, TaskLimits>();
  /**
   * The handlers that are known to be flows, whose sends are checked with any client. Others are not, because that
   * check slows down promises. A flow is known from its first call on this worker, or from a lease with a journal. So a
   * send that has gone unnoticed is refused before a later run repeats it.
   */
  readonly flows = new Set<string>();
  readonly middleware: Middleware[] = [];
  readonly errorHooks: ErrorHook[] = [];
  /** The calls of error hooks that have not ended. They never reject. */
  readonly pendingHooks = new Set<Promise<unknown>>();
  readonly failureLog = new FailureLog((text) => this.log("warn", text));

  constructor(private readonly logger: Logger) {}

  /** Runs the execution's handler within the middleware. Returns its result, or a promise of it, or throws. */
  call(payload: Uint8Array, execution: Execution, depth = 0): unknown {
    const handler = this.byName.get(execution.job.handler);
    if (!handler) throw new Snooze(UNKNOWN_HANDLER_DELAY_MS, `this worker has no handler "${execution.job.handler}"`);
    const middleware = this.middleware[depth];
    Execution.setInMiddleware(execution, !!middleware);
    if (middleware) {
      return middleware(execution, async () => {
        try {
          return await this.call(payload, execution, depth + 1);
        } finally {
          Execution.setInMiddleware(execution, true);
        }
      });
    }
    const value = this.decode(payload, execution, handler);
    const result = this.flows.has(execution.job.handler)
      ? within({ admitSend: (sent) => Execution.admitSend(execution, sent) }, () => handler.run(value, execution))
      : handler.run(value, execution);
    return result instanceof Promise ? awaitRaftschedHandler(result) : result;
  }

  /** Decodes the payload of an execution whose handler exists. What it throws is the attempt's outcome. */
  decode(payload: Uint8Array, execution: Execution, handler = this.byName.get(execution.job.handler)): unknown {
    const decoder = (handler as Handler).payload;
    try {
      return decodePayload(decoder, isCopying(decoder) ? payload : copyOf(payload), execution.job.contentType);
    } catch (error) {
      throw refusal(error);
    }
  }

  encodeResult(value: unknown, execution: Execution): Encoded {
    return encodeResult(value, this.byName.get(execution.job.handler)?.result, MAX_RESULT_BYTES);
  }

  /** Logs a failed attempt, and starts the error hooks. */
  onFailure(error: unknown, execution: Execution, failure = failureOf(error)): void {
    const { attempt, jobId, job } = execution;
    this.failureLog.add(
      `${failure.errorClass} in ${job.handler}`,
      () => `attempt ${attempt} of job ${jobId} (${job.handler}) failed: ${failure.error}`,
    );
    for (const hook of this.errorHooks) {
      const pending: Promise<unknown> = (async () => hook(unwrapFinal(error), execution))()
        .catch((thrown) => this.log("warn", `an error hook failed: ${failureOf(thrown).error}`))
        .finally(() => this.pendingHooks.delete(pending));
      this.pendingHooks.add(pending);
    }
  }

  /** Never throws, because the runner logs while it ends an attempt. */
  log(level: keyof Logger, text: string): void {
    const line = `raftsched: ${mask(text)}`;
    try {
      this.logger[level](line);
    } catch (error) {
      process.emitWarning(`${line}\nthe logger failed: ${failureOf(error).error}`);
    }
  }
}

/** Returns a Buffer with memory of its own, which a handler may change or transfer. */
function copyOf(payload: Uint8Array): Buffer {
  const copy = Buffer.allocUnsafeSlow(payload.length);
  copy.set(payload);
  return copy;
}
