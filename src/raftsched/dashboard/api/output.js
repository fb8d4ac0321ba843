// Follows the output of one attempt with long polls, for as long as a visible page shows it.

import { redraw } from "../lib/redraw.js";
import { route } from "../lib/route.js";
import { Terminal } from "../lib/terminal.js";
import { asProblem, call } from "./client.js";
import { live } from "./live.js";
import { session } from "./session.js";

/**
 * `version` changes with each response that has output. `followsEnd` is false while the user has scrolled up.
 * @typedef {{token: string, path: string, terminal: Terminal, version: number, remark: string, pending: boolean,
 *   followsEnd: boolean, stop: AbortController}} Log
 */

const WAIT_S = 10;
const PAUSE_MS = 1000;

/** @type {Log | undefined} */
let shown;

addEventListener("hashchange", () => {
  if (shown?.path !== route().path) close();
});

function close() {
  shown?.stop.abort();
  shown = undefined;
}

export const shownLog = () => shown;

/**
 * Returns what has arrived of an attempt's output, and starts to follow it in place of any other.
 * @param {string} execution_id @param {string} token @param {number} minIndex a Raft index that has the attempt
 */
export function logOf(execution_id, token, minIndex) {
  const { path } = route();
  if (shown?.token === token && shown.path === path) return shown;
  close();
  const stop = new AbortController();
  shown = { token, path, terminal: new Terminal(), version: 0, remark: "", pending: true, followsEnd: true, stop };
  follow(shown, { execution_id, attempt_token: token, min_index: minIndex });
  return shown;
}

/** @param {Log} log @param {Api.Calls["GET /api/executions/{execution_id}/output"]["request"]} request */
async function follow(log, request) {
  const { signal } = log.stop;
  const pause = () => new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
  for (let isFinished = false; !isFinished; redraw()) {
    while (!signal.aborted && !log.pending && (document.hidden || live.frozen)) await pause();
    try {
      const options = { signal, workMs: WAIT_S * 1000 };
      const part = await call("GET /api/executions/{execution_id}/output", request, options);
      if (part.omitted_bytes) log.terminal.markGap(part.omitted_bytes);
      log.terminal.write(part.text);
      if (part.text || part.omitted_bytes) log.version++;
      Object.assign(log, { remark: part.remark, pending: false });
      Object.assign(request, { cursor: part.cursor, wait: `${WAIT_S}s` });
      isFinished = part.is_finished;
    } catch (error) {
      if (signal.aborted) return;
      const { status, message } = asProblem(error);
      if (session.needsToken) return close();
      Object.assign(log, { remark: `The output cannot be read now: ${message}`, pending: false });
      isFinished = status === 403 || status === 404;
      redraw();
      await pause();
    }
  }
}
