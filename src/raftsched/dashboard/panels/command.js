// Shows the payload of a shell job as the command that it describes, and warns of its standard error.
// cli/worker/shell_payload.py defines the format.

import { openAlerts } from "../api/cluster.js";
import { h } from "../lib/dom.js";
import { listed } from "../lib/format.js";
import { SHELL_HANDLER } from "../lib/host-status.js";
import { block, dataCard, dataOf, visible } from "../ui/data.js";
import { card, code, facts, notice } from "../ui/layout.js";

/** @typedef {{command: string, stdin?: unknown, env?: Record<string, unknown> | null, user?: unknown}} Command */

const COMMAND_KEYS = ["command", "stdin", "env", "user", "hidden"];

/**
 * Returns undefined for another handler, and for a payload that the parts of a command would not show in full.
 * @param {Api.Job | Api.Execution} owner @returns {Command | undefined}
 */
export function commandOf(owner) {
  if (owner.handler !== SHELL_HANDLER) return undefined;
  try {
    const data = dataOf(owner, "payload");
    const bytes = data?.form === "Base64" && Uint8Array.from(atob(data.text), (one) => one.charCodeAt(0));
    const found = JSON.parse(bytes ? new TextDecoder().decode(bytes) : (data?.text ?? ""));
    const isValid = typeof found.command === "string" && typeof (found.env ?? {}) === "object";
    return isValid && Object.keys(found).every((key) => COMMAND_KEYS.includes(key)) ? found : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Returns a notice if a job or an execution has an open alert about standard error.
 * @param {"job_id" | "execution_id"} field @param {string | null} id
 */
export function standardErrorNotice(field, id) {
  const alert = openAlerts().data?.items.find((one) => one.kind === "STANDARD_ERROR" && one[field] === id);
  return alert && notice("warn", alert.message, h("span.clamped", {}, visible(alert.error)));
}

/** @param {unknown} value */
const asText = (value) => visible(typeof value === "string" ? value : JSON.stringify(value));

/** @param {Api.Job | Api.Execution} owner @param {string} [note] */
export function payloadCard(owner, note) {
  const shell = commandOf(owner);
  if (!shell) return dataCard("Payload", dataOf(owner, "payload"), note);
  const { RAFTSCHED_REPORT_STDERR: reports, RAFTSCHED_HARMLESS_STATUS: harmless, ...variables } = shell.env ?? {};
  const lines = Object.entries(variables).map(([name, value]) =>
    h("div", {}, code(`${visible(name)}=${asText(value)}`)),
  );
  return card(
    "Command",
    undefined,
    block(visible(shell.command)),
    facts({
      User: shell.user ? asText(shell.user) : "The worker's own",
      Arguments: "hidden" in shell && "Hidden, because your role may neither create nor run the jobs of this queue",
      Input: !!shell.stdin && block(asText(shell.stdin)),
      Variables: lines.length > 0 && lines,
      "Standard error": reports !== undefined && (asText(reports) === "1" ? "Is reported" : "Is not reported"),
      "Harmless exit status": !!harmless && listed(asText(harmless).split(","), "or"),
    }),
    note && h("p.detail", {}, note),
  );
}
