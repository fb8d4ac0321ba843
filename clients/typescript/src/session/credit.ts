/** Flow control: decides how many executions the worker asks for on each stream. */

import { nowMs } from "./clock.js";
import { TICK_MS } from "./shared.js";
import type { Credit, Stream } from "./stream.js";

/** `freeSlots` is negative while executions wait for a slot. `Prefetch.estimate` describes the other fields. */
export interface Demand {
  freeSlots: number;
  wanted: number;
  tolerated: number;
}

/**
 * Returns the credit that each stream should have, with the home last. The home gets one execution for each free slot,
 * plus the prefetch. While the home is quiet, each other stream gets one of the free slots, so that a lone job starts
 * on the node that has created it (rule W46).
 */
export function planCredit(usable: readonly Stream[], home: Stream, demand: Demand): Map<Stream, Credit> {
  const { wanted, tolerated } = demand;
  const plan = new Map<Stream, Credit>();
  let free = demand.freeSlots;
  let unassigned = usable.reduce((left, { credit }) => left - credit.total, free + tolerated);
  for (const stream of usable) {
    if (stream === home) continue;
    const isEligible = !stream.isSuspect;
    const keeps = isEligible && stream.credit.total === 1 && free + tolerated > 1;
    let gets = isEligible && !home.intervalMs && free > 1;
    // A short job soon returns its slot, which saves withdrawing one from the home.
    if (gets && !stream.credit.total && --unassigned < 0) gets = nowMs() >= stream.lastBatchMs + TICK_MS;
    const total = Number(keeps || gets);
    plan.set(stream, { total, slots: total });
    free -= total;
  }
  let { total } = home.credit;
  if (total > free + tolerated || total < free + wanted) total = Math.max(0, free + wanted);
  return plan.set(home, { total, slots: Math.min(total, Math.max(0, free)) });
}
