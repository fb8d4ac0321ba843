// Decides when to refresh the page's data. An open page must put almost no load on the cluster, especially while the
// cluster is busy. So the loop waits for an event from the change feed while the cluster is quiet, and polls slowly
// while it is busy.

import { redraw } from "../lib/redraw.js";
import { now } from "../lib/time.js";
import { status } from "./cluster.js";
import { refresh } from "./readings.js";
import { credentials, session } from "./session.js";

const REFRESH_MS = 2000;
const BUSY_REFRESH_MS = 5000;
// The page refreshes after this time even without an event, because workers and nodes connect and disconnect without
// one.
const EVENT_TIMEOUT_MS = 8000;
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

const isSuspended = () => document.hidden || live.frozen;

export async function runRefreshLoop() {
  document.addEventListener("visibilitychange", interrupt);
  let isBusy = false;
  /** @type {ReturnType<typeof status> | undefined} */
  let latest;
  for (;;) {
    // All open pages poll at the same instants, so that a node has to prepare its state for reading only once.
    const intervalMs = isBusy ? BUSY_REFRESH_MS : REFRESH_MS;
    await new Promise((resolve) => setTimeout(resolve, intervalMs - (now() % intervalMs)));
    const before = latest;
    if (before?.data && !isBusy && !isSuspended()) await nextEvent(before.data.applied_index);
    while (isSuspended())
      await new Promise((resolve) => {
        wake = () => resolve(undefined);
      });
    await refresh(isBusy && hasBacklog(before?.data));
    latest = session.needsToken ? undefined : { ...status() };
    isBusy = !!before && !!latest && wasBusy(before, latest);
  }
}

/** @param {Api.GetStatusResponse | undefined} cluster */
const hasBacklog = (cluster) => !!cluster?.queues.some(({ ready }) => ready > BUSY_READY);

/**
 * Whether the cluster applied many log entries, or was draining a backlog, between two status responses.
 * @param {ReturnType<typeof status>} before @param {ReturnType<typeof status>} after
 */
function wasBusy(before, after) {
  if (!before.data || !after.data) return false;
  const entries = after.data.applied_index - before.data.applied_index;
  const seconds = Math.max(after.readMs - before.readMs, REFRESH_MS) / 1000;
  const isDraining = entries > seconds && hasBacklog(after.data);
  return isDraining || entries > seconds * BUSY_ENTRIES_PER_S;
}

/**
 * Waits for the first event after a Raft index, or for the timeout. Uses fetch, because EventSource cannot send a
 * token.
 * @param {number} index
 */
async function nextEvent(index) {
  listening = new AbortController();
  const timer = setTimeout(interrupt, EVENT_TIMEOUT_MS);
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
    // The stream was closed or has failed. The refresh that follows detects whether the node is down.
    if (!(error instanceof TypeError || listening.signal.aborted)) throw error;
  } finally {
    clearTimeout(timer);
    listening.abort();
  }
}
