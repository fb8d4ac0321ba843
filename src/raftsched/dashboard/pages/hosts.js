// The Hosts page: a row for each host, or with a filter the latest tick of each job, problems first.

import { status } from "../api/cluster.js";
import { read } from "../api/readings.js";
import { SMALL_RIBBON_CELLS, smallRibbon } from "../charts/small-ribbon.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { DECLARED_AS_LABEL, HOST_LABEL, hostStatuses, RECENT_RUNS, SHELL_HANDLER } from "../lib/host-status.js";
import { href, hrefWith, route } from "../lib/route.js";
import { isPhone } from "../lib/screen.js";
import { duration, ms } from "../lib/time.js";
import { commandOf } from "../panels/command.js";
import { visible } from "../ui/data.js";
import { chip, exactFilter, filters, pairFilter } from "../ui/filters.js";
import { empty, heading, link, NOTHING, notice, prose, sheet } from "../ui/layout.js";
import { loaded, searchState } from "../ui/loaded.js";
import { alertLine, inNamespace, jobName } from "../ui/names.js";
import { appearance, badge } from "../ui/status.js";
import { table, twoLines } from "../ui/table.js";
import { ago } from "../ui/times.js";

/** @import {HostStatus} from "../lib/host-status.js" */
/**
 * A job's status with its open alert about standard error, if it has one.
 * @typedef {HostStatus & {warning?: Api.Alert}} JobRow
 */

const API_PAGE_SIZE = 1000;
const HOST_ROWS = 200;
const NAMES_PER_REQUEST = 100;
const NAMED_JOBS = 3;
// Problems can be listed first only if all matching jobs are read. This bounds that work if nothing selects among them.
const UNFILTERED_PAGES = 30;
const WHOLE_LIST = { all: true, everyMs: 3000 };

export function hostsPage() {
  const { name, host, label, handler, namespace, search } = route().query;
  const labels = [name && `${DECLARED_AS_LABEL}=${name}`, label].filter((one) => !!one).map(String);
  const listsJobs = !!(labels.length || host || handler);
  const where = { namespace, queue: host, handler, labels, recurring: !labels.length };
  const byName = !(search || label || handler) && !canSearchAllJobs();
  const pages = byName || labels.length || host ? Number.POSITIVE_INFINITY : UNFILTERED_PAGES;
  const jobs = read(
    "GET /api/jobs",
    {
      ...where,
      host_jobs: byName || undefined,
      recent_runs: listsJobs ? SMALL_RIBBON_CELLS : RECENT_RUNS,
      limit: API_PAGE_SIZE,
    },
    { ...WHOLE_LIST, typed: true, pages, waits: status().pending },
  );
  // Until the first page has arrived, the jobs are those of the previous filter.
  const isCurrent = !!jobs.pages;
  const matching = jobs.data?.items.filter(
    (job) => (listsJobs && isCurrent) || job.labels[HOST_LABEL] || job.handler === SHELL_HANDLER,
  );
  const { hostOf, isBlind } = readHosts(matching ?? []);
  const alerts = read("GET /api/alerts", { limit: API_PAGE_SIZE }, WHOLE_LIST).data?.items ?? [];
  const warnings = new Map(alerts.filter(({ kind }) => kind === "STANDARD_ERROR").map((one) => [one.job_id, one]));
  const rows = hostStatuses(matching ?? [], hostOf).map((one) => ({ ...one, warning: warnings.get(one.job.job_id) }));
  const hostProblem = host && isCurrent && rows.map(problemOf).find(Boolean);
  const subject = name ? `${name} on each host` : host ? `each job of ${host}` : "each job";
  return [
    heading("Hosts", {
      parent: listsJobs && link("Every host", "hosts", { namespace, search }),
      detail: listsJobs ? `The latest tick of ${subject}` : "Each host and its recurring jobs, worst first",
    }),
    filters(
      exactFilter("name", "Declared as: backup"),
      exactFilter("host"),
      pairFilter("label", "Label: team=billing"),
      exactFilter("namespace"),
      chip("handler"),
    ),
    isBlind && notice("plain", "Missing workers and paused queues are not shown", "This node has not reported them."),
    hostProblem && notice("bad", prose(hostProblem)),
    sheet(
      loaded(jobs, ({ next_cursor }) => [
        searchState(jobs),
        !!next_cursor && !jobs.pending && notice("warn", "Only some of the jobs were read", "Choose a name or a host."),
        rows.length > 0 && (listsJobs ? jobList(rows) : hostList(rows)),
        !rows.length &&
          !jobs.pending &&
          empty(
            listsJobs || namespace ? "No job matches" : "No hosts yet",
            prose("Declare a job with `hosts` in an apply file, or import a crontab."),
          ),
        byName &&
          h(
            "p.muted",
            {},
            "A job is listed only if its name begins with its host's queue, as in db1/backup. ",
            h("a", { href: hrefWith({ search: "all" }) }, "Search all jobs"),
          ),
      ]),
    ),
  ];
}

