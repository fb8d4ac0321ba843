// Estimates when a backlog will be drained, from its recent sizes.

/** @typedef {{ms: number, size: number}} Sample */

const WINDOW_MS = 20_000;

/**
 * Returns the backlog's drain rate in executions per second, and the time until it is empty. Returns undefined if the
 * backlog is empty or not shrinking.
 * @param {Sample[]} samples at least one, oldest first
 */
export function drain(samples) {
  const last = samples[samples.length - 1];
  // The rate is measured from the peak, because earlier samples show the backlog growing.
  const peak = samples
    .filter(({ ms }) => ms >= last.ms - WINDOW_MS)
    .reduce((high, one) => (one.size >= high.size ? one : high));
  if (peak === last || !last.size) return undefined;
  const perSecond = ((peak.size - last.size) * 1000) / (last.ms - peak.ms);
  return { perSecond, leftMs: (last.size / perSecond) * 1000 };
}
