// Renders a reading (a cached API response), or a placeholder if it is loading, has failed, or is empty.

import { status } from "../api/cluster.js";
import { reload, runSearch, stopSearch } from "../api/readings.js";
import { meter } from "../charts/meter.js";
import { h } from "../lib/dom.js";
import { sentence } from "../lib/format.js";
import { hrefWith, route } from "../lib/route.js";
import { clock } from "../lib/time.js";
import { isTypingPair } from "./filters.js";
import { empty, FORBIDDEN, heading, notice, prose } from "./layout.js";

/** @import {Reading} from "../api/readings.js" */
/** @import {Child} from "../lib/dom.js" */

export const PAGE_SIZE = 50;
const OLD_MS = 25_000;

/** @template T @param {Reading<T>} reading @param {(data: T) => Child} show @returns {Child} */
export function loaded({ data, problem, forbidden, pages }, show) {
  if (forbidden) return FORBIDDEN;
  // The styles dim what follows this marker: the response to an earlier filter.
  const outdated = data && pages === 0 && h("span.outdated", { hidden: true });
  if (!problem) return [outdated, data ? show(data) : h("div.loading", {}, h("span.unseen", {}, "Loading"))];
  if ([400, 422].includes(problem.status) && isTypingPair())
    return [
      h("p.muted", { role: "status" }, "Type a name and a value, as in name=value."),
      outdated,
      data && show(data),
    ];
  const retry = h("button", { type: "button", onclick: () => reload() }, "Try again");
  const mayBeTransient = ![400, 404, 422].includes(problem.status);
  const message = notice(
    "warn",
    prose(sentence(problem.message)),
    data && "The data below may be out of date.",
    mayBeTransient && retry,
  );
  // A network failure is not repeated above old data, because shell/frame.js reports it once for the whole page.
  return [!(data && !problem.status) && message, data && show(data)];
}

/**
 * Works like `loaded` for a whole page, and shows `title` as the heading until the data arrives.
 * @template T @param {string} title @param {Reading<T>} reading @param {(data: T) => Child} show
 */
export const loadedPage = (title, reading, show) => [!reading.data && heading(title), loaded(reading, show)];

/**
 * Shows a page of a list, with links to further pages.
 * @template T
 * @param {Reading<{items: T[], next_cursor: string | null, progress?: Api.SearchProgress | null}>} reading
 * @param {Child} none @param {(items: T[]) => Child} show
 */
export function paged(reading, none, show) {
  return loaded(reading, ({ items, next_cursor }) => {
    const first = route().query.cursor && h("a.button", { href: hrefWith({}) }, "First page");
    const next =
      next_cursor &&
      !reading.pending &&
      !reading.stopped &&
      h("a.button", { href: hrefWith({ cursor: next_cursor }) }, items.length ? "Next page" : "Search further");
    return [
      searchState(reading),
      items.length ? show(items) : next_cursor ? empty("No match so far") : none,
      (first || next) && h("nav.row", { "aria-label": "Pages of the list" }, first, next),
    ];
  });
}

/**
 * Shows the progress of a search of several pages, with a button that stops or continues it. Once the search has ended,
 * shows the time of the results if they are old, which happens because long searches refresh rarely.
 * @param {Reading<{next_cursor: string | null, progress?: Api.SearchProgress | null}>} reading
 */
export function searchState(reading) {
  const { data, pages, pending, stopped, readMs } = reading;
  if (pages && data?.next_cursor && (pending || stopped)) {
    const fraction = data.progress?.fraction ?? 0;
    const onclick = () => (pending ? stopSearch(reading) : runSearch(reading, true));
    return h(
      "div.row.muted.searching",
      {},
      h("span", { role: "status" }, pending ? "Searching…" : "Stopped"),
      data.progress && [meter("Searched", fraction), `${Math.floor(fraction * 100)} %`],
      h("button", { onclick }, pending ? "Stop" : "Continue"),
    );
  }
  const again = h("button", { onclick: () => runSearch(reading, false) }, "Search again");
  return (
    !pending &&
    status().readMs - readMs > OLD_MS &&
    h("div.row.muted", {}, `These results are from ${clock(readMs)}.`, again)
  );
}
