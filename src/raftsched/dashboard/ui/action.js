// A button that makes a change. It is hidden from users whose role does not allow the change.

import { asProblem } from "../api/client.js";
import { may } from "../api/rights.js";
import { session } from "../api/session.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { showToast } from "./toast.js";

/**
 * @param {string} label @param {Api.CallName} needs the API call that the user must be allowed to make
 * @param {() => unknown} act opens a dialog, or makes the change
 * @param {{variant?: "primary" | "bad", about?: string}} options `about` names the target, for screen readers
 */
export function action(label, needs, act, { variant, about } = {}) {
  /** @param {MouseEvent & {currentTarget: HTMLElement}} event */
  async function onclick({ currentTarget: button, detail: clicks }) {
    if (button.ariaDisabled || clicks > 1) return;
    // The attribute `disabled` would remove the focus from the button.
    button.ariaDisabled = "true";
    const { user } = session;
    try {
      await act();
    } catch (error) {
      const { message } = asProblem(error);
      if (session.user === user) showToast(sentence(message), "bad");
    } finally {
      button.ariaDisabled = null;
    }
  }
  return (
    may(needs) &&
    h("button", { type: "button", class: variant, "aria-label": about && `${label} ${about}`, onclick }, label)
  );
}
