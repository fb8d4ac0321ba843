// The button that ends a pace, an open circuit breaker or an ejection.

import { change } from "../api/change.js";
import { plural } from "../lib/format.js";
import { action } from "../ui/action.js";
import { showToast } from "../ui/toast.js";

/** @param {string} scope "handler", "queue", "tenant" or "worker" @param {string} name */
export function closeCircuitButton(scope, name) {
  async function close() {
    const { closed } = await change("POST /api/circuits:close", { [scope]: name });
    showToast(closed === 0 ? "No circuit was open." : `Closed ${closed ? plural(closed, "circuit") : "the circuits"}.`);
  }
  return action("Close circuit", "CloseCircuits", close, { about: `of the ${scope} ${name}` });
}
