// Merges failure groups across API pages. A failure group is the set of failed executions with one cause, and each page
// of the API counts only a part of each group.

import { sum } from "../lib/format.js";
import { iso, ms } from "../lib/time.js";

/**
 * Returns one group for each id, the largest first and the minor ones last.
 * @param {Api.FailureGroup[]} parts from the newest page to the oldest
 */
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
      ...mergedWorkers(same),
      handlers: [...new Set(same.flatMap(({ handlers }) => handlers))],
    }))
    .sort((one, other) => Number(!!one.is_minor) - Number(!!other.is_minor) || other.count - one.count);
}

/** @param {Api.FailureGroup[]} same */
function mergedWorkers(same) {
  const named = same.flatMap(({ workers }) => workers);
  const workers = [...Map.groupBy(named, ({ name }) => name)]
    .map(([name, parts]) => ({ name, count: sum(parts, ({ count }) => count) }))
    .sort((one, other) => other.count - one.count);
  return { workers, worker_count: Math.max(workers.length, ...same.map(({ worker_count }) => worker_count)) };
}
