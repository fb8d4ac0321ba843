/** Tells whether a call comes from a step's function, or from a spawn's iterable. */

import { AsyncLocalStorage } from "node:async_hooks";

export interface Scope {
  readonly run: object;
  /** The step's own idempotency key, if it has one. */
  readonly key?: string;
}

// Before Node.js 24, each enabled storage slows down every promise of the process. So all runs share one, which is
// enabled only while it has users.
const storage = new AsyncLocalStorage<Scope>();
let users = 0;

export async function within<T>(scope: Scope, work: () => T | Promise<T>): Promise<T> {
  users++;
  try {
    return await storage.run(scope, work);
  } finally {
    if (!--users) storage.disable();
  }
}

/** Returns the scope of the innermost `within` around the caller, if it belongs to this run. */
export function scopeIn(run: object): Scope | undefined {
  const scope = storage.getStore();
  return scope?.run === run ? scope : undefined;
}
