/** Encodes and decodes payloads and results. Bytes are unchanged, a string is text, and any other value is JSON. */

import { isBoxedPrimitive, isDate, isNativeError, isUint8Array } from "node:util/types";
import { PermanentError, ResultTooLarge } from "./failures.js";
import { ResultEncoding as Encoding } from "./gen/raftsched/v1/execution_pb.js";

export const MAX_PAYLOAD_BYTES = 4 << 20;
export const MAX_RESULT_BYTES = 4 << 20;
export const MAX_STEP_BYTES = 1 << 20;
/** The limit for signals and dedup keys. */
const MAX_SMALL_RESULT_BYTES = 64 << 10;
const UTF8 = new TextDecoder("utf-8", { ignoreBOM: true });
const UTF8_WITHOUT_BOM = new TextDecoder();
/** The start of what may be a large integer. A `number` holds every integer of up to 15 digits. */
const LONG_NUMBER = /(?<![\d."])\d{16}/;

/** Turns the bytes of a payload or result into a value, or throws. */
export type Decoder<T> = (encoded: Uint8Array) => T;

export interface Encoded {
  readonly data: Uint8Array;
  readonly encoding: Encoding;
}

export const NO_VALUE: Encoded = { data: new Uint8Array(), encoding: Encoding.UNSPECIFIED };
export const CONTENT_TYPES: Partial<Record<Encoding, string>> = {
  [Encoding.TEXT]: "text/plain; charset=utf-8",
  [Encoding.JSON]: "application/json",
};

/** The decoders that `json` has made, each with its validation function. */
const jsonChecks = new WeakMap<Decoder<unknown>, (value: unknown) => unknown>();

export const bytes: Decoder<Uint8Array> = (encoded) => encoded;

export const text: Decoder<string> = (encoded) => UTF8.decode(encoded);

/**
 * Returns a decoder for JSON. Empty input decodes to `undefined`. Pass a function, such as a schema's `parse`, to
 * validate the value too.
 *
 * @example json<{ name: string }>()
 */
export function json<T = unknown>(check: (value: unknown) => T = (value) => value as T): Decoder<T> {
  const decoder: Decoder<T> = (encoded) => check(parse(encoded));
  jsonChecks.set(decoder, check);
  return decoder;
}

/** Encodes a value. If it is known that `json()` will read it, a string becomes JSON too. */
export function encode(value: unknown, reader?: Decoder<unknown>): Encoded {
  if (value === undefined) return NO_VALUE;
  if (isUint8Array(value)) return { data: value, encoding: Encoding.BYTES };
  if (typeof value === "string" && !(reader && jsonChecks.has(reader))) {
    return { data: Buffer.from(value), encoding: Encoding.TEXT };
  }
  return { data: Buffer.from(stringify(value)), encoding: Encoding.JSON };
}

/** Writes JSON, with a Uint8Array as base64. A Buffer keeps the form of its own `toJSON`, which `Buffer.from` reads. */
function stringify(value: unknown): string {
  const plain = JSON.stringify(value);
  const changed = changedPart(value);
  if (changed)
    throw new TypeError(`value${changed}, which JSON cannot hold; convert it to plain objects, arrays or strings`);
  // A replacer is slow, so it is used only if the text has what a Uint8Array becomes without one.
  if (!/\{("0":|\})/.test(plain)) return plain;
  return JSON.stringify(value, (_, part) => (isUint8Array(part) ? Buffer.from(part).toString("base64") : part));
}

/** Names a part whose content JSON would lose, as in ".rows[2] is NaN". The value must have no cycle. */
function changedPart(value: unknown): string | undefined {
  if (typeof value === "number") return Number.isFinite(value) ? undefined : ` is ${value}`;
  if (typeof value !== "object" || !value || isUint8Array(value) || isBoxedPrimitive(value)) return undefined;
  if (isDate(value) && Number.isNaN(value.getTime())) return " is an invalid Date";
  if (typeof (value as { toJSON?: unknown }).toJSON === "function") return undefined;
  if (Array.isArray(value)) {
    for (let index = 0; index < value.length; index++) {
      const changed = changedPart(value[index]);
      if (changed) return `[${index}]${changed}`;
    }
    return undefined;
  }
  const names = Object.keys(value);
  if (!names.length || Symbol.iterator in value || isNativeError(value)) {
    const type = Object.prototype.toString.call(value).slice(8, -1);
    if (type !== "Object") return ` is of the type ${type}`;
    if (!names.length && hasMethods(value)) return ` is a ${value.constructor.name} without public fields`;
  }
  if (hasPrivateFields(Object.getPrototypeOf(value))) return ` is a ${value.constructor.name} with private fields`;
  for (const name of names) {
    const changed = changedPart((value as Record<string, unknown>)[name]);
    if (changed) return `.${name}${changed}`;
  }
  return undefined;
}

/** Whether an object's class has methods or accessors, through which it may show private state. */
function hasMethods(value: object): boolean {
  const prototype = Object.getPrototypeOf(value);
  // A plain object's prototype has none of its own, in any realm.
  if (!prototype || !Object.getPrototypeOf(prototype)) return false;
  return Object.getOwnPropertyNames(prototype).some((name) => name !== "constructor");
}

/** A use of a private field, also as TypeScript and esbuild compile it for older engines. A method's call is none. */
const PRIVATE_FIELD = /\bthis\.#[\w$]+(?![\w$(])|(?:__classPrivateFieldGet\)?\(this, \w+, "f"|__privateGet\(this)/;
const privateByPrototype = new WeakMap<object, boolean>();

/** Whether a class or one of its bases has private fields. Only their source tells. */
function hasPrivateFields(prototype: object | null): boolean {
  if (!prototype || prototype === Object.prototype) return false;
  let has = privateByPrototype.get(prototype);
  if (has === undefined) {
    has = PRIVATE_FIELD.test(String(prototype.constructor)) || hasPrivateFields(Object.getPrototypeOf(prototype));
    privateByPrototype.set(prototype, has);
  }
  return has;
}

/** Encodes a handler's result. Throws a PermanentError if the result is not JSON or is too large. */
export function encodeResult(value: unknown, reader?: Decoder<unknown>, maxBytes = MAX_SMALL_RESULT_BYTES): Encoded {
  let result: Encoded;
  try {
    result = encode(value, reader);
  } catch (error) {
    throw new PermanentError(`the result is not JSON: ${error}`);
  }
  if (result.data.length > maxBytes) {
    throw new ResultTooLarge(
      `the result has ${result.data.length} bytes, and the limit is ${maxBytes}: store it elsewhere`,
    );
  }
  return result;
}

export function isJson(contentType: string): boolean {
  return /^\s*(application\/|[^;]*\+)json\s*(;|$)/i.test(contentType);
}

export function decodePayload<T>(decode: Decoder<T>, data: Uint8Array, contentType: string): T {
  if (decode === text && isJson(contentType)) return unquoted(data) as T;
  return /^\s*text\//i.test(contentType) ? decodeText(decode, data, () => true) : decode(data);
}

export function decodeResult<T>(decode: Decoder<T>, data: Uint8Array, encoding = Encoding.UNSPECIFIED): T {
  if (encoding === Encoding.BYTES) return decode(data);
  if (encoding === Encoding.TEXT) return decodeText(decode, data, (value) => typeof value === "object" && !!value);
  if (encoding === Encoding.UNSPECIFIED) return data.length ? decodeText(decode, data, () => true) : decode(data);
  if (decode === text) return unquoted(data) as T;
  return decode(decode === bytes && encoding === Encoding.JSON_BYTES ? Buffer.from(unquoted(data), "base64") : data);
}

/** Decodes a value that is the same for every attempt, so its error is permanent. */
export function decodeStored<T>(owner: string, decode: Decoder<T>, data: Uint8Array, encoding?: Encoding): T {
  try {
    return decodeResult(decode, data, encoding);
  } catch (error) {
    throw new PermanentError(`the value of ${owner} does not fit its decoder: ${error}`);
  }
}

/**
 * Decodes what was sent as text. For `json()`, text that parses is ambiguous: it is a string, or JSON that its sender
 * has stringified. `isStringified` decides, and the other reading is used if the validation refuses the first.
 */
function decodeText<T>(decode: Decoder<T>, data: Uint8Array, isStringified: (parsed: unknown) => boolean): T {
  const check = jsonChecks.get(decode) as ((value: unknown) => T) | undefined;
  if (!check) return decode(data);
  const parsed = parseIfJson(data);
  if (parsed === undefined) return check(text(data));
  const errors = [];
  for (const read of isStringified(parsed) ? [parse, text] : [text, parse]) {
    try {
      return check(read(data));
    } catch (error) {
      // Without a validation, the other reading would pass, and a string would arrive in place of an object.
      if (error instanceof RoundedInteger && typeof parsed === "object") throw error;
      errors.push(error);
    }
  }
  throw errors[0];
}

function unquoted(data: Uint8Array): string {
  const parsed = parseIfJson(data);
  return typeof parsed === "string" ? parsed : text(data);
}

class RoundedInteger extends RangeError {}

/** Parses JSON. Throws a RangeError for an integer that would arrive as another. */
function parse(data: Uint8Array): unknown {
  if (!data.length) return undefined;
  const document = UTF8_WITHOUT_BOM.decode(data);
  const value = JSON.parse(document);
  const rounded = LONG_NUMBER.test(document) && roundedInteger(document);
  if (rounded) {
    throw new RoundedInteger(
      `JavaScript would round the integer ${rounded}; send it as a string, or decode the bytes yourself`,
    );
  }
  return value;
}

/**
 * Returns the first integer in valid JSON that a `number` changes. Node 20 shows a reviver no source text.
 *
 * A `number` keeps an integer if it is written with the same digits again. So whatever JavaScript writes passes.
 */
function roundedInteger(document: string): string | undefined {
  let isInString = false;
  for (const [token] of document.matchAll(/\\.|"|-?\d[\d.eE+-]*/g)) {
    if (token === '"') isInString = !isInString;
    else if (!isInString && /^-?\d{16,}$/.test(token) && String(Number(token)) !== token) return token;
  }
  return undefined;
}

/** Returns `undefined` for anything but JSON. Large integers are rounded. */
export function parseIfJson(data: Uint8Array): unknown {
  try {
    return JSON.parse(UTF8_WITHOUT_BOM.decode(data));
  } catch {
    return undefined;
  }
}

/** Whether the decoder is known to keep no reference to its input. */
export function isCopying(decode: Decoder<unknown>): boolean {
  return decode === text || jsonChecks.has(decode);
}
