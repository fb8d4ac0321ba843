// Shows the jobs that an execution has spawned: their counts, the first failures, and the first of the others.

import { read } from "../api/readings.js";
import { meter } from "../charts/meter.js";
import { h } from "../lib/dom.js";
import { count } from "../lib/format.js";
import { visible } from "../ui/data.js";
import { card, link } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { errorLine, jobLink } from "../ui/names.js";
import { badge } from "../ui/status.js";

const CHILDREN_SHOWN = 8;
// A search for failures examines 5,000 children for each page.
const PAGES_SEARCHED = 10;

/** @param {Api.Job | Api.Execution} parent @param {string | null} execution_id */
export function childrenCard({ job_id, children }, execution_id) {
  if (!children?.total) return undefined;
  const { total, unfinished, failed } = children;
  /** @param {boolean} failed_only */
  const first = (failed_only) =>
    read(
      "GET /api/executions/{execution_id}/children",
      { execution_id, failed_only, limit: CHILDREN_SHOWN },
      { pages: PAGES_SEARCHED },
    );
  const failures = failed ? (first(true).data?.items ?? []) : [];
  return card(
    "Children",
    link("All children", "jobs", { parent: job_id ?? "" }),
    h(
      "div.stack.tight",
      {},
      h("strong", {}, countsText(children)),
      meter("Children that have ended", 1 - unfinished / total, failed ? "warn" : unfinished ? "busy" : "good"),
    ),
    loaded(first(false), ({ items }) => {
      const others = items.filter((child) => !failures.some((one) => one.job_id === child.job_id));
      const shown = [...failures, ...others].slice(0, CHILDREN_SHOWN);
      return [
        h("ul.lines", {}, shown.map(childLine)),
        total > shown.length && h("p.detail", {}, `And ${count(total - shown.length)} more`),
      ];
    }),
  );
}

/** @param {Api.ChildCounts} counts */
export function countsText({ total, unfinished, failed }) {
  return `${count(total - unfinished)} of ${count(total)} ended${failed ? `; ${count(failed)} failed` : ""}`;
}

/** @param {Api.Child} child */
function childLine(child) {
  const details = [child.key, child.children && `Children: ${countsText(child.children)}`, errorLine(child)];
  return h(
    "li",
    { key: child.job_id },
    h("div.row.spread", {}, jobLink(child), badge(child.status)),
    details.some(Boolean) && h("p.detail", {}, visible(details.filter(Boolean).join(" · "))),
  );
}

/** @param {Api.Job | Api.Execution} child */
export const parentLink = ({ parent }) =>
  parent && link(`Child of job ${parent.job_id}`, `runs/${parent.execution_id}`);

/**
 * Extends the description of an effect, if it cancels children.
 * @param {Api.Job | Api.Execution} parent @param {string} effect
 */
export const withDescendants = ({ children }, effect) =>
  children?.unfinished
    ? `${effect} Its unfinished children and their descendants are cancelled too, which starts any cleanups of theirs.`
    : effect;
