/** Notices the calls by which a handler creates jobs that the cluster cannot tell from their repeats (rule J17). */

import { type AdmitSend, callersAdmitSend } from "./nesting.js";

/** The position of the options among the arguments of each method that creates jobs. */
const OPTIONS_AT = new Map<string | symbol, number>([
  ["create", 1],
  ["createMany", 1],
  ["createWorkflow", 1],
  ["send", 2],
  ["sendMany", 2],
]);

type Named = { handler?: string; requestId?: string } | undefined;
type Send = (...given: unknown[]) => Promise<unknown>;

/** Set while a checked method begins, which may call another of them. */
let isAdmitted = false;

/** Makes all clients check the sends that come from the async context of a flow's handler. */
export function checkSendsOfFlows(prototype: object): void {
  for (const name of OPTIONS_AT.keys()) {
    const method: Send = Reflect.get(prototype, name);
    Reflect.set(prototype, name, function (this: object, ...given: unknown[]) {
      const admit = !isAdmitted && callersAdmitSend();
      return admit ? checked(admit, name, given, () => method.apply(this, given)) : method.apply(this, given);
    });
  }
}

/** Returns a view of the client that checks its sends in any context. */
export function withSendChecks<C extends object>(client: C, admit: AdmitSend): C {
  return new Proxy(client, {
    get(_, name) {
      const member = Reflect.get(client, name) as Send | undefined;
      if (!OPTIONS_AT.has(name) || !member) return member;
      return (...given: unknown[]) => checked(admit, name, given, () => member.apply(client, given));
    },
  });
}

function checked(admit: AdmitSend, name: string | symbol, given: unknown[], send: Send): Promise<unknown> {
  const isEmpty = name === "sendMany" && !(given[1] as unknown[] | undefined)?.length;
  const hasId = (given[OPTIONS_AT.get(name) as number] as Named)?.requestId !== undefined;
  const targets = [typeof given[0] === "string" ? { handler: given[0] } : given[0]].flat() as Named[];
  const loose = hasId || isEmpty ? undefined : targets.find((one) => one?.requestId === undefined);
  const admitting = admit(loose && String(loose.handler));
  if (!admitting) return admitted(send);
  const sending: Promise<unknown> = admitting.then(
    () => admitted(send),
    (refusal) => {
      // The worker reports what has ended the run, so a send that nobody awaits must not end the process.
      sending.catch(() => {});
      excuse(refusal);
      throw refusal;
    },
  );
  return sending;
}

/** The refusals of this turn of the event loop. `onUnhandled` listens only while there are any. */
const refusals = new Set<unknown>();

/** Keeps a refusal from ending the process through an async function that nobody awaits, such as a listener. */
function excuse(refusal: unknown): void {
  if (!refusals.size) {
    const others: unknown[] = [];
    const onUnhandled = (reason: unknown) => {
      if (!refusals.has(reason) && process.listenerCount("unhandledRejection") === 1) others.push(reason);
    };
    process.on("unhandledRejection", onUnhandled);
    setImmediate(() => {
      process.off("unhandledRejection", onUnhandled);
      refusals.clear();
      // Node.js now treats these as it would have without the listener.
      for (const reason of others) void Promise.reject(reason);
    });
  }
  refusals.add(refusal);
}

function admitted(send: Send): Promise<unknown> {
  isAdmitted = true;
  try {
    return send();
  } finally {
    isAdmitted = false;
  }
}
