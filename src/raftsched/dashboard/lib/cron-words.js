// Says common cron expressions in words. Unusual expressions get no words, which beats wrong words.

import { capitalized, listed } from "./format.js";

const DAYS = "Sunday Monday Tuesday Wednesday Thursday Friday Saturday Sunday".split(" ");
const MACROS = new Map([
  ["@hourly", "0 * * * *"],
  ["@daily", "0 0 * * *"],
  ["@midnight", "0 0 * * *"],
  ["@weekly", "0 0 * * 0"],
  ["@monthly", "0 0 1 * *"],
]);
const FEW_NUMBERS = /^\d+(,\d+){0,3}$/;

/** @param {string} expression */
export function cronWords(expression) {
  const fields = (MACROS.get(expression) ?? expression).trim().replaceAll("?", "*").split(/\s+/);
  const [second, minute, hour, date, month, weekday] = fields.length === 5 ? ["0", ...fields] : fields;
  if (month !== "*") return undefined;
  const time = timeWords(second, minute, hour);
  if (!time) return undefined;
  if (date === "*" && weekday === "*") return time.startsWith("at") ? `Daily ${time}` : capitalized(time);
  const days = date === "*" ? weekdayWords(weekday) : weekday === "*" && dateWords(date);
  return days ? `${days} ${time}` : undefined;
}

/** @param {string} second @param {string} minute @param {string} hour */
function timeWords(second, minute, hour) {
  if (second !== "0") return minute === "*" && hour === "*" && every(second, 60, "second");
  if (!/^\d+$/.test(minute)) return hour === "*" && every(minute, 60, "minute");
  const past = `:${minute.padStart(2, "0")}`;
  if (FEW_NUMBERS.test(hour)) return `at ${listed(hour.split(",").map((one) => one.padStart(2, "0") + past))}`;
  const hours = every(hour, 24, "hour");
  return hours && (past === ":00" ? hours : `${hours} at ${past}`);
}

/** @param {string} field @param {number} cycle @param {string} unit */
function every(field, cycle, unit) {
  const step = field === "*" ? 1 : Number(/^\*\/(\d+)$/.exec(field)?.[1]);
  // A step that does not divide its cycle leaves a shorter gap at the end.
  return cycle % step === 0 && (step === 1 ? `every ${unit}` : `every ${step} ${unit}s`);
}

/** @param {string} field */
function weekdayWords(field) {
  /** @param {string} text */
  const name = (text) => DAYS.find((day, number) => [`${number}`, day.slice(0, 3).toUpperCase()].includes(text));
  const ranges = field
    .toUpperCase()
    .split(",")
    .map((range) => range.split("-").map(name));
  if (!ranges.flat().every(Boolean) || ranges.some(([first, last]) => first === last)) return undefined;
  const text = listed(ranges.map(([first, last]) => (last ? `${first} to ${last}` : `${first}s`)));
  return text === "Monday to Friday" ? "Weekdays" : text;
}

/** @param {string} field */
function dateWords(field) {
  if (field === "L") return "Monthly on the last day";
  return FEW_NUMBERS.test(field) && `Monthly on day ${listed(field.split(","))}`;
}
