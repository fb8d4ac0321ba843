// The dialog that pauses a job, workflow or queue, with an optional reason.

import { h } from "../lib/dom.js";
import { openDialog } from "../ui/dialog.js";
import { field } from "../ui/fields.js";

/** @param {{note: string}} form */
export const noteField = (form) =>
  field("Reason", form, "note", { maxlength: 500, hint: "Optional. It is shown with the pause." });

/** @param {string} name @param {string} effect @param {(note: string) => Promise<unknown>} pause */
export function openPauseDialog(name, effect, pause) {
  const form = { note: "" };
  openDialog({
    title: `Pause ${name}`,
    verb: "Pause",
    body: () => [h("p", {}, effect), noteField(form)],
    submit: () => pause(form.note),
  });
}
