/** Helpers for tests of flows in the test harness. */

import { task, Worker } from "raftsched";

/** Runs attempts of one execution, each with its own code. */
export function execution(options) {
  const [journal, lines, flow] = [[], [], task("flow", options)];
  const run = (code, options) =>
    new Worker({ logger: { info() {}, warn: (line) => lines.push(line) } })
      .handle(flow, (_, execution) => code(execution))
      .test(flow, null, { journal, ...options });
  return { journal, lines, run };
}

/** Returns a promise with a method that resolves it. */
export function gate() {
  let open;
  return Object.assign(
    new Promise((resolve) => {
      open = resolve;
    }),
    { open },
  );
}
