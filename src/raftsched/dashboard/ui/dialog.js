// A modal dialog with a form. If the API rejects the change, the dialog stays open and keeps its input. The
// error is shown until the user changes the input.

import { asProblem } from "../api/client.js";
import { session } from "../api/session.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { drawNow, redraw } from "../lib/redraw.js";
import { notice, prose } from "./layout.js";
import { showToast } from "./toast.js";

/**
 * @typedef {object} DialogOptions
 * @property {string} title
 * @property {() => import("../lib/dom.js").Child} body
 * @property {string} verb the label of the submit button
 * @property {() => Promise<unknown>} submit
 * @property {() => boolean} [ready] whether the submit button is enabled
 * @property {boolean} [final] the change cannot be undone
 * @property {boolean} [broad] use a wide dialog
 */

/** @type {DialogOptions & {key: number, closed: AbortController, busy?: boolean, refusal?: string} | undefined} */
let current;
let openedCount = 0;

/**
 * Opens a dialog, and returns a signal that aborts when the dialog closes. Call it before awaiting anything: the user
 * could open another dialog meanwhile, which this one would replace.
 * @param {DialogOptions} options
 */
export function openDialog(options) {
  current?.closed.abort();
  current = { ...options, key: ++openedCount, closed: new AbortController() };
  const { signal } = current.closed;
  drawNow();
  return signal;
}

export function closeDialog() {
  // Unlike a removal of the element, this returns the focus to the button that opened the dialog.
  document.querySelector("dialog")?.close();
  current?.closed.abort();
  current = undefined;
  redraw();
}

export function dialog() {
  if (!current) return undefined;
  const shown = current;
  const onclose = () => {
    if (current === shown) closeDialog();
  };
  const oninput = () => {
    shown.refusal = undefined;
    redraw();
  };
  /** @param {Event} event */
  const onsubmit = (event) => {
    event.preventDefault();
    if (!shown.busy) submit(shown);
  };
  /** @param {HTMLDialogElement} element */
  const mounted = (element) => element.isConnected && element.showModal();
  return h(
    "dialog",
    { key: shown.key, class: shown.broad && "broad", "aria-label": shown.title, mounted, onclose },
    h(
      "form.stack",
      { onsubmit, oninput, onkeydown: ignoreRepeat },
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
            {
              class: shown.final && "bad",
              disabled: shown.ready?.() === false,
              "aria-disabled": shown.busy,
              onclick: ignoreRepeat,
            },
            shown.verb,
          ),
        ),
      ),
    ),
  );
}

/**
 * Keeps a double click, or an Enter key that is held down, from submitting again before the user has read the response.
 * @param {MouseEvent | KeyboardEvent} event
 */
function ignoreRepeat(event) {
  const repeats = "key" in event ? event.key === "Enter" && event.repeat : event.detail > 1;
  if (repeats && !(event.target instanceof HTMLTextAreaElement)) event.preventDefault();
}

/** @param {NonNullable<typeof current>} shown */
async function submit(shown) {
  const { user } = session;
  shown.busy = true;
  shown.refusal = undefined;
  redraw();
  try {
    await shown.submit();
    if (current === shown) closeDialog();
  } catch (error) {
    shown.refusal = sentence(asProblem(error).message);
    if (current !== shown && session.user === user) showToast(shown.refusal, "bad");
  } finally {
    shown.busy = false;
    redraw();
  }
}
