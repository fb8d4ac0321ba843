/** Notices the calls by which a handler creates jobs that the cluster cannot tell from their repeats (rule J17). */

import type { Client } from "../client.js";

/** The position of the options among the arguments of each method that creates jobs. */
const OPTIONS_AT = new Map<unknown, number>([
  ["create", 1],
  ["createMany", 1],
  ["createWorkflow", 1],
  ["send", 2],
  ["sendMany", 2],
]);

type Named = { handler?: string; requestId?: string } | undefined;

/** Returns a view of the client that calls `admit` before each such call, and awaits the promise that it may return. */
export function withSendChecks(client: Client, admit: (handler: string) => Promise<void> | undefined): Client {
  return new Proxy(client, {
    get(_, name) {
      const [member, at] = [Reflect.get(client, name), OPTIONS_AT.get(name)];
      if (at === undefined || !member) return member;
      return async (...given: unknown[]) => {
        const isEmpty = name === "sendMany" && !(given[1] as unknown[] | undefined)?.length;
        const hasId = (given[at] as Named)?.requestId !== undefined;
        const targets = [typeof given[0] === "string" ? { handler: given[0] } : given[0]].flat() as Named[];
        const loose = hasId || isEmpty ? undefined : targets.find((one) => one?.requestId === undefined);
        const admitting = loose && admit(String(loose.handler));
        if (admitting) await admitting;
        return member.apply(client, given);
      };
    },
  });
}
