/** Encodes and decodes payloads and results. Bytes are unchanged, a string is text, and any other value is JSON. */

import { PermanentError, ResultTooLarge } from "./failures.js";

const MAX_RESULT_BYTES = 64 << 10;

/** Turns the bytes of a payload or result into a value, or throws. */
export type Decoder<T> = (encoded: Uint8Array) => T;

export const bytes: Decoder<Uint8Array> = (encoded) => encoded;

export const text: Decoder<string> = (encoded) => new TextDecoder("utf-8", { ignoreBOM: true }).decode(encoded);

/**
 * Returns a decoder for JSON. Empty input decodes to `undefined`. Pass a function, such as a schema's `parse`, to
 * validate the value too.
 *
 * @example json<{ name: string }>()
 */
export function json<T = unknown>(check: (value: unknown) => T = (value) => value as T): Decoder<T> {
  return (encoded) => check(encoded.length ? JSON.parse(new TextDecoder().decode(encoded)) : undefined);
}

export function encode(value: unknown): { payload: Uint8Array; contentType: string } {
  if (value === undefined) return { payload: new Uint8Array(), contentType: "" };
  if (value instanceof Uint8Array) return { payload: value, contentType: "" };
  if (typeof value === "string") return { payload: Buffer.from(value), contentType: "text/plain; charset=utf-8" };
  return { payload: Buffer.from(JSON.stringify(value)), contentType: "application/json" };
}

/** Encodes a handler's result. Throws a PermanentError if the result is not JSON or is too large. */
export function encodeResult(value: unknown): Uint8Array {
  let result: Uint8Array;
  try {
    result = encode(value).payload;
  } catch (error) {
    throw new PermanentError(`the result is not JSON: ${error}`);
  }
  if (result.length > MAX_RESULT_BYTES) {
    throw new ResultTooLarge(
      `the result has ${result.length} bytes, and the limit is ${MAX_RESULT_BYTES}: store it elsewhere`,
    );
  }
  return result;
}
