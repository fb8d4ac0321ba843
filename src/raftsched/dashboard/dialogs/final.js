// The button and confirmation dialog for a change that cannot be undone.

import { h } from "../lib/dom.js";
import { action } from "../ui/action.js";
import { openDialog } from "../ui/dialog.js";

/** @param {string} verb @param {string} subject @param {string} effect @param {() => Promise<unknown>} submit */
export function confirmationDialog(verb, subject, effect, submit) {
  const body = () => h("p", {}, `${effect} This cannot be undone.`);
  return { title: `${verb} ${subject}?`, verb: `Yes, ${verb.toLowerCase()}`, final: true, body, submit };
}

/**
 * @param {string} verb @param {Api.CallName} needs @param {string} subject @param {string} effect
 * @param {() => Promise<unknown>} submit
 */
export function irreversibleAction(verb, needs, subject, effect, submit) {
  return action(verb, needs, () => openDialog(confirmationDialog(verb, subject, effect, submit)), {
    variant: "bad",
    about: subject,
  });
}
