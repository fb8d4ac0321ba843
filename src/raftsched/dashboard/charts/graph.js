// A workflow's graph. It scrolls like any other box, and a refresh touches only the steps that changed.

import { h } from "../lib/dom.js";
import { layers } from "../lib/layers.js";
import { isPhone } from "../lib/screen.js";
import { ICONS } from "../ui/icon.js";
import { rove } from "../ui/roving.js";
import { look } from "../ui/status.js";

/** @import {Place} from "../lib/layers.js" */

/**
 * A step's size, the distances between layers and between the steps of a layer, and the place of a step's texts.
 * A graph of more than `layers` or `abreast` is unreadable when it is shrunk. It becomes a map: steps without names,
 * stretched to the frame.
 */
const ACROSS = {
  width: 168,
  height: 46,
  layer: 216,
  beside: 60,
  margin: 16,
  nameX: 32,
  iconY: 15,
  layers: 12,
  abreast: 16,
};
// On a phone the graph runs downwards, where the page has room.
const DOWN = { width: 132, height: 46, layer: 74, beside: 140, margin: 8, nameX: 9, iconY: 24, layers: 30, abreast: 4 };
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
        onkeydown: rove,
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

/** Scrolls the graph, but not the page, to the selected step if that is out of sight. */
function reveal() {
  const frame = document.querySelector(".graph");
  const node = frame?.querySelector('[tabindex="0"]')?.getBoundingClientRect();
  if (!frame || !node) return;
  const { left, right, top, bottom } = frame.getBoundingClientRect();
  if (node.left < left || node.right > right) frame.scrollLeft += (node.left + node.right - left - right) / 2;
  if (node.top < top || node.bottom > bottom) frame.scrollTop += (node.top + node.bottom - top - bottom) / 2;
}

/** @param {Api.NodeRun[]} nodes @param {string} shape @param {Geometry} geometry */
function layOut(nodes, shape, geometry) {
  const places = layers(nodes);
  const corners = places.map((place) => corner(place, geometry));
  return {
    shape,
    geometry,
    places,
    width: Math.max(0, ...corners.map(([x]) => x)) + geometry.width + geometry.margin,
    height: Math.max(0, ...corners.map(([, y]) => y)) + geometry.height + geometry.margin,
    isLarge: places.some(({ column, row }) => column >= geometry.layers || row >= geometry.abreast),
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
 * Swaps a pair for a graph that runs downwards: between x and y, and along and across the edges.
 * @param {Geometry} geometry @param {number} first @param {number} second
 */
function turned(geometry, first, second) {
  return geometry === DOWN ? [second, first] : [first, second];
}

/** @param {Place} place @param {Geometry} geometry */
function corner({ column, row }, geometry) {
  const { margin, layer, beside } = geometry;
  return turned(geometry, margin + column * layer, margin + row * beside);
}

/** @param {Place} place @param {Geometry} geometry */
function edgesTo(place, geometry) {
  return place.before.map((upstream) => edge(upstream, place, geometry)).join("");
}

/** @param {Place} from @param {Place} to @param {Geometry} geometry */
function edge(from, to, geometry) {
  const { margin, layer, beside } = geometry;
  const [length, breadth] = turned(geometry, geometry.width, geometry.height);
  const gap = layer - length;
  /** @param {number} along @param {number} across */
  const point = (along, across) => turned(geometry, along, across).join(" ");
  /** @param {number} drop */
  const bend = (drop) => `c${point(gap / 2, 0)} ${point(gap / 2, drop)} ${point(gap, drop)}`;
  const start = `M${point(margin + from.column * layer + length, margin + from.row * beside + breadth / 2)}`;
  const drop = (to.row - from.row) * beside;
  if (to.column === from.column + 1) return start + bend(drop);
  // A longer edge runs between two rows, so that it does not seem to end at the steps on its way.
  const aside = drop < 0 ? -beside / 2 : beside / 2;
  return `${start}${bend(aside)}l${point((to.column - from.column - 1) * layer - gap, 0)}${bend(drop - aside)}`;
}

/**
 * @param {Place} place @param {{status: string | null, isSelected: boolean, isTabStop: boolean}} state
 * @param {(name: string) => void} select
 */
function box(place, { status, isSelected, isTabStop }, select) {
  const { name } = place;
  const { width, height, nameX, iconY } = layout.geometry;
  const { tone, shape, label } = look(status);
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
