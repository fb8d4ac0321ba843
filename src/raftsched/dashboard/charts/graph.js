// A workflow's graph. It scrolls like any other box, and a refresh touches only the steps that changed.

import { h } from "../lib/dom.js";
import { layers } from "../lib/layers.js";
import { ICONS } from "../ui/icon.js";
import { rove } from "../ui/roving.js";
import { look } from "../ui/status.js";

/** @import {Place} from "../lib/layers.js" */

const WIDTH = 168;
const HEIGHT = 46;
const COLUMN = WIDTH + 48;
const ROW = HEIGHT + 14;
const MARGIN = 16;
const NAME_LENGTH = 18;
// A larger graph is unreadable when it is shrunk, so it becomes a map: steps without names, stretched to the frame.
const READABLE = { width: 12 * COLUMN, height: 16 * ROW };

let layout = layOut([], "");
/** @type {string | undefined} */
let revealed;

/**
 * @param {Api.NodeRun[]} nodes
 * @param {{selected?: string, select: (name: string) => void, whole: boolean}} options `whole` shrinks it to fit
 */
export function graph(nodes, { selected, select, whole }) {
  const shape = nodes.map(({ name, depends_on }) => `${name}:${depends_on}`).join(" ");
  if (shape !== layout.shape) layout = layOut(nodes, shape);
  const { places, width, height, edges, boxes } = layout;
  const statuses = new Map(nodes.map(({ name, status }) => [name, status]));
  const chosen = places.find(({ name }) => name === selected);
  const isMap = whole && (width > READABLE.width || height > READABLE.height);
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
        "aria-label": "Nodes",
        onkeydown: rove,
      },
      edges,
      chosen && h("path.edge.near", { d: edgesTo(chosen) + chosen.after.map((next) => edge(chosen, next)).join("") }),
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

/** @param {Api.NodeRun[]} nodes @param {string} shape */
function layOut(nodes, shape) {
  const places = layers(nodes);
  return {
    shape,
    places,
    width: Math.max(0, ...places.map(x)) + WIDTH + MARGIN,
    height: Math.max(0, ...places.map(y)) + HEIGHT + MARGIN,
    edges: h(
      "g",
      {},
      places.map((place) => h("path.edge", { d: edgesTo(place) })),
    ),
    /** @type {Map<Place, {signature: string, view: import("../lib/dom.js").View}>} */
    boxes: new Map(),
  };
}

/** @param {Place} place */
function x(place) {
  return MARGIN + place.column * COLUMN;
}

/** @param {Place} place */
function y(place) {
  return MARGIN + Math.round(place.row * ROW);
}

/** @param {Place} place */
function edgesTo(place) {
  return place.before.map((upstream) => edge(upstream, place)).join("");
}

/** @param {Place} from @param {Place} to */
function edge(from, to) {
  const gap = COLUMN - WIDTH;
  /** @param {number} drop */
  const bend = (drop) => `c${gap / 2} 0 ${gap / 2} ${drop} ${gap} ${drop}`;
  const start = `M${x(from) + WIDTH} ${y(from) + HEIGHT / 2}`;
  const drop = y(to) - y(from);
  if (to.column === from.column + 1) return start + bend(drop);
  // A longer edge runs between two rows, so that it does not seem to end at the steps on its way.
  const aside = drop < 0 ? -ROW / 2 : ROW / 2;
  return `${start}${bend(aside)}H${x(to) - gap}${bend(drop - aside)}`;
}

/**
 * @param {Place} place @param {{status: string | null, isSelected: boolean, isTabStop: boolean}} state
 * @param {(name: string) => void} select
 */
function box(place, { status, isSelected, isTabStop }, select) {
  const { name } = place;
  const { tone, shape, label } = look(status);
  const short = name.length > NAME_LENGTH ? `${name.slice(0, NAME_LENGTH - 8)}…${name.slice(-6)}` : name;
  return h(
    "g.node",
    {
      key: name,
      class: tone,
      transform: `translate(${x(place)} ${y(place)})`,
      role: "option",
      "aria-selected": isSelected,
      tabindex: isTabStop ? 0 : -1,
      onfocus: () => select(name),
      onclick: () => select(name),
    },
    h("title", {}, `${name}: ${label}`),
    h("rect", { width: WIDTH, height: HEIGHT, rx: 8 }),
    h("path.icon", { d: ICONS[shape], transform: "translate(9 15)" }),
    h("text", { x: 32, y: 20 }, short),
    h("text.state", { x: 32, y: 35 }, label),
  );
}
