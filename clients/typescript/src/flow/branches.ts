/**
 * Tells the handler's own calls from those of its concurrent branches (rule J19).
 *
 * A call is the handler's *own* if the handler awaits it directly, or through other functions, but not as one of several
 * promises in `Promise.all`, `allSettled` or `any`. JavaScript has no tasks, so only the async stack trace can tell.
 */

/** Marks the handler's end of an async stack trace. */
export async function awaitRaftschedHandler<T>(running: Promise<T>): Promise<T> {
  return await running;
}

/** Who awaits the running code. */
export interface Awaiters {
  /** Whether the handler does. False if the engine cannot tell, as for a callback of a timer or a queue. */
  reachesHandler: boolean;
  isHandlersOwn: boolean;
  /** Whether an error of this code is on its way to a `Promise.all`, which would leave its other promises behind. */
  isInPromiseAll: boolean;
  /** Whether nothing awaits that `Promise.all`, as after it has rejected. */
  isAbandoned: boolean;
}

export function awaiters(): Awaiters {
  const frames = asyncStack();
  const end = frames.findIndex((frame) => frame.getFunctionName() === awaitRaftschedHandler.name);
  return {
    reachesHandler: end >= 0,
    isHandlersOwn: end >= 0 && frames.slice(0, end).every((frame) => typeof frame.getPromiseIndex?.() !== "number"),
    isInPromiseAll: frames.some((frame) => frame.isPromiseAll?.()),
    isAbandoned: end < 0 && !!frames.at(-1)?.isPromiseAll?.(),
  };
}

function asyncStack(): NodeJS.CallSite[] {
  const { prepareStackTrace, stackTraceLimit } = Error;
  // Unlike an assignment, this does not throw under --frozen-intrinsics.
  Reflect.set(Error, "prepareStackTrace", (_: Error, frames: NodeJS.CallSite[]) => frames);
  Reflect.set(Error, "stackTraceLimit", Infinity);
  const { stack } = new Error();
  Reflect.set(Error, "prepareStackTrace", prepareStackTrace);
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  return Array.isArray(stack) ? stack : [];
}
