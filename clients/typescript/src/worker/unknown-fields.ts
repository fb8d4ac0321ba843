/** Leaves a job whose payload has an unknown field to a worker with newer code (rule W65). */

import { PermanentError, Snooze } from "../failures.js";

const SNOOZE_MS = 5_000;
const CLASS = "raftsched.UnknownField";

/** A payload's validation function throws this for a field that it does not know. The job waits for a newer worker. */
export class UnknownField extends Error {
  override name = CLASS;
}

/** Whether a decoder has thrown an UnknownField, or the error of a strict object schema of Zod or Valibot. */
function isUnknownField(thrown: unknown): boolean {
  const { name, issues } = Object(thrown);
  if (!Array.isArray(issues)) return name === CLASS;
  return issues.some(
    (issue) => issue?.code === "unrecognized_keys" || (issue?.type === "strict_object" && issue.expected === "never"),
  );
}

/** Returns the outcome of an attempt whose payload its decoder has refused. */
export function refusal(thrown: unknown): Error {
  const text = `the payload does not fit the handler: ${thrown}`;
  if (!isUnknownField(thrown)) return new PermanentError(text);
  // Zod's message is indented JSON, and `why` shows only the first line.
  const outcome = new Snooze(SNOOZE_MS, text.replace(/\s+/g, " "));
  outcome.name = CLASS;
  return outcome;
}
