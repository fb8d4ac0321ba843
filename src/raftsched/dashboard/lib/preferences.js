// Stores the user's theme and time zone in the browser's local storage.

import { redraw } from "./redraw.js";

export const preferences = {
  theme: localStorage.getItem("raftsched.theme") ?? "",
  zone: localStorage.getItem("raftsched.zone") ?? "",
};

/** @param {keyof typeof preferences} name @param {string} value the empty string means the system's setting */
export function prefer(name, value) {
  preferences[name] = value;
  localStorage.setItem(`raftsched.${name}`, value);
  redraw();
}
