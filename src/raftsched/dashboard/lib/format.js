// Formats numbers and names for display.

const EXACT = new Intl.NumberFormat("en", { maximumFractionDigits: 3 });
const ROUGH = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** @param {number} value */
export const count = (value) => EXACT.format(value);

/** @param {number} value */
export const roughly = (value) => ROUGH.format(value);

/** @param {number} value @param {string} noun */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

/** @param {number} perSecond */
export function rate(perSecond) {
  return `${perSecond < 1 ? Number(perSecond.toPrecision(2)) : count(Math.round(perSecond))}/s`;
}

/** @param {string} text */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/** @param {string} text */
export const sentence = (text) => text && capitalized(text) + (/[.?!]$/.test(text) ? "" : ".");

/**
 * Turns DEAD_LETTER and DeadLetter into "Dead letter".
 * @param {string} name
 */
export const words = (name) => capitalized(name.replace(/_|(?<=[a-z])(?=[A-Z])/g, " ").toLowerCase());

/** @param {string[]} items */
export const listed = (items, word = "and") =>
  items.length > 1 ? `${items.slice(0, -1).join(", ")} ${word} ${items.at(-1)}` : items.join("");

/**
 * Works like `listed`, and only counts the items after the first few.
 * @param {string[]} items
 */
export const listedFew = (items, most = 10) =>
  listed(items.length > most ? [...items.slice(0, most), `${count(items.length - most)} more`] : items);

/** @template T @param {T[]} items @param {(item: T) => number} amount */
export const sum = (items, amount) => items.reduce((total, item) => total + amount(item), 0);

/** Returns "312 MiB" or "1.5 GiB". @param {number} bytes */
export function size(bytes) {
  const power = Math.min(Math.max(1, Math.floor(Math.log2(bytes) / 10)), 4);
  const amount = bytes / 1024 ** power;
  return `${amount.toFixed(amount && amount < 10 ? 1 : 0)} ${"KMGT"[power - 1]}iB`;
}
