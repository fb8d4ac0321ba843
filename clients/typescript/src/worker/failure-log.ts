/** Limits the log lines for failed attempts, of which there can be thousands in a second. */

const PERIOD_MS = 10_000;
/** Beyond this many lines in a period, only the first failure of each kind is logged, and the others are counted. */
const MAX_LINES = 60;

export class FailureLog {
  /** The kinds of this period, each with the number of its failures that were not logged. */
  readonly #omitted = new Map<string, number>();
  #lines = 0;
  #timer?: NodeJS.Timeout;

  constructor(private readonly warn: (text: string) => void) {}

  add(kind: string, text: () => string): void {
    this.#timer ??= setTimeout(() => this.endPeriod(), PERIOD_MS).unref();
    const omitted = this.#omitted.get(kind);
    const omits = omitted !== undefined && this.#lines >= MAX_LINES;
    this.#omitted.set(kind, omits ? omitted + 1 : 0);
    if (omits) return;
    this.#lines++;
    this.warn(text());
  }

  endPeriod(): void {
    for (const [kind, count] of this.#omitted) if (count) this.warn(`${count} more attempts failed: ${kind}`);
    this.#omitted.clear();
    this.#lines = 0;
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }
}
