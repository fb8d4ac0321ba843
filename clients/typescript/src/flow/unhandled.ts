/** Decides which failures a run has gone past without handling them, by rules J9 to J11, J14 and J15. */

import { isError, WaitTimeout } from "../failures.js";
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
  nested: boolean;
  /** Whether `error` was rebuilt without its class. */
  lacksClass?: boolean;
  /** Whether the step has a retry policy, which allows no further try. */
  isLastTry?: boolean;
}

export class Unhandled {
  /** Counts the run's calls. Each failure and the last wait have the count of their moment as `calls`. */
  #calls = 0;
  readonly #steps: (StepFailure & { calls: number })[] = [];
  readonly #children: { spawn: number; error: unknown; calls: number }[] = [];
  #lastWait = { failedSpawns: [] as number[], calls: 0 };
  /** The spawns whose failures a wait has reported, and the spawns that the handler has attended to. */
  readonly #failed = new Set<number>();
  readonly #noticed = new Set<number>();
  /** The steps and waits whose latest calls have failed or timed out, by their descriptions. */
  readonly #latest = new Map<string, { step: string; remembered: boolean; calls: number }>();
  /** Whether a step or a spawn has thrown a snooze. */
  hasCallSnoozed = false;

  constructor(private readonly strict: boolean) {}

  onCall(): void {
    this.#calls++;
  }

  onStepFailed(failure: StepFailure): void {
    this.#steps.push({ ...failure, calls: this.#calls });
    if (!failure.nested) this.onFailed({ type: JournalEntryType.STEP, name: failure.name }, !("original" in failure));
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

  onWait(failedSpawns: number[]): void {
    this.#lastWait = { failedSpawns, calls: this.#calls };
    for (const spawn of failedSpawns) this.#failed.add(spawn);
  }

  onNoticed(spawn: number): void {
    this.#noticed.add(spawn);
  }

  /** The spawns with failed children that no code has looked at. */
  get ignoredSpawns(): number[] {
    return this.strict ? [] : [...this.#failed].filter((spawn) => !this.#noticed.has(spawn));
  }

  /**
   * Returns the steps and spawns to name when the handler has thrown this. `unrecognized` is a step whose error an
   * earlier run has caught, and which this run may have let pass only because the error has lost its class.
   * `final` is a failure because of which the job must not be retried.
   */
  behind(thrown: unknown): { steps: string[]; spawns: number[]; unrecognized?: string; final?: StepFailure } {
    const sources = addWithCauses(new Set(), thrown);
    // An outer step fails after its inner step, and its original error leads to the inner step's.
    for (const step of this.#steps.toReversed()) {
      if (sources.has(step.error) && "original" in step) addWithCauses(sources, step.original);
    }
    let steps = this.#steps.filter(({ error }) => sources.has(error));
    const final = this.#finalAmong(steps);
    const unrecognized = this.strict ? undefined : steps.find(({ lacksClass }) => lacksClass)?.name;
    let spawns = this.#children
      .filter(({ error, calls }) => sources.has(error) && (!this.strict || calls === this.#calls))
      .map(({ spawn }) => spawn);
    if (this.strict) steps = steps.filter(({ concurrent }) => concurrent);
    else if (!steps.length && !spawns.length && ![...sources].some((error) => error instanceof WaitTimeout)) {
      steps = this.#steps.filter(({ calls }) => calls > this.#lastWait.calls);
      spawns = this.#lastWait.failedSpawns;
    }
    const mayBeHandled = steps.filter((step) => !("original" in step) || step.concurrent || step.calls < this.#calls);
    return {
      steps: [...new Set(mayBeHandled.map(({ name }) => name))].slice(-MAX_NAMED),
      spawns: [...new Set([...spawns, ...this.ignoredSpawns])].slice(-MAX_NAMED),
      unrecognized,
      final,
    };
  }

  /** `sources` are the failures that the handler's error comes from. */
  #finalAmong(sources: (StepFailure & { calls: number })[]): StepFailure | undefined {
    const isUnhandled = (step: (typeof sources)[number]) => "original" in step && step.calls === this.#calls;
    const wouldRunAgain = (step: (typeof sources)[number]) => !this.strict || step.concurrent || isUnhandled(step);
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
