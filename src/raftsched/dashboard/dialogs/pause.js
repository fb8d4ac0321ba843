// The dialog that pauses a job, workflow or queue, with an optional reason.

import { h } from "../lib/dom.js";
import { field } from "../ui/fields.js";
import { openEditor } from "./editor.js";

/** @param {{note: string}} form */
export const noteField = (form) =>
  field("Reason", form, "note", { maxlength: 500, hint: "Optional. It is shown with the pause." });

/**
 * @param {string} name @param {string} effect @param {(note: string) => Promise<unknown>} pause
 * @param {() => Promise<string>} latestNote reads the reason of somebody else's pause, which this one would replace
 */
export const openPauseDialog = (name, effect, pause, latestNote) =>
  openEditor({
    title: `Pause ${name}`,
    noun: "reason for the pause",
    verb: "Pause",
    load: async () => [{ note: await latestNote() }],
    assumed: [{ note: "" }],
    find: ([stored]) => stored,
    formOf: (stored) => ({ note: stored?.note ?? "" }),
    labels: { note: "Reason" },
    body: (form) => [h("p", {}, effect), noteField(form)],
    save: ({ note }) => pause(note),
  });