/** Whether the cluster is so small that a search finds every job of a host, whatever its name. */
function canSearchAllJobs() {
  const jobs = status().data?.jobs ?? 0;
  return jobs > 0 && jobs <= UNFILTERED_PAGES * API_PAGE_SIZE;
}

/**
 * Asks the node whether the hosts of these jobs can run them.
 * @param {Api.Job[]} jobs
 */
function readHosts(jobs) {
  /** @param {Api.Job} job */
  const taskOf = ({ namespace, handler }) => `${namespace} ${handler}`;
  /** @type {Map<string, Api.Host>} */
  const hosts = new Map();
  let isBlind = false;
  for (const [task, same] of Map.groupBy(jobs, taskOf)) {
    const [{ namespace, handler }] = same;
    const queues = [...new Set(same.map(({ queue }) => queue))];
    while (queues.length) {
      const names = queues.splice(0, NAMES_PER_REQUEST);
      const { data, problem, forbidden } = read("GET /api/hosts", { namespace, handler, names }, WHOLE_LIST);
      for (const host of data?.items ?? []) hosts.set(`${task} ${host.name}`, host);
      isBlind ||= !data && !!(problem || forbidden);
    }
  }
  return { hostOf: (/** @type {Api.Job} */ job) => hosts.get(`${taskOf(job)} ${job.queue}`), isBlind };
}

/** @template T @param {T[]} rows @param {string} noun @param {(shown: T[]) => import("../lib/dom.js").Child} show */
function firstRows(rows, noun, show) {
  const shown = route().query.all ? rows : rows.slice(0, HOST_ROWS);
  return [
    show(shown),
    shown.length < rows.length &&
      h("div.row", {}, h("a.button", { href: hrefWith({ all: "1" }) }, `Show all ${plural(rows.length, noun)}`)),
  ];
}

/**
 * Whether a crontab line that begins with a test has exited with 1 in silence, as it does without work. A job's runs do
 * not name their failure group, so this repeats `is_minor` of model/failure_groups.py.
 * @param {JobRow} row
 */
