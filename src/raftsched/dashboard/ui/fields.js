// Labelled fields for forms.

import { h } from "../lib/dom.js";
import { drawNow } from "../lib/redraw.js";

/** @import {Child, Props} from "../lib/dom.js" */
/**
 * `verbatim` keeps the spaces around an input's text. By default they are dropped, since pasted names often have some.
 * @typedef {Props & {choices?: Record<string, string>, hint?: string, verbatim?: boolean}} Options
 */

/**
 * Returns a <select> if there are `choices`, a <textarea> if there are `rows`, and an <input> otherwise.
 * @param {string} value @param {(value: string) => void} set @param {Options} options
 */
export function control(value, set, { choices, verbatim, ...props }) {
  const trims = !(choices || props.rows || verbatim);
  /** @param {{target: HTMLInputElement}} event */
  const oninput = ({ target }) => set(trims ? target.value.trim() : target.value);
  if (!choices) {
    return h(props.rows ? "textarea" : "input", {
      spellcheck: "false",
      autocapitalize: "none",
      // For the browser, spaces are enough to fill a required input.
      pattern: trims && !!props.required && ".*\\S.*",
      ...props,
      value,
      oninput,
    });
  }
  const options = Object.entries(choices).map(([key, text]) =>
    h("option", { key, value: key, selected: key === value }, text),
  );
  return h("select", { ...props, oninput }, options);
}

/**
 * Returns a field that edits `form[name]`.
 * @template {string} K @param {string} label @param {Record<K, string>} form @param {NoInfer<K>} name @param {Options} options
 */
export function field(label, form, name, { hint, ...options } = {}) {
  const id = `field-${name}`;
  /** @param {string} value */
  const set = (value) => {
    form[name] = value;
    drawNow();
  };
  return h(
    "div.field",
    {},
    h("label", { for: id }, label),
    control(form[name], set, { id, "aria-describedby": hint && `${id}-hint`, ...options }),
    hint && h("p.detail", { id: `${id}-hint` }, hint),
  );
}

/** @param {...Child} content */
export const fields = (...content) => h("div.fields", {}, content);
