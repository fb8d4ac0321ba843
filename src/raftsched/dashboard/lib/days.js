// Reads the days that a user has typed into a calendar's form.

const DAY_MS = 86_400_000;
// The node's limit for one calendar.
const MAX_DAYS = 5000;
// The signs are those of calendar files.
const RANGE = /(\d{4}-\d\d-\d\d)[ \t]*(?:\/|--?|[–—…~]|\.\.\.?|to|until|through|bis|au|al)[ \t]*(\d{4}-\d\d-\d\d)/gi;

/** Returns the words of a text, with each valid range replaced by its days. @param {string} text */
export const daysOf = (text) =>
  text.replace(RANGE, (_, first, last) => daysFrom(first, last)?.join(" ") ?? `${first}/${last}`).match(/[^\s,]+/g) ??
  [];

/** Returns why a range in the text is not valid, or "". @param {string} text */
export function rangeProblem(text) {
  const wrong = [...text.matchAll(RANGE)].find(([, first, last]) => !daysFrom(first, last));
  const rule = `give its first and then its last day, for at most ${MAX_DAYS.toLocaleString("en")} days`;
  return wrong ? `${wrong[0]} is not a range; ${rule}` : "";
}

/** Returns undefined for an invalid range. @param {string} first @param {string} last */
function daysFrom(first, last) {
  const length = (Date.parse(last) - Date.parse(first)) / DAY_MS + 1;
  if (!(length >= 1 && length <= MAX_DAYS)) return undefined;
  const days = Array.from({ length }, (_, at) => new Date(Date.parse(first) + at * DAY_MS).toISOString().slice(0, 10));
  // Date reads 30 February as a day in March.
  return days[0] === first && days.at(-1) === last ? days : undefined;
}
