// The Overview page: the cluster's health, its backlog and load, and the current failures and executions.

import { openAlerts, status } from "../api/cluster.js";
import { read } from "../api/readings.js";
import { ownNamespace } from "../api/rights.js";
import { h } from "../lib/dom.js";
import { count, plural, rate } from "../lib/format.js";
import { href } from "../lib/route.js";
import { clock, duration, durationMs, MINUTE_MS, ms, now } from "../lib/time.js";
import { alertGroups } from "../panels/alert-groups.js";
import { backlog } from "../panels/backlog.js";
import { executionTable } from "../panels/execution-table.js";
import { causeTable, largestCauses, minorCauses } from "../panels/failure-causes.js";
import { health } from "../panels/health.js";
import { loadAhead } from "../panels/load-ahead.js";
import { queueTable } from "../panels/queue-table.js";
import { slowerTasks } from "../panels/slowdowns.js";
import { card, empty, heading, link, notice, sheet } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { executionName } from "../ui/names.js";
import { badge } from "../ui/status.js";
import { table, twoLines } from "../ui/table.js";
import { NO_JOBS } from "./jobs.js";
import { NO_WORKERS } from "./workers.js";

const ROWS = 5;
const RARELY = { everyMs: 9000, pages: 1 };

export function overviewPage() {
  if (ownNamespace()) return namespaceOverview();
  const load = read("GET /api/load", {});
  const queues = read("GET /api/queues", { busy: true, limit: 200 }, { pages: 3 });
  const longest =
    queues.data?.items.toSorted(
      (one, other) => durationMs(other.oldest_ready_age) - durationMs(one.oldest_ready_age),
    ) ?? [];
  return [
    heading("Overview"),
    health(),
    status().data?.jobs === 0 && sheet(NO_JOBS),
    figures(load.data, longest[0]),
    slowerTasks(),
    h(
      "div.pairs",
      {},
      backlog(load),
      loadAhead(load),
      card(
        "Busy queues",
        link("All queues", "queues"),
        loaded(queues, () =>
          longest.length ? queueTable(longest.slice(0, ROWS), false) : empty("All queues are idle"),
        ),
      ),
      card("Running now", link("All running", "runs", { status: "running" }), running(load.data?.running)),
      card("Busiest workers", link("All workers", "workers"), loaded(status(), busiest)),
    ),
  ];
}

/**
 * Returns the overview for a user who is limited to one namespace. It omits the health, the load, the queues and the
 * workers, because those span all namespaces.
 */
function namespaceOverview() {
  const latest = read("GET /api/executions", { limit: 2 * ROWS, payload_previews: true }, RARELY);
  return [
    heading("Overview", { detail: `In the namespace ${ownNamespace()}` }),
    loaded(openAlerts(), ({ items }) =>
      items.length
        ? card("Open alerts", link("All alerts", "alerts"), alertGroups(items))
        : notice("good", "No open alerts"),
    ),
    card("Failures by cause", link("All failures", "failures"), failing()),
    slowerTasks(),
    card("Running now", link("All running", "runs", { status: "running" }), running(undefined)),
    card(
      "Latest executions",
      link("All executions", "runs"),
      loaded(latest, ({ items }) => (items.length ? executionTable(items) : empty("No executions yet"))),
    ),
  ];
}

/**
 * Returns the row of headline numbers. `slowest` is the queue with the longest wait.
 * @param {Api.GetLoadResponse | undefined} load @param {Api.QueueStatus | undefined} slowest
 */
function figures(load, slowest) {
  const cluster = status().data;
  if (!load || !cluster) return undefined;
  const waitMs = Math.max(
    durationMs(slowest?.oldest_ready_age),
    load.oldest_overdue_time ? now() - ms(load.oldest_overdue_time) : 0,
  );
  /** @param {string} name @param {string} value @param {string} detail @param {string} to @param {string | false} [tone] */
  const figure = (name, value, detail, to, tone) =>
    h(
      "a.card",
      { href: to, class: tone },
      h("span.muted", {}, name),
      h("strong", {}, value),
      h("span.detail", {}, detail),
    );
  const absent = cluster.workers.filter(({ absent_since }) => absent_since).length;
  return h(
    "div.figures",
    {},
    figure(
      "Waiting",
      count(load.overdue + load.ready),
      waitMs ? `the oldest for ${duration(waitMs)}` : "no delay",
      href("queues", { show: "busy" }),
      waitMs > MINUTE_MS && "warn",
    ),
    figure(
      "Running",
      count(load.running),
      `${plural(cluster.workers.length - absent, "worker")} connected${absent ? `, ${count(absent)} absent` : ""}`,
      href("runs", { status: "running" }),
    ),
    figure("Succeeding", rate(load.rates?.succeeded_per_s ?? 0), "right now", href("runs", { status: "succeeded" })),
    figure(
      "Dead letters",
      count(cluster.dead_letters),
      // The rate covers only a few seconds, so a rate of 0 does not show that the failures have stopped.
      load.rates?.failed_per_s
        ? `attempts fail at ${rate(load.rates.failed_per_s)}`
        : cluster.dead_letters
          ? "to replay or discard"
          : "none to replay",
      href("failures"),
      cluster.dead_letters > 0 && "bad",
    ),
    (load.waiting_flows > 0 || load.more_waiting_flows) &&
      figure(
        "Flows waiting",
        `${count(load.waiting_flows)}${load.more_waiting_flows ? "+" : ""}`,
        "asleep, or for a signal, children or a retry",
        href("runs", { status: "flows_waiting" }),
      ),
  );
}

function failing() {
  const { reading, groups } = largestCauses();
  return loaded(reading, (response) =>
    groups.length
      ? [
          groups.some(({ is_minor }) => !is_minor) && causeTable(groups, response),
          h("ul.lines.problems", {}, minorCauses(groups)),
        ]
      : empty(response.next_cursor ? "No failures among the latest executions" : "Nothing is failing"),
  );
}

/** @param {number | undefined} total */
function running(total) {
  if (total === 0) return empty("Nothing is running");
  return loaded(read("GET /api/executions", { statuses: ["LEASED", "RUNNING"], limit: ROWS }, RARELY), ({ items }) =>
    items.length
      ? table(items, (run) => run.execution_id, [
          ["Execution", (run) => link(executionName(run), `runs/${run.execution_id}`)],
          ["Worker", (run) => run.worker],
          ["Since", (run) => clock(run.start_time ?? run.lease_time ?? now()), "number"],
        ])
      : empty("Nothing was running at the last refresh"),
  );
}

/** @param {Api.GetStatusResponse} cluster */
function busiest({ workers }) {
  if (!workers.length) return NO_WORKERS;
  return table(workers.toSorted((one, other) => other.leased - one.leased).slice(0, ROWS), ({ session }) => session, [
    ["Worker", ({ name, absent_since }) => twoLines(name, absent_since && badge("ABSENT"))],
    ["Queues", ({ queues }) => h("span.muted.clamped", {}, queues.join(", "))],
    ["Running", ({ leased }) => count(leased), "number"],
  ]);
}
