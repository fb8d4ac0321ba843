// <time> elements. `ago` shows a relative time and `at` an absolute time, each with the other form as its tooltip.

import { h } from "../lib/dom.js";
import { moment, relative, userZone } from "../lib/time.js";
import { NOTHING } from "./layout.js";

/** @param {string | null | undefined} time */
export const ago = (time) =>
  time ? h("time", { datetime: time, title: `${moment(time)} (${userZone()})` }, relative(time)) : NOTHING;

/** @param {string | null | undefined} time */
export const at = (time, zone = userZone()) =>
  time ? h("time", { datetime: time, title: `${relative(time)} (${time})` }, moment(time, zone)) : NOTHING;
