/** Stores what a step has thrown, and rebuilds it (rule J3). JavaScript cannot find a class by its name. */

import { inspect } from "node:util";
import { failureOf, isError, JournalMismatch, type RetryRules, rebuiltErrors } from "../failures.js";
import type { StepError } from "../gen/raftsched/v1/child_pb.js";
import { mask } from "../masking.js";
import { parseIfJson } from "../values.js";

const MAX_MESSAGE_BYTES = 4 << 10;
/** Leaves room for a verdict. */
const MAX_DETAILS_BYTES = (16 << 10) - 64;
/** Values that are nested deeper or are longer are omitted. The first limits with which an error fits are used. */
const LIMITS = [
  { depth: 5, length: 8_000 },
  { depth: 3, length: 200 },
  { depth: 1, length: 200 },
  { depth: 0, length: 0 },
];
/** The properties in which errors carry credentials, above all those of HTTP clients. */
const SECRET = /^(auth|config|headers|options|req|request)$|(authorization|cookies?|password|secret|token|api.?key)$/i;
/** A name up to this length may be a minifier's, which another class or the next build can have too. */
const LONGEST_MINIFIED = 3;

export type ErrorClass = abstract new (...parameters: never[]) => Error;
export type StoredError = Pick<StepError, "message" | "errorClass" | "details">;

/**
 * Stands for an error that a step has thrown, if its class is not among the step's `errors`. It has the original's
 * name, message, cause and JSON properties. If the handler does not catch it, it is retried as the original would be.
 */
export class StepFailed extends Error {
  [property: string]: unknown;
}

/** A thrown value as JSON. Within `properties`, another error has the form `{ $error: Details }`, as the whole has. */
interface Details {
  rules: RetryRules;
  /** The name of the constructor, and the error's `name`. Both are unset if the value is no error. */
  className?: string;
  name?: string;
  /** The position and name of the error's class among the step's `errors`, or null. Stored errors may lack it. */
  listed?: [number, string] | null;
  /** Unset at the top, where StepError has it. */
  message?: string;
  /** An error's properties, or else the thrown value itself. */
  properties?: unknown;
}

/** What a step's retry policy has decided about a failed try. It is stored with the error (rule J14). */
export interface Verdict {
  /** The step is tried again after this pause. */
  pauseMs?: number;
  /** The try has failed under an open circuit breaker, so it does not count. */
  isSpared?: true;
  isLastTry?: true;
}

/** The SDKs of all languages have these names. */
type StoredVerdict = { pause_ms?: number; spared?: true; last_try?: true };

export function verdictOf(stored?: StoredError): Verdict {
  const details = (stored && parseIfJson(stored.details)) as StoredVerdict | undefined;
  return { pauseMs: details?.pause_ms, isSpared: details?.spared, isLastTry: details?.last_try };
}

/** Returns the error with this verdict in place of its own. */
export function withVerdict({ errorClass, message, details }: StoredError, verdict: Verdict): StoredError {
  const fields: StoredVerdict = { pause_ms: verdict.pauseMs, spared: verdict.isSpared, last_try: verdict.isLastTry };
  const merged = JSON.stringify({ ...(parseIfJson(details) as object), ...fields });
  return { errorClass, message, details: Buffer.from(merged) };
}

export function storeError(thrown: unknown, verdict: Verdict = {}, listed: readonly ErrorClass[] = []): StoredError {
  const { errorClass = "Error", error } = failureOf(thrown);
  const stored = (message: string, details = "") =>
    withVerdict({ errorClass, message, details: Buffer.from(details) }, verdict);
  try {
    for (const limits of LIMITS) {
      const details = JSON.stringify({ $error: detailsOf(thrown, limits, listed, []) });
      if (Buffer.byteLength(details) <= MAX_DETAILS_BYTES) return stored(messageOf(thrown), details);
    }
    return stored(messageOf(thrown));
  } catch (problem) {
    // The step's failure must be recorded, even if the thrown value refuses to be read.
    return stored(messageOf(`${error}\n${failureOf(problem).error}`));
  }
}

