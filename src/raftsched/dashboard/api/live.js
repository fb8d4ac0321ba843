// Decides when to refresh the page's data. An open page must put almost no load on the cluster, especially while the
// cluster is busy. So while the cluster is quiet, the loop asks only for the Raft index, and fetches the data when that
// has moved. While the cluster is busy, it polls slowly.

import { redraw } from "../lib/redraw.js";
import { now } from "../lib/time.js";
import { asProblem, call } from "./client.js";
import { status } from "./cluster.js";
import { refresh } from "./readings.js";
import { may } from "./rights.js";
import { session } from "./session.js";

// This leaves half a second for the requests, so that a change appears within two.
const REFRESH_MS = 1500;
const BUSY_REFRESH_MS = 5000;
const BUSY_ENTRIES_PER_S = 20;
const BUSY_READY = 10_000;

export const live = { frozen: false };

let wake = () => {};

export function toggleFrozen() {
  live.frozen = !live.frozen;
  wake();
  redraw();
}

const isSuspended = () => document.hidden || live.frozen;

export async function runRefreshLoop() {
  document.addEventListener("visibilitychange", () => wake());
  let isBusy = false;
  /** @type {ReturnType<typeof status> | undefined} */
  let latest;
  for (;;) {
    // All open pages poll at the same instants, so that a node has to prepare its state for reading only once.
    const intervalMs = isBusy ? BUSY_REFRESH_MS : REFRESH_MS;
    await new Promise((resolve) => setTimeout(resolve, intervalMs - (now() % intervalMs)));
    const before = latest;
    while (isSuspended())
      await new Promise((resolve) => {
        wake = () => resolve(undefined);
      });
    const index = isBusy || session.needsToken || !may("GetStatus") ? undefined : await appliedIndex();
    if (isSuspended()) continue;
    await refresh({ index, isBusy, isDraining: isBusy && hasBacklog(before?.data) });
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
 * Returns the node's Raft index, which every change raises. Returns undefined if the node does not report it; the
 * refresh that follows then detects why.
 */
async function appliedIndex() {
  try {
    return (await call("GET /api/whoami", {})).index;
  } catch (error) {
    asProblem(error);
    return undefined;
  }
}
