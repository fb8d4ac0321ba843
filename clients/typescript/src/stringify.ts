/** Lets `JSON.stringify` accept the API's messages, whose 64-bit numbers are `bigint`. */

/** Returns an object's properties, with each `bigint`, also in a list or map, as a decimal string. */
export function withoutBigints(object: object): Record<string, unknown> {
  return Object.fromEntries(Object.entries(object).map(([name, value]) => [name, converted(value)]));
}

/** Gives the message, and every message within it, a `toJSON` that is not enumerable. */
export function addToJson(value: unknown): void {
  if (!isContainer(value)) return;
  if ("$typeName" in value) Object.defineProperty(value, "toJSON", { value: toJSON, writable: true });
  for (const part of Object.values(value)) addToJson(part);
}

function toJSON(this: object) {
  return withoutBigints(this);
}

function converted(value: unknown): unknown {
  if (typeof value === "bigint") return String(value);
  if (Array.isArray(value)) return value.map(converted);
  return isContainer(value) ? withoutBigints(value) : value;
}

function isContainer(value: unknown): value is object {
  return typeof value === "object" && value !== null && !ArrayBuffer.isView(value) && !(value instanceof Date);
}
