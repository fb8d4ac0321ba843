// Lays out a directed acyclic graph in columns, so that every edge points right and few edges cross.

/**
 * A node's position in the grid. `before` lists its upstreams, and `after` its downstreams.
 * @typedef {{name: string, column: number, row: number, before: Place[], after: Place[]}} Place
 */

const SWEEPS = 2;

/**
 * Returns the nodes' positions, column by column and from top to bottom.
 * @param {{name: string, depends_on: string[]}[]} nodes
 */
export function layers(nodes) {
  /** @type {Place[]} */
  const places = nodes.map(({ name }) => ({ name, column: 0, row: 0, before: [], after: [] }));
  const named = new Map(places.map((place) => [place.name, place]));
  for (const [at, place] of places.entries()) {
    place.before = nodes[at].depends_on.flatMap((name) => named.get(name) ?? []);
    for (const upstream of place.before) upstream.after.push(place);
  }
  const columns = inColumns(places);
  for (const column of columns) align(column, "before");
  for (let sweep = 0; sweep < SWEEPS; sweep++) {
    for (const column of columns.toReversed()) align(column, "after");
    for (const column of columns) align(column, "before");
  }
  const top = Math.min(...columns.map(([first]) => first.row));
  for (const place of places) place.row -= top;
  return columns.flat();
}

/**
 * Puts each node one column after its last upstream, and each root one column before its first downstream.
 * @param {Place[]} places
 */
function inColumns(places) {
  const waiting = new Map(places.map((place) => [place, place.before.length]));
  const ordered = places.filter((place) => !place.before.length);
  for (const place of ordered) {
    for (const next of place.after) {
      next.column = Math.max(next.column, place.column + 1);
      waiting.set(next, Number(waiting.get(next)) - 1);
      if (!waiting.get(next)) ordered.push(next);
    }
  }
  /** @type {Place[][]} */
  const columns = [];
  for (const place of ordered) {
    if (!place.before.length && place.after.length)
      place.column = Math.min(...place.after.map((next) => next.column)) - 1;
    columns[place.column] ??= [];
    columns[place.column].push(place);
  }
  return columns;
}

/**
 * Moves each node towards the mean row of its upstreams or downstreams (the barycentre heuristic). Nodes that would
 * overlap are stacked, and the stack is centred on their target rows.
 * @param {Place[]} column @param {"before" | "after"} side
 */
function align(column, side) {
  for (const place of column) {
    if (place[side].length) place.row = place[side].reduce((rows, { row }) => rows + row, 0) / place[side].length;
  }
  column.sort((one, other) => one.row - other.row);
  /** @type {{top: number, size: number}[]} */
  const stacks = [];
  for (const { row } of column) {
    let stack = { top: row, size: 1 };
    for (let above = stacks.at(-1); above && above.top + above.size > stack.top; above = stacks.at(-1)) {
      const size = above.size + stack.size;
      stack = { top: (above.top * above.size + (stack.top - above.size) * stack.size) / size, size };
      stacks.pop();
    }
    stacks.push(stack);
  }
  let at = 0;
  for (const { top, size } of stacks) {
    for (let step = 0; step < size; step++) column[at++].row = Math.round(top) + step;
  }
}
