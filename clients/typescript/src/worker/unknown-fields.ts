/** Leaves a job whose payload has an unknown field to a worker with newer code (rule W65). */

import { PermanentError, Snooze } from "../failures.js";

const SNOOZE_MS = 5_000;
const CLASS = "raftsched.UnknownField";
/** The issues of Zod 4 and Zod 3 for an unknown key, or an unknown value of an enum or a literal. */
const ZOD_CODES = ["unrecognized_keys", "invalid_value", "invalid_enum_value", "invalid_literal"];
const VALIBOT_CHOICES = ["enum", "picklist", "literal", "variant"];

/** A payload's validation function throws this for a field that it does not know. The job waits for a newer worker. */
export class UnknownField extends Error {
  override name = CLASS;
}

/** Whether a decoder has thrown an UnknownField, or if Zod or Valibot has refused an unknown key or choice. */
function isUnknownField(thrown: unknown): boolean {
  const { name, issues } = Object(thrown);
  if (!Array.isArray(issues)) return name === CLASS;
  return issues.map(Object).some(({ code, discriminator, type, expected }) => {
    if (code) return ZOD_CODES.includes(code) || code === "invalid_union_discriminator" || !!discriminator;
    return VALIBOT_CHOICES.includes(type) || (type === "strict_object" && expected === "never");
  });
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
