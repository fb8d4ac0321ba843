// A button for a change that cannot be undone. It asks first.

import { h } from "../lib/dom.js";
import { action } from "../ui/action.js";
import { ask } from "../ui/dialog.js";

/** @param {string} verb @param {string} subject @param {string} effect @param {() => Promise<unknown>} submit */
export function finalQuestion(verb, subject, effect, submit) {
  const body = () => h("p", {}, `${effect} This cannot be undone.`);
  return { title: `${verb} ${subject}?`, verb: `Yes, ${verb.toLowerCase()}`, final: true, body, submit };
}

/**
 * @param {string} verb @param {Api.CallName} needs @param {string} subject @param {string} effect
 * @param {() => Promise<unknown>} submit
 */
export function finalAction(verb, needs, subject, effect, submit) {
  return action(verb, needs, () => ask(finalQuestion(verb, subject, effect, submit)), { look: "bad", about: subject });
}
