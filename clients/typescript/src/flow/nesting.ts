/** Tells whether a call comes from a step's function, from a spawn's iterable, or from the rest of a flow's handler. */

import { AsyncLocalStorage } from "node:async_hooks";

export interface Scope {
  readonly run: object;
  /** The step's own idempotency key, if it has one. */
  readonly key?: string;
}

/** Applies rule J17 to a send, which must await any promise. `handler` is that of a job without a request id. */
export type AdmitSend = (handler?: string) => Promise<void> | undefined;

/** The scope of a flow's handler, outside its steps and spawns. */
interface HandlerScope {
  readonly admitSend: AdmitSend;
}

// Before Node.js 24, each enabled storage slows down every promise of the process. So all runs share one, which is
// enabled only while it has users.
const storage = new AsyncLocalStorage<Scope | HandlerScope>();
let users = 0;

export async function within<T>(scope: Scope | HandlerScope, work: () => T | Promise<T>): Promise<T> {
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
  return scope && "run" in scope && scope.run === run ? scope : undefined;
}

/** Returns the check of the caller's sends, if the caller is a flow's handler. */
export function callersAdmitSend(): AdmitSend | undefined {
  const scope = storage.getStore();
  return scope && "admitSend" in scope ? scope.admitSend : undefined;
}
