// Asks for the reason of a pause.

import { h } from "../lib/dom.js";
import { ask } from "../ui/dialog.js";
import { field } from "../ui/fields.js";

/** @param {{note: string}} form */
export const noteField = (form) =>
  field("Reason", form, "note", { maxlength: 500, hint: "Optional. Anyone who wonders about the pause will see it." });

/** @param {string} name @param {string} effect @param {(note: string) => Promise<unknown>} pause */
export function askPause(name, effect, pause) {
  const form = { note: "" };
  ask({
    title: `Pause ${name}`,
    verb: "Pause",
    body: () => [h("p", {}, effect), noteField(form)],
    submit: () => pause(form.note),
  });
}
