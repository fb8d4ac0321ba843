// The toast that reports an action's outcome. A success disappears by itself, and a failure stays until it is
// dismissed.

import { h } from "../lib/dom.js";
import { redraw } from "../lib/redraw.js";
import { notice } from "./layout.js";

/** @import {Child} from "../lib/dom.js" */

const SHOWN_MS = 8000;

/** @type {Child} */
let message;
let timer = 0;

/** @param {Child} text @param {import("./layout.js").Tone} tone */
export function showToast(text, tone = "good") {
  clearTimeout(timer);
  message = notice(tone, text, undefined, h("button", { onclick: dismissToast }, "Dismiss"));
  if (tone === "good") timer = setTimeout(dismissToast, SHOWN_MS);
  redraw();
}

export function dismissToast() {
  message = undefined;
  redraw();
}

export const toast = () => h("div.toast", { role: "status" }, message);
