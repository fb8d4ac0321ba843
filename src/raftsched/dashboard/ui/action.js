// A button that changes something. Readers without that right do not see it.

import { asProblem } from "../api/client.js";
import { may } from "../api/rights.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { tell } from "./toast.js";

/**
 * @param {string} label @param {Api.CallName} needs
 * @param {() => unknown} act opens a dialog, or makes the change
 * @param {{look?: "primary" | "bad", about?: string}} options `about` tells equal buttons apart for screen readers
 */
export function action(label, needs, act, { look, about } = {}) {
  /** @param {MouseEvent & {currentTarget: HTMLElement}} event */
  async function onclick({ currentTarget: button, detail: clicks }) {
    if (button.ariaDisabled || clicks > 1) return;
    // `disabled` would take the focus away.
    button.ariaDisabled = "true";
    try {
      await act();
    } catch (error) {
      tell(sentence(asProblem(error).message), "bad");
    } finally {
      button.ariaDisabled = null;
    }
  }
  return (
    may(needs) &&
    h("button", { type: "button", class: look, "aria-label": about && `${label} ${about}`, onclick }, label)
  );
}
