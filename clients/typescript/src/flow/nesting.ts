/** Tells whether a call comes from a step's function, or from a spawn's iterable. */

import { AsyncLocalStorage } from "node:async_hooks";

// Before Node.js 24, each enabled storage slows down every promise of the process. So all runs share one, which is
// enabled only while it has users.
const storage = new AsyncLocalStorage<object>();
let users = 0;

export async function within<T>(owner: object, work: () => T | Promise<T>): Promise<T> {
  users++;
  try {
    return await storage.run(owner, work);
  } finally {
    if (!--users) storage.disable();
  }
}

/** Whether the innermost `within` around the caller has this owner. */
export function isWithin(owner: object): boolean {
  return storage.getStore() === owner;
}
