// The dialog that sends a suspended execution a signal that it waits for.

import { change } from "../api/change.js";
import { action } from "../ui/action.js";
import { requireJson, visible } from "../ui/data.js";
import { openDialog } from "../ui/dialog.js";
import { field } from "../ui/fields.js";
import { isSleep } from "../ui/status.js";
import { showToast } from "../ui/toast.js";

/** @param {Api.Execution} run */
export function signalAction({ execution_id, waiting }) {
  if (!waiting?.signal || isSleep(waiting.signal)) return undefined;
  return action(
    "Send signal",
    "SignalJob",
    () => openSignalDialog(execution_id, [waiting.signal, ...(waiting.other_signals ?? [])]),
    {
      variant: "primary",
    },
  );
}

/** @param {string | null} execution_id @param {string[]} signals */
function openSignalDialog(execution_id, signals) {
  const form = { signal: signals[0], value: "" };
  const choices = signals.length > 1 && Object.fromEntries(signals.map((name) => [name, name]));
  async function submit() {
    // The JSON is sent as text, because parsing it would round large numbers.
    const value_text = form.value.trim();
    if (value_text) requireJson(value_text, "value");
    const { existed } = await change("POST /api/executions/{execution_id}:signal", {
      execution_id,
      signal: form.signal,
      ...(value_text && { value_text, encoding: "JSON" }),
    });
    const signal = `signal “${visible(form.signal)}”`;
    showToast(existed ? `The ${signal} had this value already.` : `Sent the ${signal} to execution ${execution_id}.`);
  }
  openDialog({
    title: choices ? "Send a signal" : `Send the signal “${form.signal}”`,
    verb: "Send",
    body: () => [
      choices && field("Signal", form, "signal", { choices }),
      field("Value", form, "value", { rows: 4, hint: "Optional JSON. It cannot be changed later." }),
    ],
    submit,
  });
}
