// The Hosts page: the latest tick of each job on each host, problems first.

import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { DECLARED_AS_LABEL, hostStatuses, RECENT_RUNS } from "../lib/host-status.js";
import { href, hrefWith, route } from "../lib/route.js";
import { isPhone } from "../lib/screen.js";
import { visible } from "../ui/data.js";
import { exactFilter, filters } from "../ui/filters.js";
import { empty, heading, link, NOTHING, notice, prose, sheet } from "../ui/layout.js";
import { loaded, searchState } from "../ui/loaded.js";
import { inNamespace, jobName } from "../ui/names.js";
import { appearance, badge } from "../ui/status.js";
import { table, twoLines } from "../ui/table.js";
import { ago } from "../ui/times.js";

/** @import {HostStatus} from "../lib/host-status.js" */

const API_PAGE_SIZE = 1000;
const HOST_ROWS = 200;
// Problems can be listed first only if all matching jobs are read. This bounds that work if nothing selects among them.
const UNFILTERED_PAGES = 30;
const WHOLE_LIST = { all: true, everyMs: 3000 };

export function hostsPage() {
  const { name, host, label, namespace } = route().query;
  const labels = [name && `${DECLARED_AS_LABEL}=${name}`, label].filter((one) => !!one).map(String);
  const jobs = read(
    "GET /api/jobs",
    { namespace, queue: host, labels, recurring: !labels.length, recent_runs: RECENT_RUNS, limit: API_PAGE_SIZE },
    { ...WHOLE_LIST, pages: labels.length || host ? Number.POSITIVE_INFINITY : UNFILTERED_PAGES },
  );
  const workers = read("GET /api/workers", { limit: API_PAGE_SIZE }, WHOLE_LIST);
  const queues = read("GET /api/queues", { busy: true, limit: API_PAGE_SIZE }, WHOLE_LIST);
  // With an incomplete list of workers, hosts would seem to have none.
  const allWorkers = workers.data?.next_cursor ? undefined : workers.data?.items;
  const isBlind = !!(workers.forbidden || workers.problem || queues.problem);
  return [
    heading("Hosts", { detail: name ? `The latest tick of ${name} on each host` : "The latest tick of each job" }),
    filters(
      exactFilter("name", "Declared as: backup"),
      exactFilter("host"),
      exactFilter("label", "Label: team=billing"),
      exactFilter("namespace"),
    ),
    isBlind && notice("plain", "Missing workers and paused queues may not be shown", blindReason(workers.forbidden)),
    sheet(
      loaded(jobs, ({ items, next_cursor }) => [
        searchState(jobs),
        !!next_cursor && !jobs.pending && notice("warn", "Only some of the jobs were read", "Choose a name or a host."),
        hostList(hostStatuses(items, allWorkers, queues.data?.items ?? []), jobs.pending),
      ]),
    ),
  ];
}

/** @param {boolean | undefined} isForbidden */
const blindReason = (isForbidden) =>
  isForbidden ? "That needs a role for all namespaces." : "Their lists could not be read.";

/** @param {HostStatus[]} statuses @param {boolean} isPending */
function hostList(statuses, isPending) {
  if (!statuses.length) {
    return (
      !isPending && empty("No job matches", prose("Declare a job with `hosts` in an apply file, or import a crontab."))
    );
  }
  const shown = route().query.all ? statuses : statuses.slice(0, HOST_ROWS);
  return [
    statusCounts(statuses),
    isPhone() ? h("ul.lines.hosts", {}, shown.map(hostLine)) : hostTable(shown),
    shown.length < statuses.length &&
      h("div.row", {}, h("a.button", { href: hrefWith({ all: "1" }) }, `Show all ${plural(statuses.length, "job")}`)),
  ];
}

/** @param {HostStatus[]} statuses */
function statusCounts(statuses) {
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const { status } of statuses) counts.set(status, (counts.get(status) ?? 0) + 1);
  const problems = statuses.filter(({ isProblem }) => isProblem).length;
  const parts = [...counts].map(
    ([status, amount]) => `${count(amount)} ${appearance(lookOf(status)).label.toLowerCase()}`,
  );
  return h(
    "p",
    {},
    h("strong", {}, `${problems ? plural(problems, "problem") : "No problems"} in ${plural(statuses.length, "job")}`),
    h("span.muted", {}, ` · ${parts.join(", ")}`),
  );
}

/**
 * Returns the status of ui/status.js to show. There, a skip is not a problem, and WAITING is a workflow's step.
 * @param {string} status
 */
const lookOf = (status) =>
  ({ SKIPPED: "TICK_SKIPPED", CANCELLED: "RUN_CANCELLED", WAITING: "PENDING" })[status] ?? status;

/** @param {HostStatus} one */
const statusLink = ({ status, run }) =>
  run ? h("a.caption", { href: href(`runs/${run.execution_id}`) }, badge(lookOf(status))) : badge(lookOf(status));

/** @param {HostStatus} one */
const hostLink = ({ host, job }) => link(host, "hosts", { host: job.queue });

/** @param {HostStatus} one */
const hostJobLink = ({ job }) => link(inNamespace(job.namespace, jobName(job)), `jobs/${job.job_id}`);

/** @param {HostStatus[]} statuses */
function hostTable(statuses) {
  return table(statuses, ({ job }) => job.job_id, [
    ["Host", hostLink],
    ["Job", hostJobLink],
    ["Status", (one) => twoLines(statusLink(one), visible(one.detail)), "wide"],
    ["Latest tick", ({ tick }) => ago(tick)],
    ["Next run", ({ job }) => (job.status === "PAUSED" ? NOTHING : ago(job.next_run_at))],
  ]);
}

/** @param {HostStatus} one */
function hostLine(one) {
  return h(
    "li",
    { key: one.job.job_id },
    h("div.row", {}, hostJobLink(one), statusLink(one)),
    h("div.detail", {}, hostLink(one), one.tick && [" · ", ago(one.tick)], one.detail && ` · ${visible(one.detail)}`),
  );
}
