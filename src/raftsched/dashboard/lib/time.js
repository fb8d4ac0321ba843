// Writes times and durations, and reads the times that people type.

import { preferences } from "./preferences.js";

/** @typedef {string | number} Instant an RFC 3339 time, or milliseconds since the epoch */

export const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;
export const SYSTEM_ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone?.replace("Etc/Unknown", "") || "UTC";

/** @type {[string, number][]} */
const UNITS = [
  ["d", DAY_MS],
  ["h", HOUR_MS],
  ["m", MINUTE_MS],
  ["s", 1000],
];
/** @type {Map<string, Intl.DateTimeFormat>} */
const offsetFormats = new Map();
let skewMs = 0;

/** Returns the node's time, so that ages are right on a laptop whose clock is wrong. */
export const now = () => Date.now() + skewMs;

/** @param {number} nodeMs an answer's Date header, which drops the milliseconds @param {number} sentMs */
export function noteNodeTime(nodeMs, sentMs) {
  skewMs = Math.min(Math.max(skewMs, nodeMs - Date.now()), nodeMs + 1000 - sentMs);
}

export const readerZone = () => preferences.zone || SYSTEM_ZONE;

/** @param {Instant} instant */
export const ms = (instant) => new Date(instant).getTime();

/** @param {Instant} instant */
export const iso = (instant) => new Date(instant).toISOString();

/** @param {string | null | undefined} text a duration of the API, such as "1.5s" */
export const durationMs = (text) => Number.parseFloat(text ?? "0") * 1000;

/** @param {Instant} instant @param {string} timeZone */
export function offsetMs(instant, timeZone) {
  const format = offsetFormats.get(timeZone) ?? new Intl.DateTimeFormat("en", { timeZone, timeZoneName: "longOffset" });
  offsetFormats.set(timeZone, format);
  const [, sign, hours = 0, minutes = 0] = /GMT([+-])(\d+):(\d+)/.exec(format.format(ms(instant))) ?? [];
  return (sign === "-" ? -1 : 1) * (Number(hours) * HOUR_MS + Number(minutes) * MINUTE_MS);
}

/**
 * Tells whether the browser knows a time zone. The nodes' database may be newer.
 * @param {string} zone
 */
export function knowsZone(zone) {
  try {
    return Number.isFinite(offsetMs(0, zone));
  } catch (error) {
    if (error instanceof RangeError) return false;
    throw error;
  }
}

/**
 * Returns the time on the zone's clocks, as in 2026-03-29T02:30:00.
 * @param {Instant} instant
 */
export const wallTime = (instant, zone = readerZone()) => iso(ms(instant) + offsetMs(instant, zone)).slice(0, -5);

/**
 * Reverses `wallTime`. A repeated time means its first instant, and a skipped time moves forward.
 * @param {string} text
 */
export function fromWallTime(text, zone = readerZone()) {
  const wall = ms(`${text}Z`);
  const candidates = [-DAY_MS, DAY_MS].map((shift) => wall - offsetMs(wall + shift, zone));
  return iso(candidates.find((instant) => instant + offsetMs(instant, zone) === wall) ?? candidates[0]);
}

/** @param {Instant} instant */
export const clock = (instant, zone = readerZone()) => wallTime(instant, zone).slice(-8).replace(/:00$/, "");

/** @param {Instant} instant */
export function day(instant, zone = readerZone()) {
  const [weekday, date, month, year] = new Date(`${wallTime(instant, zone)}Z`).toUTCString().split(/,? /);
  return `${weekday} ${Number(date)} ${month}${iso(now()).startsWith(year) ? "" : ` ${year}`}`;
}

/** @param {Instant} instant */
export const moment = (instant, zone = readerZone()) => `${day(instant, zone)}, ${clock(instant, zone)}`;

/**
 * Writes "2m4s", like the nodes' sentences and the command line.
 * @param {number} lengthMs @param {number} units the number of units to show, from the largest
 */
export function duration(lengthMs, units = 2) {
  if (lengthMs < 1) return "<1ms";
  if (lengthMs < 1000) return `${Math.round(lengthMs)}ms`;
  if (lengthMs < 10_000 && units > 1) return `${Math.round(lengthMs / 100) / 10}s`;
  const parts = [];
  let left = lengthMs;
  for (const [name, size] of UNITS.filter(([, size]) => size <= lengthMs).slice(0, units)) {
    if (left >= size) parts.push(`${Math.floor(left / size)}${name}`);
    left %= size;
  }
  return parts.join("");
}

/** @param {Instant} instant */
export function relative(instant) {
  const aheadMs = ms(instant) - now();
  if (Math.abs(aheadMs) < 1000) return "now";
  return aheadMs > 0 ? `in ${duration(aheadMs, 1)}` : `${duration(-aheadMs, 1)} ago`;
}
