// Follows the output of one attempt with long polls, for as long as a visible page shows it.

import { plural } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { route } from "../lib/route.js";
import { Terminal } from "../lib/terminal.js";
import { asProblem, call } from "./client.js";
import { live } from "./live.js";
import { session } from "./session.js";

/**
 * `text` is the output as it has arrived, with a line for each gap, and `terminal` has the part that fits on a page.
 * `version` changes with each response that has output. `followsEnd` is false while the user has scrolled up.
 * @typedef {{token: string, path: string, text: string, terminal: Terminal, version: number, remark: string,
 *   pending: boolean, followsEnd: boolean, stop: AbortController}} Log
 */

const WAIT_S = 10;
const PAUSE_MS = 1000;
// A node keeps far less, so only a page that follows a running attempt can reach this.
const KEPT_CHARACTERS = 8_000_000;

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
  shown = {
    token,
    path,
    text: "",
    terminal: new Terminal(),
    version: 0,
    remark: "",
    pending: true,
    followsEnd: true,
    stop,
  };
  follow(shown, { execution_id, attempt_token: token, min_index: minIndex });
  return shown;
}

/** @param {Log} log @param {string} text @param {number} omittedBytes the size of the gap before `text` */
function extend(log, text, omittedBytes) {
  if (omittedBytes) log.terminal.markGap(omittedBytes);
  log.terminal.write(text);
  log.text += (omittedBytes ? `\n[${plural(omittedBytes, "byte")} omitted]\n` : "") + text;
  if (log.text.length > KEPT_CHARACTERS) {
    const part = KEPT_CHARACTERS / 4;
    log.text = `${log.text.slice(0, part)}\n[output omitted]\n${log.text.slice(-part)}`;
  }
  log.version++;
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
      if (part.text || part.omitted_bytes) extend(log, part.text, part.omitted_bytes);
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