/** The result depends only on the arguments, so that it is the same in every process. May throw a JournalMismatch. */
export function rebuildError(stored: StoredError, listed: readonly ErrorClass[], step: string): Error {
  const { errorClass, message } = stored;
  // The SDK of another language writes other details.
  const details = (parseIfJson(stored.details) as { $error?: Details } | undefined)?.$error ?? {
    rules: { errorClass, errorBases: [], permanent: false, retryAfterMs: 0 },
    className: errorClass,
    name: errorClass,
  };
  return errorOf({ ...details, message });

  function errorOf(details: Details): Error {
    const prototype = prototypeOf(details, listed, step);
    const name = (prototype && details.name) ?? details.rules.errorClass;
    // No constructor of the application is called, because its parameters are unknown.
    const error = prototype === DOMException.prototype ? new DOMException(details.message, name) : new Error();
    Object.setPrototypeOf(error, prototype ?? StepFailed.prototype);
    const properties = isPlain(details.properties) ? (revive(details.properties) as object) : {};
    const defaults = error instanceof AggregateError ? { errors: [] } : {};
    for (const [key, value] of Object.entries({ ...defaults, ...properties, name, message: details.message })) {
      const enumerable = !["name", "message", "cause"].includes(key);
      Object.defineProperty(error, key, { value, enumerable, writable: true, configurable: true });
    }
    Error.captureStackTrace(error, rebuildError);
    rebuiltErrors.set(error, details.rules);
    return error;
  }

  function revive(value: unknown): unknown {
    if (Array.isArray(value)) return value.map(revive);
    if (!isPlain(value)) return value;
    if ("$error" in value) return errorOf(value.$error as Details);
    return Object.fromEntries(Object.entries(value).map(([key, part]) => [key, revive(part)]));
  }
}

/** Returns that of the most specific listed class. */
function prototypeOf(details: Details, listed: readonly ErrorClass[], step: string): object | undefined {
  const { rules, className, listed: original } = details;
  const [position, originalName] = original ?? [-1];
  const known = listed.filter(({ name }, at) =>
    original === undefined || name.length > LONGEST_MINIFIED ? true : at === position && name === originalName,
  );
  if (original && !known.some(({ name }) => name === originalName)) {
    throw new JournalMismatch(
      `the step "${step}" has thrown an error of the class "${originalName}", which is no longer errors[${position}]: ` +
        "list it there again, and let a minifier keep the names of classes",
    );
  }
  // The bases are limited in number, so they may lack the original's name.
  const names = [className, rules.errorClass, ...rules.errorBases, originalName];
  return names.flatMap((name) => known.filter((one) => one.name === name))[0]?.prototype;
}

function listedClassOf(error: Error, listed: readonly ErrorClass[]): Details["listed"] {
  for (let kind = Object.getPrototypeOf(error); kind; kind = Object.getPrototypeOf(kind)) {
    for (const [position, one] of listed.entries()) if (one.prototype === kind) return [position, one.name];
  }
  return null;
}

function detailsOf(
  thrown: unknown,
  limits: (typeof LIMITS)[number],
  listed: readonly ErrorClass[],
  parents: unknown[],
): Details {
  const { errorClass, errorBases, permanent, retryAfterMs } = failureOf(thrown);
  const rules = { errorClass, errorBases, permanent, retryAfterMs };
  if (!isError(thrown)) return { rules, properties: jsonPartOf(thrown, parents) };
  const { name: _name, message: _message, stack: _stack, ...properties } = propertiesOf(thrown, parents);
  const names = { className: thrown.constructor.name, name: mask(String(thrown.name)) };
  return { rules, ...names, listed: listedClassOf(thrown, listed), properties };

  function propertiesOf(object: object, parents: unknown[]) {
    const kept = Object.entries(Object.getOwnPropertyDescriptors(object)).filter(
      ([key]) => key !== "$error" && !SECRET.test(key),
    );
    return Object.fromEntries(kept.map(([key, { value }]) => [key, jsonPartOf(value, [...parents, object])]));
  }

  function jsonPartOf(value: unknown, parents: unknown[]): unknown {
    if (parents.length > limits.depth || parents.includes(value)) return undefined;
    if (value === null || typeof value === "number" || typeof value === "boolean") return value;
    if (isError(value)) return { $error: { ...detailsOf(value, limits, listed, parents), message: messageOf(value) } };
    if (isPlain(value)) return propertiesOf(value, parents);
    if (!(typeof value === "string" || Array.isArray(value)) || value.length > limits.length) return undefined;
    return typeof value === "string" ? mask(value) : value.map((part) => jsonPartOf(part, [...parents, value]));
  }
}

function messageOf(thrown: unknown): string {
  const message = isError(thrown) || (isPlain(thrown) && "message" in thrown) ? thrown.message : thrown;
  const text = mask(typeof message === "string" ? message : inspect(message, { depth: -1 }));
  const room = Buffer.alloc(MAX_MESSAGE_BYTES);
  // `write` leaves out a character that does not fit whole.
  return room.toString("utf8", 0, room.write(text));
}

function isPlain(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && [null, Object.prototype].includes(Object.getPrototypeOf(value));
}
