// The button and confirmation dialog for a change that cannot be undone.

import { h } from "../lib/dom.js";
import { action } from "../ui/action.js";
import { openDialog } from "../ui/dialog.js";
import { cleanupWarning } from "./cleanups.js";

/**
 * @param {string} verb @param {string} subject @param {string} effect @param {() => Promise<unknown>} submit
 * @param {() => Api.Execution[] | undefined} cancelled the executions that the change cancels; undefined while they load
 */
export function confirmationDialog(verb, subject, effect, submit, cancelled = () => []) {
  const cleanups = () => cleanupWarning(cancelled() ?? []);
  const body = () => [h("p", {}, `${effect} This cannot be undone.`), cleanups().notice];
  const ready = () => !!cancelled() && !cleanups().pending;
  return { title: `${verb} ${subject}?`, verb: `Yes, ${verb.toLowerCase()}`, final: true, body, ready, submit };
}

/**
 * @param {string} verb @param {Api.CallName} needs @param {string} subject @param {string} effect
 * @param {() => Promise<unknown>} submit @param {() => Api.Execution[] | undefined} [cancelled]
 */
export function irreversibleAction(verb, needs, subject, effect, submit, cancelled) {
  return action(verb, needs, () => openDialog(confirmationDialog(verb, subject, effect, submit, cancelled)), {
    variant: "bad",
    about: subject,
  });
}
