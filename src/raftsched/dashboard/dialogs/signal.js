// The dialog that sends a suspended execution the signal that it waits for.

import { change } from "../api/change.js";
import { action } from "../ui/action.js";
import { requireJson } from "../ui/data.js";
import { openDialog } from "../ui/dialog.js";
import { field } from "../ui/fields.js";

/** @param {Api.Execution} run */
export function signalAction({ execution_id, waiting }) {
  if (!waiting?.signal) return undefined;
  return action("Send signal", "SignalJob", () => openSignalDialog(execution_id, waiting.signal), {
    variant: "primary",
  });
}

/** @param {string | null} execution_id @param {string} signal */
function openSignalDialog(execution_id, signal) {
  const form = { value: "" };
  async function submit() {
    // The JSON is sent as text, because parsing it would round large numbers.
    const value_text = form.value.trim();
    if (value_text) requireJson(value_text, "value");
    await change("POST /api/executions/{execution_id}:signal", {
      execution_id,
      signal,
      ...(value_text && { value_text, encoding: "JSON" }),
    });
  }
  openDialog({
    title: `Send the signal “${signal}”`,
    verb: "Send",
    body: () => field("Value", form, "value", { rows: 4, hint: "Optional JSON. It cannot be changed later." }),
    submit,
  });
}
