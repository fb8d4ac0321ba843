// Adds up failure groups, of which each page of the API counts a part.

import { sum } from "../lib/format.js";
import { iso, ms } from "../lib/time.js";

/** @param {Api.FailureGroup[]} parts from the newest page to the oldest */
export function mergedGroups(parts) {
  return [...Map.groupBy(parts, ({ id }) => id).values()]
    .map((same) => ({
      ...same[0],
      count: sum(same, ({ count }) => count),
      dead_letters: sum(same, ({ dead_letters }) => dead_letters),
      first_time: iso(Math.min(...same.map(({ first_time }) => ms(first_time ?? 0)))),
      steps: [
        ...Map.groupBy(
          same.flatMap(({ steps }) => steps),
          (one) => `${one.workflow_id} ${one.step}`,
        ).values(),
      ].map(([newest]) => newest),
      handlers: [...new Set(same.flatMap(({ handlers }) => handlers))],
    }))
    .sort((one, other) => other.count - one.count);
}
