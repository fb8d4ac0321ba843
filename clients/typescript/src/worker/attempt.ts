/** One running handler, as the handler thread sees it. */

import { type AttemptState, type Backend, Execution } from "../execution.js";
import { ExecutionStopped, Shutdown, type StopReason } from "../failures.js";
import type { Flow } from "../flow.js";
import type { ProgressReport } from "../gen/raftsched/v1/worker_pb.js";
import type { Batch } from "../session/batch.js";
import type { LeaseStates } from "../session/shared.js";

/** A batch that has reached the handler thread. `next` is the index of the first lease that it has not tried to begin. */
export interface Arrival {
  readonly batch: Batch;
  readonly states: LeaseStates;
  readonly firstSerial: number;
  next: number;
}

interface Owner {
  readonly backend: Backend;
  readonly isDraining: boolean;
  onProgress(attempt: Attempt): void;
}

export class Attempt implements AttemptState {
  readonly execution: Execution;
  readonly serial: number;
  readonly states: LeaseStates;
  progress?: ProgressReport;
  flow?: Flow;
  /** Why the handler was first stopped. */
  stopped?: ExecutionStopped;
  /** The controllers are made at their first use, because one costs as much as the rest of a short execution. */
  #stop?: AbortController;
  #drain?: AbortController;

  constructor(
    { batch, states, firstSerial }: Arrival,
    readonly index: number,
    private readonly owner: Owner,
  ) {
    this.serial = firstSerial + index;
    this.states = states;
    this.execution = new Execution(batch, index, owner.backend, this);
  }

  get signal(): AbortSignal {
    this.#stop ??= new AbortController();
    // This does not look at shared memory: a listener that a handler adds before its first `await` must see the abort.
    if (this.stopped) this.#stop.abort(this.stopped);
    return this.#stop.signal;
  }

  get draining(): AbortSignal {
    this.#drain ??= new AbortController();
    if (this.owner.isDraining) this.drain();
    return this.#drain.signal;
  }

  report(progress: ProgressReport): void {
    this.progress = progress;
    this.owner.onProgress(this);
  }

  stop(reason: StopReason): void {
    this.stopped ??= new ExecutionStopped(reason);
    this.#stop?.abort(this.stopped);
  }

  drain(): void {
    if (!this.#drain?.signal.aborted) this.#drain?.abort(new Shutdown());
  }
}
