/** Decides which failures a run has gone past without handling them, by rules J9 to J11, J14 and J15. */

import { isError } from "../failures.js";
import { JournalEntryType } from "../gen/raftsched/v1/child_pb.js";
import { type Call, describe } from "./journal.js";

const MAX_NAMED = 1_000;

export interface StepFailure {
  name: string;
  /** What the handler got. */
  error: unknown;
  /** Whether the journal has answered the call. */
  isRemembered: boolean;
  concurrent: boolean;
  /** Whether the step has a retry policy, which allows no further try. */
  isLastTry?: boolean;
  /** Whether that policy retries such errors, so that only a lack of tries has ended the step. */
  isExhausted?: boolean;
}

/** The failure because of which a retry of the job could not help, or would add tries to a step (rule J15). */
export interface Finality {
  step: StepFailure;
  isHandled: boolean;
}

/** The circumstances in which a handler has thrown. */
interface RunEnd {
  /** Whether it has thrown a snooze while the worker is draining. */
  isHandOver: boolean;
  /** Whether an earlier run got further. */
  isJournalAhead: boolean;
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

  get hasCalls(): boolean {
    return this.#calls > 0;
  }

  onCall(): void {
    this.#calls++;
  }

  onStepFailed(failure: StepFailure): void {
    this.#steps.push({ ...failure, calls: this.#calls });
    this.onFailed({ type: JournalEntryType.STEP, name: failure.name }, failure.isRemembered);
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

  /** Returns the steps and spawns to name when the handler has thrown this, and why the job must not be retried. */
  behind(
    thrown: unknown,
    { isHandOver, isJournalAhead }: RunEnd,
  ): { steps: string[]; spawns: number[]; final?: Finality } {
    const causes = addWithCauses(new Set(), thrown);
    const sources = this.#steps.filter(({ error }) => causes.has(error));
    const isLatest = ({ calls }: { calls: number }) => calls === this.#calls;
    // Any call after a last try may have been its compensation, which a further try would overtake.
    const open = this.#steps.filter((step) =>
      step.concurrent && causes.has(step.error)
        ? isLatest(step) || !step.isLastTry
        : isLatest(step) && !isHandOver && !(step.isRemembered && isJournalAhead),
    );
    const spawns = this.#children.filter((child) => causes.has(child.error) && isLatest(child));
    const exhausted = open.find(({ isLastTry }) => isLastTry);
    // A retry can end differently if it calls a failed step again, such as a compensation or a fallback.
    const step = exhausted ?? (open.length ? undefined : sources[0]);
    return {
      steps: [...new Set(open.map(({ name }) => name))].slice(-MAX_NAMED),
      spawns: [...new Set(spawns.map(({ spawn }) => spawn))].slice(-MAX_NAMED),
      final: step && { step, isHandled: !exhausted },
    };
  }
}

function addWithCauses(errors: Set<unknown>, error: unknown): Set<unknown> {
  if (errors.has(error)) return errors;
  errors.add(error);
  if (isError(error) && "cause" in error) addWithCauses(errors, error.cause);
  if (error instanceof AggregateError) for (const inner of error.errors) addWithCauses(errors, inner);
  return errors;
}
