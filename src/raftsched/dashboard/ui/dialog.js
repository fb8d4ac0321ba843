// A modal form. It stays open, with its input, if the API refuses the change.

import { asProblem } from "../api/client.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { redraw } from "../lib/redraw.js";
import { notice, prose } from "./layout.js";
import { tell } from "./toast.js";

/**
 * @typedef {object} Question
 * @property {string} title
 * @property {() => import("../lib/dom.js").Child} body
 * @property {string} verb the label of the button that confirms
 * @property {() => Promise<unknown>} submit
 * @property {() => boolean} [ready]
 * @property {boolean} [final] the change cannot be undone
 * @property {boolean} [broad]
 */

/** @type {Question & {key: number, closed: AbortController, busy?: boolean, refusal?: string} | undefined} */
let current;
let asked = 0;

/**
 * Opens a dialog, and returns a signal of its closing.
 * @param {Question} question
 */
export function ask(question) {
  current = { ...question, key: ++asked, closed: new AbortController() };
  redraw();
  return current.closed.signal;
}

export const closeDialog = () => document.querySelector("dialog")?.close();

export function dialog() {
  if (!current) return undefined;
  const shown = current;
  const onclose = () => {
    shown.closed.abort();
    if (current === shown) current = undefined;
    redraw();
  };
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    if (!shown.busy) submit(shown);
  };
  /** @param {HTMLDialogElement} element */
  const mounted = (element) => element.showModal();
  return h(
    "dialog",
    { key: shown.key, class: shown.broad && "broad", "aria-label": shown.title, mounted, onclose },
    h(
      "form.stack",
      { onsubmit },
      h("h2", {}, shown.title),
      shown.body(),
      h(
        "div.verdict.stack",
        {},
        shown.refusal && h("div", { role: "alert" }, notice("bad", prose(shown.refusal))),
        h(
          "div.row",
          {},
          h("button", { type: "button", onclick: closeDialog }, "Close"),
          h(
            "button.primary",
            { class: shown.final && "bad", disabled: shown.ready?.() === false, "aria-disabled": shown.busy },
            shown.verb,
          ),
        ),
      ),
    ),
  );
}

/** @param {NonNullable<typeof current>} shown */
async function submit(shown) {
  shown.busy = true;
  redraw();
  try {
    await shown.submit();
    if (current === shown) closeDialog();
  } catch (error) {
    shown.refusal = sentence(asProblem(error).message);
    if (current !== shown) tell(shown.refusal, "bad");
  } finally {
    shown.busy = false;
    redraw();
  }
}
