/** Decides which failures a run has gone past without handling them, by rules J9 to J11, J14 and J15. */

import { isError } from "../failures.js";
import { JournalEntryType } from "../gen/raftsched/v1/child_pb.js";
import { type Call, describe } from "./journal.js";

const MAX_NAMED = 1_000;

export interface StepFailure {
  name: string;
  /** What the handler got. */
  error: unknown;
  /** What the step's function threw, if it was called in this run. */
  original?: unknown;
  concurrent: boolean;
  /** Whether the step has a retry policy, which allows no further try. */
  isLastTry?: boolean;
}

export class Unhandled {
  /** Counts the run's calls. Each failure has the count of its moment as `calls`. */
  #calls = 0;
  readonly #steps: (StepFailure & { calls: number })[] = [];
  readonly #children: { spawn: number; error: unknown; calls: number }[] = [];
  /** The steps and waits whose latest calls have failed or timed out, by their descriptions. */
  readonly #latest = new Map<string, { step: string; remembered: boolean; calls: number }>();
  /** Whether a step or a spawn has thrown a snooze. */
  hasCallSnoozed = false;

  onCall(): void {
    this.#calls++;
  }

  onStepFailed(failure: StepFailure): void {
    this.#steps.push({ ...failure, calls: this.#calls });
    this.onFailed({ type: JournalEntryType.STEP, name: failure.name }, !("original" in failure));
  }

  /** Notes the error of a step or a wait. */
  onFailed(call: Call, remembered: boolean): void {
    this.#latest.set(describe(call), { step: call.name ?? "", remembered, calls: this.#calls });
  }

  /** Notes that a step has succeeded, or that a wait has ended in time. */
  supersede(call: Call): void {
    this.#latest.delete(describe(call));
  }

  /** Describes a call that will fail again in every later run, if there is one. */
  finalFailure(reopenedSteps: string[]): string | undefined {
    return [...this.#latest].findLast(
      ([, { step, remembered, calls }]) => (remembered || calls < this.#calls) && !reopenedSteps.includes(step),
    )?.[0];
  }

  onChildFailed(spawn: number, error: unknown): void {
    this.#children.push({ spawn, error, calls: this.#calls });
  }

  /**
   * Returns the steps and spawns to name when the handler has thrown this. `final` is a failure because of which the
   * job must not be retried.
   */
  behind(thrown: unknown): { steps: string[]; spawns: number[]; final?: StepFailure } {
    const sources = addWithCauses(new Set(), thrown);
    const steps = this.#steps.filter(({ error }) => sources.has(error));
    const spawns = this.#children.filter(({ error, calls }) => sources.has(error) && calls === this.#calls);
    return {
      steps: [...new Set(steps.filter(({ concurrent }) => concurrent).map(({ name }) => name))].slice(-MAX_NAMED),
      spawns: [...new Set(spawns.map(({ spawn }) => spawn))].slice(-MAX_NAMED),
      final: this.#finalAmong(steps),
    };
  }

  /** `sources` are the failures that the handler's error comes from. */
  #finalAmong(sources: (StepFailure & { calls: number })[]): StepFailure | undefined {
    const isUnhandled = (step: (typeof sources)[number]) => "original" in step && step.calls === this.#calls;
    const wouldRunAgain = (step: (typeof sources)[number]) => step.concurrent || isUnhandled(step);
    const exhausted = sources.find((step) => step.isLastTry && wouldRunAgain(step));
    if (exhausted) return exhausted;
    // A retry can end differently if it calls a failed step again, such as a compensation or a fallback.
    if (sources.some(wouldRunAgain) || this.#steps.some((step) => isUnhandled(step) && !step.isLastTry))
      return undefined;
    return sources[0];
  }
}

function addWithCauses(errors: Set<unknown>, error: unknown): Set<unknown> {
  if (errors.has(error)) return errors;
  errors.add(error);
  if (isError(error) && "cause" in error) addWithCauses(errors, error.cause);
  if (error instanceof AggregateError) for (const inner of error.errors) addWithCauses(errors, inner);
  return errors;
}
