/** Lets a step that follows another at once begin without a claim of its own (rule J23). */

import { createHash } from "node:crypto";

/** A completion stands for a claim for this long after its response. A cancel takes longer to be confirmed. */
const AT_ONCE_MS = 1;
/** A try that runs for this long is claimed after all, so that the journal shows it. */
const LONG_MS = 100;

/** The latest completion of one run that stands for a claim, and the try that has begun on it. */
export class Unclaimed {
  /** Set by a step's success, and cleared by the run's next request. */
  #next?: { seed: string; untilMs: number };
  /** Set from the start of such a try until its claim or completion. `sending` never rejects. */
  #unsent?: { claim(): Promise<unknown>; timer: NodeJS.Timeout; sending?: Promise<unknown> };

  constructor(private readonly runKey: string) {}

  onCompleted(seed: string): void {
    this.#next = seed ? { seed, untilMs: performance.now() + AT_ONCE_MS } : undefined;
  }

  onRequest(): void {
    this.#next = undefined;
  }

  /** Returns the step's idempotency key if a completion stands for its claim. `claim` sends that claim after all. */
  begin(name: string, claim: () => Promise<unknown>): string | undefined {
    const next = this.#next;
    this.#next = undefined;
    if (!next || performance.now() >= next.untilMs) return undefined;
    this.#unsent = { claim, timer: setTimeout(() => this.claimNow(), LONG_MS).unref() };
    return `${this.runKey}-${createHash("sha256").update(`${next.seed}${name}`).digest("hex").slice(0, 16)}`;
  }

  /** Records the try that has begun without a claim, if there is one and it has no completion. */
  claimNow(): Promise<unknown> | undefined {
    const unsent = this.#unsent;
    // The try has begun, so a refusal changes nothing.
    if (unsent) unsent.sending ??= Promise.allSettled([unsent.claim()]);
    return unsent?.sending;
  }

  /** Call this when that try needs its claim no more. */
  end(): void {
    clearTimeout(this.#unsent?.timer);
    this.#unsent = undefined;
  }
}
