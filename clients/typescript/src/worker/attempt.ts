/** One running handler, as the handler thread sees it. */

import { once, setMaxListeners } from "node:events";
import { type AttemptState, type Backend, Execution } from "../execution.js";
import { ExecutionStopped, Shutdown, type StopReason } from "../failures.js";
import { Flow } from "../flow/flow.js";
import type { ProgressReport } from "../gen/raftsched/v1/worker_pb.js";
import type { Batch } from "../session/batch.js";
import type { OutputBuffer } from "../session/output-buffer.js";
import type { LeaseStates } from "../session/shared.js";
import type { Handlers } from "./handlers.js";
import { OutputWriter } from "./output-writer.js";

/** The cluster waits ten minutes for a stopped handler, and then starts the cleanups anyway. */
const LONGEST_FINISH_MS = 570_000;

/** A batch that has reached the handler thread. `next` is the index of the first lease that it has not tried to begin. */
export interface Arrival {
  readonly batch: Batch;
  readonly states: LeaseStates;
  readonly firstSerial: number;
  next: number;
}

interface Owner {
  readonly backend: Backend;
  readonly handlers: Handlers;
  readonly isDraining: boolean;
  onProgress(attempt: Attempt): void;
  onOutput(attempt: Attempt, text: string): void;
}

export class Attempt implements AttemptState {
  readonly execution: Execution;
  readonly serial: number;
  readonly states: LeaseStates;
  /** Whether earlier runs have written to the journal. */
  readonly hasEntries: boolean;
  readonly #header: Batch["header"];
  progress?: ProgressReport;
  flow?: Flow;
  /** Has the output from its first text on. The runner sets it, and reuses it after the handler's end. */
  outputBuffer?: OutputBuffer;
  #writer?: OutputWriter;
  hasEnded = false;
  /** Why the handler was first stopped. */
  stopped?: ExecutionStopped;
  /** The controllers are made at their first use, because one costs as much as the rest of a short execution. */
  #stop?: AbortController;
  #drain?: AbortController;
  /** Also stops a flow's calls and pauses. Unlike the handler's signal, it never waits for the tries in progress. */
  #cancel?: AbortController;

  constructor(
    { batch, states, firstSerial }: Arrival,
    readonly index: number,
    private readonly owner: Owner,
  ) {
    this.serial = firstSerial + index;
    this.states = states;
    this.hasEntries = batch.hasJournalEntries(index);
    this.#header = batch.header;
    this.execution = new Execution(batch, index, owner.backend, this);
    if (this.hasEntries) owner.handlers.flows.add(this.execution.job.handler);
  }

  get signal(): AbortSignal {
    this.#stop ??= new AbortController();
    // This does not look at shared memory: a listener that a handler adds before its first `await` must see the abort.
    if (this.stopped && !this.flow?.steps.finishing) this.#stop.abort(this.stopped);
    return this.#stop.signal;
  }

  get cancelled(): AbortSignal {
    this.#cancel ??= new AbortController();
    if (this.stopped) this.#cancel.abort(this.stopped);
    return this.#cancel.signal;
  }

  get draining(): AbortSignal {
    this.#drain ??= new AbortController();
    if (this.owner.isDraining) this.drain();
    return this.#drain.signal;
  }

  openFlow(): Flow {
    if (this.flow) return this.flow;
    // Each concurrent step listens to the signal, and Node.js 20 warns of a leak beyond ten listeners.
    setMaxListeners(0, this.signal, this.cancelled);
    const { backend, handlers } = this.owner;
    const { id, jobId, token, runIdempotencyKey, job, draining } = this.execution;
    if (this.#header.withCleanups.includes(id)) this.states.noteCleanup(this.index);
    this.flow = new Flow({
      execution: { id, jobId, token, runIdempotencyKey, job, draining, signal: this.cancelled },
      cluster: backend,
      hasEntries: this.hasEntries,
      log: (text) => handlers.log("warn", text),
      onCall: () => handlers.flows.add(this.execution.job.handler),
      onAttemptsReset: () => this.states.resetAttempts(this.index),
      onCleanup: () => this.states.noteCleanup(this.index),
      onRetry: (text, { errorClass, error }) => {
        handlers.failureLog.add(
          `${errorClass} in ${job.handler}`,
          () => `job ${jobId} (${job.handler}): ${text}: ${error}`,
        );
      },
    });
    return this.flow;
  }

  report(progress: ProgressReport): void {
    this.progress = progress;
    this.owner.onProgress(this);
  }

  write(data: string | Uint8Array): void {
    if (this.hasEnded) return;
    this.#writer ??= new OutputWriter((text) => this.owner.onOutput(this, text));
    this.#writer.write(data);
  }

  endOutput(): void {
    this.hasEnded = true;
    this.#writer?.end();
  }

  stop(reason: StopReason): void {
    this.stopped ??= new ExecutionStopped(reason);
    this.#cancel?.abort(this.stopped);
    const abort = () => this.#stop?.abort(this.stopped);
    const steps = this.flow?.steps;
    const isCancel = reason === "CANCELLED" || reason === "REPLACED";
    if (!isCancel || !steps?.begun.size || !this.states.hasCleanup(this.index)) abort();
    else if (this.#stop && !this.#stop.signal.aborted) {
      // A try that is cut off may take effect after its cleanup (rule J21).
      const limit = setTimeout(abort, LONGEST_FINISH_MS).unref();
      steps.finishing = once(this.#stop.signal, "abort").then(() => clearTimeout(limit));
      void steps.begun.ended().then(abort);
    }
  }

  drain(): void {
    if (!this.#drain?.signal.aborted) this.#drain?.abort(new Shutdown());
  }
}
