// Times as elements. Pointing at a time shows its other form.

import { h } from "../lib/dom.js";
import { moment, readerZone, relative } from "../lib/time.js";
import { NOTHING } from "./layout.js";

/** @param {string | null | undefined} time */
export const ago = (time) =>
  time ? h("time", { datetime: time, title: `${moment(time)} (${readerZone()})` }, relative(time)) : NOTHING;

/** @param {string | null | undefined} time */
export const at = (time, zone = readerZone()) =>
  time ? h("time", { datetime: time, title: `${relative(time)} (${time})` }, moment(time, zone)) : NOTHING;
