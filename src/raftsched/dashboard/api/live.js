// Decides when to refresh. An open page must cost the cluster next to nothing, above all while the cluster is busy.

import { redraw } from "../lib/redraw.js";
import { now } from "../lib/time.js";
import { status } from "./cluster.js";
import { refresh } from "./readings.js";
import { credentials, session } from "./session.js";

const PACE_MS = 2000;
const BUSY_PACE_MS = 5000;
// Workers and nodes come and go without an event.
const QUIET_MS = 8000;
const BUSY_ENTRIES_PER_S = 20;
const BUSY_READY = 10_000;

export const live = { frozen: false };

let listening = new AbortController();
let wake = () => {};

export function toggleFrozen() {
  live.frozen = !live.frozen;
  interrupt();
  redraw();
}

function interrupt() {
  listening.abort();
  wake();
}

const isResting = () => document.hidden || live.frozen;

export async function keepFresh() {
  document.addEventListener("visibilitychange", interrupt);
  let isBusy = false;
  /** @type {ReturnType<typeof status> | undefined} */
  let latest;
  for (;;) {
    // All open pages ask at the same instants, so that a node prepares its state for reading once for them all.
    const paceMs = isBusy ? BUSY_PACE_MS : PACE_MS;
    await new Promise((resolve) => setTimeout(resolve, paceMs - (now() % paceMs)));
    const before = latest;
    if (before?.data && !isBusy && !isResting()) await nextEvent(before.data.applied_index);
    while (isResting())
      await new Promise((resolve) => {
        wake = () => resolve(undefined);
      });
    await refresh(isBusy && hasBacklog(before?.data));
    latest = session.needsToken ? undefined : { ...status() };
    isBusy = !!before && !!latest && wasBusy(before, latest);
  }
}

/** @param {Api.GetStatusResponse | undefined} seen */
const hasBacklog = (seen) => !!seen?.queues.some(({ ready }) => ready > BUSY_READY);

/** @param {ReturnType<typeof status>} before @param {ReturnType<typeof status>} after */
function wasBusy(before, after) {
  if (!before.data || !after.data) return false;
  const entries = after.data.applied_index - before.data.applied_index;
  const seconds = Math.max(after.readMs - before.readMs, PACE_MS) / 1000;
  const isDraining = entries > seconds && hasBacklog(after.data);
  return isDraining || entries > seconds * BUSY_ENTRIES_PER_S;
}

/**
 * Returns at the first event after an index, or when it is time to look anyway. EventSource cannot send a token.
 * @param {number} index
 */
async function nextEvent(index) {
  listening = new AbortController();
  const timer = setTimeout(interrupt, QUIET_MS);
  try {
    const url = `${session.url}/api/events?counts_only=true&after_index=${index}`;
    const { body } = await fetch(url, { headers: credentials(), cache: "no-store", signal: listening.signal });
    const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
    for (let text = ""; reader && !/"events":\s*\[\s*{/.test(text); ) {
      const { done, value } = await reader.read();
      if (done) return;
      text += value;
    }
  } catch (error) {
    // The stream was closed or broke. The refresh that follows finds out whether the node is gone.
    if (!(error instanceof TypeError || listening.signal.aborted)) throw error;
  } finally {
    clearTimeout(timer);
    listening.abort();
  }
}