const isSilent = ({ status, run, job }) =>
  status === "FAILED" &&
  run?.error === "exit status 1, no output" &&
  "crontab.source" in job.labels &&
  /^[ \t]*(test[ \t]|\[)/.test(commandOf(job)?.command ?? "") &&
  !/2>|&>|>&(?!\d)|\|&/.test(commandOf(job)?.command ?? "");

/**
 * Says why the job's host cannot run it. As in the health report, a host whose queue is paused is no problem.
 * @param {JobRow} row
 */
const problemOf = ({ judged }) => (judged && !judged.paused ? judged.problem : "");

/** @param {JobRow} row @returns {number} 0 for the worst */
function severity(row) {
  const { status, warning, isProblem } = row;
  const isLoud = isProblem && !isSilent(row);
  return [problemOf(row), isLoud && status === "FAILED", warning, isLoud, isProblem, true].findIndex(Boolean);
}

/** @param {JobRow[]} rows */
const worstFirst = (rows) => rows.toSorted((one, other) => severity(one) - severity(other));

/** @param {JobRow[]} rows */
function hostList(rows) {
  const hosts = [...Map.groupBy(worstFirst(rows), ({ job }) => job.queue).values()];
  /** @param {JobRow[]} jobs */
  const summary = (jobs) => [statusCounts(jobs), !problemOf(jobs[0]) && worstJobs(jobs)];
  /** @param {JobRow[]} jobs */
  const line = (jobs) =>
    h("li", { key: jobs[0].job.queue }, h("div.row", {}, hostLink(jobs[0]), judgement(jobs)), summary(jobs));
  return firstRows(hosts, "host", (shown) =>
    isPhone()
      ? h("ul.lines.hosts", {}, shown.map(line))
      : table(shown, ([{ job }]) => job.queue, [
          ["Host", ([worst]) => hostLink(worst)],
          ["Status", (jobs) => twoLines(judgement(jobs), problemOf(jobs[0])), "wide"],
          ["Jobs", summary, "half"],
        ]),
  );
}

/** @param {JobRow[]} jobs those of one host, worst first */
function judgement(jobs) {
  const host = jobs.find(({ judged }) => judged)?.judged;
  return host ? badge(host.paused ? "PAUSED" : host.problem ? "CANNOT_RUN" : "CONNECTED") : NOTHING;
}

/** @param {JobRow[]} jobs worst first */
const worstJobs = (jobs) =>
  jobs
    .filter((one) => (one.isProblem && !isSilent(one)) || one.warning)
    .slice(0, NAMED_JOBS)
    .map((one) => h("div.detail.clamped", {}, hostJobLink(one), ": ", detailOf(one)));

/** @param {JobRow[]} rows */
const jobList = (rows) => [
  statusCounts(rows),
  firstRows(worstFirst(rows), "job", (shown) =>
    isPhone() ? h("ul.lines.hosts", {}, shown.map(hostLine)) : hostTable(shown),
  ),
];

/** @param {JobRow[]} statuses */
function statusCounts(statuses) {
  /** @param {JobRow} one */
  const wordsOf = (one) => (isSilent(one) ? "failed silently" : appearance(lookOf(one)).label.toLowerCase());
  const problems = statuses.filter(({ isProblem, warning }) => isProblem || warning).length;
  const parts = [...Map.groupBy(worstFirst(statuses), wordsOf)].map(
    ([words, same]) => `${count(same.length)} ${words}`,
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
 * @param {JobRow} row
 */
const lookOf = ({ status, warning, isProblem }) =>
  (!isProblem && warning?.kind) ||
  ({ SKIPPED: "TICK_SKIPPED", CANCELLED: "RUN_CANCELLED", WAITING: "PENDING" }[status] ?? status);

/** @param {JobRow} row */
const detailOf = ({ detail, warning }) => visible(detail || (warning ? alertLine(warning) : ""));

/** @param {JobRow} one */
const statusLink = (one) =>
  one.run ? h("a.caption", { href: href(`runs/${one.run.execution_id}`) }, badge(lookOf(one))) : badge(lookOf(one));

/**
 * Returns the duration of the latest run that has ended, and the median of the earlier ones.
 * @param {JobRow} row
 */
function runTime({ job }) {
  const [latest, ...earlier] = job.recent_runs.flatMap(({ start_time, end_time }) =>
    start_time && end_time ? [ms(end_time) - ms(start_time)] : [],
  );
  const median = earlier.sort((one, other) => one - other)[earlier.length >> 1];
  return latest === undefined ? NOTHING : twoLines(duration(latest), earlier.length > 0 && `was ${duration(median)}`);
}

/** @param {HostStatus} one */
function hostLink({ host, job }) {
  const { namespace, search } = route().query;
  return link(host, "hosts", { host: job.queue, namespace, search });
}

/** @param {HostStatus} one */
const hostJobLink = ({ job }) => link(inNamespace(job.namespace, jobName(job)), `jobs/${job.job_id}`);

/** @param {HostStatus} one */
const commandLine = ({ job }) => commandOf(job) && h("code.clamped", {}, visible(commandOf(job)?.command ?? ""));

/** @param {JobRow[]} statuses */
function hostTable(statuses) {
  return table(statuses, ({ job }) => job.job_id, [
    !route().query.host && ["Host", hostLink],
    ["Job", (one) => twoLines(hostJobLink(one), commandLine(one)), "wide"],
    ["Status", (one) => twoLines(statusLink(one), detailOf(one)), "wide"],
    ["Recent runs", ({ job }) => smallRibbon(job.recent_runs)],
    ["Run time", runTime, "number"],
    ["Latest tick", ({ tick }) => ago(tick)],
    ["Next run", ({ job }) => (job.status === "PAUSED" ? NOTHING : ago(job.next_run_at))],
  ]);
}

/** @param {JobRow} one */
function hostLine(one) {
  return h(
    "li",
    { key: one.job.job_id },
    h("div.row", {}, hostJobLink(one), statusLink(one)),
    commandLine(one),
    h("div.detail", {}, hostLink(one), one.tick && [" · ", ago(one.tick)], detailOf(one) && ` · ${detailOf(one)}`),
  );
}
