// Draws a workflow's dependency graph as SVG. The graph scrolls like any other box, and a refresh updates only the
// steps that changed.

import { h } from "../lib/dom.js";
import { layers } from "../lib/layers.js";
import { isPhone } from "../lib/screen.js";
import { ICONS } from "../ui/icon.js";
import { moveFocus } from "../ui/roving.js";
import { appearance } from "../ui/status.js";

/** @import {Place} from "../lib/layers.js" */

/**
 * The geometry of a left-to-right graph, in pixels: a step's size, the spacing of layers (`layer`) and of the steps in
 * a layer (`rowSpacing`), and the positions of a step's name and icon.
 * A graph with more than `layers` layers or `maxRows` rows is unreadable when it is scaled to fit. It is then drawn as
 * a minimap: steps without names, stretched to fill the frame.
 */
const ACROSS = {
  width: 168,
  height: 46,
  layer: 216,
  rowSpacing: 60,
  margin: 16,
  nameX: 32,
  iconY: 15,
  layers: 12,
  maxRows: 16,
};
// On a phone the graph runs from top to bottom, because the screen is narrow.
const DOWN = {
  width: 132,
  height: 46,
  layer: 74,
  rowSpacing: 140,
  margin: 8,
  nameX: 9,
  iconY: 24,
  layers: 30,
  maxRows: 4,
};
const NAME_LENGTH = 18;

/** @typedef {typeof ACROSS} Geometry */

let layout = layOut([], "", ACROSS);
/** @type {string | undefined} */
let revealed;

/**
 * @param {Api.NodeRun[]} nodes
 * @param {{selected?: string, select: (name: string) => void, whole: boolean}} options `whole` shrinks it to fit
 */
export function graph(nodes, { selected, select, whole }) {
  const shape = nodes.map(({ name, depends_on }) => `${name}:${depends_on}`).join(" ");
  const geometry = isPhone() ? DOWN : ACROSS;
  if (shape !== layout.shape || geometry !== layout.geometry) layout = layOut(nodes, shape, geometry);
  const { places, width, height, edges, boxes } = layout;
  const statuses = new Map(nodes.map(({ name, status }) => [name, status]));
  const chosen = places.find(({ name }) => name === selected);
  const isMap = whole && layout.isLarge;
  if (revealed !== `${selected} ${whole}`) queueMicrotask(reveal);
  revealed = `${selected} ${whole}`;

  /** @param {Place} place */
  function cachedBox(place) {
    const state = {
      status: statuses.get(place.name) ?? null,
      isSelected: place === chosen,
      isTabStop: place === (chosen ?? places[0]),
    };
    const signature = Object.values(state).join();
    if (boxes.get(place)?.signature !== signature) boxes.set(place, { signature, view: box(place, state, select) });
    return boxes.get(place)?.view;
  }
  return h(
    "div.graph",
    { class: isMap ? "map" : whole && "whole", mounted: reveal },
    h(
      "svg",
      {
        width,
        height,
        viewBox: `0 0 ${width} ${height}`,
        preserveAspectRatio: isMap && "none",
        role: "listbox",
        "aria-label": "Steps",
        onkeydown: moveFocus,
      },
      edges,
      chosen &&
        h("path.edge.near", {
          d: edgesTo(chosen, geometry) + chosen.after.map((next) => edge(chosen, next, geometry)).join(""),
        }),
      places.map(cachedBox),
    ),
  );
}

/** Scrolls the graph, but not the page, to the selected step if that step is out of view. */
function reveal() {
  const frame = document.querySelector(".graph");
  const node = frame?.querySelector('[tabindex="0"]')?.getBoundingClientRect();
  if (!frame || !node) return;
  const { left, right, top, bottom } = frame.getBoundingClientRect();
  if (node.left < left || node.right > right) frame.scrollLeft += (node.left + node.right - left - right) / 2;
  if (node.top < top || node.bottom > bottom) frame.scrollTop += (node.top + node.bottom - top - bottom) / 2;
}

