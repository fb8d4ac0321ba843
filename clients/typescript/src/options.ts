/** Refuses unknown names and wrong types in options and requests, which plain JavaScript would otherwise drop. */

import { type DescField, type DescMessage, ScalarType } from "@bufbuild/protobuf";
import { isWrapperDesc } from "@bufbuild/protobuf/wkt";
import { invalid } from "./errors.js";

const isString = (value: unknown) => typeof value === "string";
const isObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !(value instanceof Date);

const TYPES = {
  anything: () => true,
  "a string": isString,
  "a list of strings": (value: unknown) => Array.isArray(value) && value.every(isString),
  "a list of classes": (value: unknown) => Array.isArray(value) && value.every((one) => one?.prototype),
  "a list": Array.isArray,
  "a number": (value: unknown) => typeof value === "number",
  "a bigint": (value: unknown) => typeof value === "bigint",
  "a boolean": (value: unknown) => typeof value === "boolean",
  "a function": (value: unknown) => typeof value === "function",
  "an object": isObject,
  "a Uint8Array": ArrayBuffer.isView,
  "an AbortSignal": (value: unknown) => isObject(value) && "aborted" in value,
};
type Type = keyof typeof TYPES;
/** The names of the options in `T`, each with the type of its value. */
export type Shape<T = Record<string, unknown>> = Record<keyof T, Type>;

/** The protobuf encoder checks numbers itself. */
const SCALARS: Partial<Record<ScalarType, Type>> = {
  [ScalarType.STRING]: "a string",
  [ScalarType.BOOL]: "a boolean",
  [ScalarType.BYTES]: "a Uint8Array",
};

/** The error omits the value, which may be a secret. */
export function checkType(field: string, value: unknown, type: Type): void {
  if (!TYPES[type](value)) throw invalid(field, `must be ${type}`);
}

/** Checks the names and types of options. `path` names the object, if it is itself an option. */
export function checkOptions(options: unknown, shape: Shape, path = ""): void {
  checkType(path || "options", options, "an object");
  for (const [name, value] of Object.entries(options as object)) {
    if (value === undefined) continue;
    if (!Object.hasOwn(shape, name)) throw unknown(path, name, Object.keys(shape));
    if (value !== null) checkType(join(path, name), value, shape[name] as Type);
  }
}

/** Returns the names that an initializer of the message may have. */
export function shapeOf(schema: DescMessage): Shape {
  const names = [...schema.members.map(({ localName }) => localName), "$typeName", "$unknown"];
  return Object.fromEntries(names.map((name) => [name, "anything"]));
}

/** Checks the initializer of a protobuf message, at every depth. */
export function checkMessage(schema: DescMessage, init: unknown, path = ""): void {
  if (!isObject(init)) throw invalid(path || "request", `must be an object with the fields of ${schema.typeName}`);
  for (const [name, value] of Object.entries(init)) {
    if (value === undefined || value === null || name.startsWith("$")) continue;
    const member = schema.members.find(({ localName }) => localName === name);
    if (!member) throw unknown(path, name, Object.keys(shapeOf(schema)));
    if (member.kind === "field") checkField(member, value, join(path, name));
    else checkOneof(member.fields, value, join(path, name));
  }
}

function checkOneof(fields: DescField[], given: { case?: string; value?: unknown }, path: string): void {
  checkOptions(given, { case: "a string", value: "anything" }, path);
  if (given.case === undefined && given.value === undefined) return;
  const field = fields.find(({ localName }) => localName === given.case);
  if (!field) throw invalid(`${path}.case`, `must be one of ${fields.map(({ localName }) => localName).join(", ")}`);
  checkField(field, given.value, `${path}.value`);
}

function checkField({ fieldKind, message, scalar }: DescField, value: unknown, path: string): void {
  // These messages are written as plain JavaScript values.
  if (message && (message.typeName === "google.protobuf.Struct" || isWrapperDesc(message))) return;
  const isRepeated = fieldKind === "list" || fieldKind === "map";
  if (isRepeated) checkType(path, value, fieldKind === "list" ? "a list" : "an object");
  for (const item of isRepeated ? Object.values(value as object) : [value]) {
    if (message) checkMessage(message, item, path);
    else checkType(path, item, scalar ? (SCALARS[scalar] ?? "anything") : "a number");
  }
}

function unknown(path: string, name: string, names: string[]) {
  const plain = (word: string) => word.replaceAll("_", "").toLowerCase();
  const known = names.filter((one) => !one.startsWith("$"));
  const similar = known.find((one) => plain(one).includes(plain(name)));
  const advice = similar ? `did you mean ${similar}?` : `the options are ${known.join(", ")}`;
  return invalid(join(path, name), `is not an option; ${advice}`);
}

function join(path: string, name: string): string {
  return path ? `${path}.${name}` : name;
}
