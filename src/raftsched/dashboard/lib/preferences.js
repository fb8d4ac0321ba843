// Remembers the reader's theme and time zone in this browser.

import { redraw } from "./redraw.js";

export const preferences = {
  theme: localStorage.getItem("raftsched.theme") ?? "",
  zone: localStorage.getItem("raftsched.zone") ?? "",
};

/** @param {keyof typeof preferences} name @param {string} value the empty string follows the system */
export function prefer(name, value) {
  preferences[name] = value;
  localStorage.setItem(`raftsched.${name}`, value);
  redraw();
}