/**
 * Computes the positions and edges of a graph.
 * @param {Api.NodeRun[]} nodes @param {string} shape the steps and their upstreams as text, which is the cache key
 * @param {Geometry} geometry
 */
function layOut(nodes, shape, geometry) {
  const places = layers(nodes);
  const corners = places.map((place) => corner(place, geometry));
  return {
    shape,
    geometry,
    places,
    width: Math.max(0, ...corners.map(([x]) => x)) + geometry.width + geometry.margin,
    height: Math.max(0, ...corners.map(([, y]) => y)) + geometry.height + geometry.margin,
    isLarge: places.some(({ column, row }) => column >= geometry.layers || row >= geometry.maxRows),
    edges: h(
      "g",
      {},
      places.map((place) => h("path.edge", { d: edgesTo(place, geometry) })),
    ),
    /** @type {Map<Place, {signature: string, view: import("../lib/dom.js").View}>} */
    boxes: new Map(),
  };
}

/**
 * Converts between (along the edges, across the edges) and (x, y): swaps the pair if the graph runs top to bottom.
 * @param {Geometry} geometry @param {number} first @param {number} second
 */
function orient(geometry, first, second) {
  return geometry === DOWN ? [second, first] : [first, second];
}

/** @param {Place} place @param {Geometry} geometry */
function corner({ column, row }, geometry) {
  const { margin, layer, rowSpacing } = geometry;
  return orient(geometry, margin + column * layer, margin + row * rowSpacing);
}

/** @param {Place} place @param {Geometry} geometry */
function edgesTo(place, geometry) {
  return place.before.map((upstream) => edge(upstream, place, geometry)).join("");
}

/** @param {Place} from @param {Place} to @param {Geometry} geometry */
function edge(from, to, geometry) {
  const { margin, layer, rowSpacing } = geometry;
  const [length, breadth] = orient(geometry, geometry.width, geometry.height);
  const gap = layer - length;
  /** @param {number} along @param {number} across */
  const point = (along, across) => orient(geometry, along, across).join(" ");
  /** @param {number} drop */
  const bend = (drop) => `c${point(gap / 2, 0)} ${point(gap / 2, drop)} ${point(gap, drop)}`;
  const start = `M${point(margin + from.column * layer + length, margin + from.row * rowSpacing + breadth / 2)}`;
  const drop = (to.row - from.row) * rowSpacing;
  if (to.column === from.column + 1) return start + bend(drop);
  // An edge that skips layers runs between two rows, so that it does not seem to end at the steps that it passes.
  const aside = drop < 0 ? -rowSpacing / 2 : rowSpacing / 2;
  return `${start}${bend(aside)}l${point((to.column - from.column - 1) * layer - gap, 0)}${bend(drop - aside)}`;
}

/**
 * @param {Place} place @param {{status: string | null, isSelected: boolean, isTabStop: boolean}} state
 * @param {(name: string) => void} select
 */
function box(place, { status, isSelected, isTabStop }, select) {
  const { name } = place;
  const { width, height, nameX, iconY } = layout.geometry;
  const { tone, shape, label } = appearance(status);
  const short = name.length > NAME_LENGTH ? `${name.slice(0, NAME_LENGTH - 8)}…${name.slice(-6)}` : name;
  return h(
    "g.node",
    {
      key: name,
      class: tone,
      transform: `translate(${corner(place, layout.geometry).join(" ")})`,
      role: "option",
      "aria-selected": isSelected,
      tabindex: isTabStop ? 0 : -1,
      onfocus: () => select(name),
      onclick: () => select(name),
    },
    h("title", {}, `${name}: ${label}`),
    h("rect", { width, height, rx: 8 }),
    h("path.icon", { d: ICONS[shape], transform: `translate(9 ${iconY})` }),
    h("text", { x: nameX, y: 20 }, short),
    h("text.state", { x: 32, y: 35 }, label),
  );
}
