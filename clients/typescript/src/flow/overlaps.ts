/** Knows which calls of a run are in progress together, and refuses those that would lose work (rule W38). */

import { PermanentError } from "../failures.js";

/** `concurrent` becomes true as soon as another call is in progress during this one. */
export interface Overlap {
  concurrent: boolean;
}

export class Overlaps {
  /** Counts the calls in progress. A wait overlaps with no other call, and no spawn begins during a step. */
  readonly active = { spawn: 0, step: 0, wait: 0 };
  /** The spawns and steps that are in progress or have succeeded. */
  readonly #used = new Set<string>();
  /** The last call that began while no other was in progress. All later calls are concurrent from their start. */
  #first: Overlap = { concurrent: false };
  /** The method whose call is the wait in progress, if it only counts as one. */
  #method = "";

  /** Runs the body of a call, unless the run's other calls forbid it. A wait's `name` is empty, or such a method. */
  async during<T>(kind: "spawn" | "step" | "wait", name: string, body: (overlap: Overlap) => Promise<T>): Promise<T> {
    const call = `${kind} "${name}"`;
    const method = (kind === "wait" && name) || (this.active.wait && this.#method);
    if (method && this.active.wait + this.active.spawn + this.active.step) {
      throw new PermanentError(`${method} must not overlap with another call, or be inside one: is an await missing?`);
    }
    if (kind !== "step") this.refuseDuringStep(kind);
    if (this.active.wait || (kind === "wait" && this.active.spawn)) {
      throw new PermanentError("a wait must not overlap with a spawn, a step or another wait: is an await missing?");
    }
    if (this.#used.has(call)) {
      const meaning = kind === "spawn" ? "a key stands for one list of children" : "a name stands for one result";
      throw new PermanentError(`${call} is used twice; ${meaning}, so give each ${kind} its own`);
    }
    if (kind === "wait") this.#method = name;
    else this.#used.add(call);
    const overlap = { concurrent: this.active.spawn + this.active.step > 0 };
    if (overlap.concurrent) this.#first.concurrent = true;
    else this.#first = overlap;
    this.active[kind]++;
    try {
      return await body(overlap);
    } catch (error) {
      this.#used.delete(call);
      throw error;
    } finally {
      this.active[kind]--;
    }
  }

  refuseDuringStep(kind: string): void {
    if (!this.active.step) return;
    throw new PermanentError(`a ${kind} is not allowed during a step, because later runs skip the step`);
  }
}
