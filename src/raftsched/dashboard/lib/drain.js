// Estimates the end of a backlog from its recent sizes.

/** @typedef {{ms: number, size: number}} Sample */

const WINDOW_MS = 20_000;

/**
 * Returns the runs a second by which the backlog shrinks, and the time until it is gone; nothing if it does not shrink.
 * @param {Sample[]} samples at least one, oldest first
 */
export function drain(samples) {
  const last = samples[samples.length - 1];
  // The sizes before the peak say nothing about the way down.
  const peak = samples
    .filter(({ ms }) => ms >= last.ms - WINDOW_MS)
    .reduce((high, one) => (one.size >= high.size ? one : high));
  if (peak === last || !last.size) return undefined;
  const perSecond = ((peak.size - last.size) * 1000) / (last.ms - peak.ms);
  return { perSecond, leftMs: (last.size / perSecond) * 1000 };
}
