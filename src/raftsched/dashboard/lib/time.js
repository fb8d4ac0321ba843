// Formats times and durations, and parses the times that users type.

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

/** Returns the current time by the node's clock, so that ages are correct even if the browser's clock is wrong. */
export const now = () => Date.now() + skewMs;

/**
 * Updates the estimated clock skew between the browser and the node.
 * @param {number} nodeMs a response's Date header, which is truncated to seconds
 * @param {number} sentMs the browser's time when it sent the request
 */
export function noteNodeTime(nodeMs, sentMs) {
  skewMs = Math.min(Math.max(skewMs, nodeMs - Date.now()), nodeMs + 1000 - sentMs);
}

export const userZone = () => preferences.zone || SYSTEM_ZONE;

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
 * Whether the browser knows a time zone. The nodes' time zone database may be newer than the browser's.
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
 * Returns the local time in a zone, as in 2026-03-29T02:30:00.
 * @param {Instant} instant
 */
export const wallTime = (instant, zone = userZone()) => iso(ms(instant) + offsetMs(instant, zone)).slice(0, -5);

/**
 * Reverses `wallTime`. At a daylight saving change, a repeated time maps to its first instant, and a skipped time is
 * shifted forward by the gap.
 * @param {string} text
 */
export function fromWallTime(text, zone = userZone()) {
  const wall = ms(`${text}Z`);
  const candidates = [-DAY_MS, DAY_MS].map((shift) => wall - offsetMs(wall + shift, zone));
  return iso(candidates.find((instant) => instant + offsetMs(instant, zone) === wall) ?? candidates[0]);
}

/**
 * Formats a time of day, as in "02:30" or "02:30:15".
 * @param {Instant} instant
 */
export const clock = (instant, zone = userZone()) => wallTime(instant, zone).slice(-8).replace(/:00$/, "");

/** @param {Instant} instant */
export function day(instant, zone = userZone()) {
  const [weekday, date, month, year] = new Date(`${wallTime(instant, zone)}Z`).toUTCString().split(/,? /);
  return `${weekday} ${Number(date)} ${month}${iso(now()).startsWith(year) ? "" : ` ${year}`}`;
}

/**
 * Formats a date and time, as in "Sun 29 Mar, 02:30".
 * @param {Instant} instant
 */
export const moment = (instant, zone = userZone()) => `${day(instant, zone)}, ${clock(instant, zone)}`;

/**
 * Formats a duration as in "2m4s", like the API's messages and the command line.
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
