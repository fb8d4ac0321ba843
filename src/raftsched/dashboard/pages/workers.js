// The Workers page: the connected workers, and the absent ones whose runs are still awaited.

import { read } from "../api/readings.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { SHELL_HANDLER } from "../lib/host-status.js";
import { route } from "../lib/route.js";
import { closeCircuitButton } from "../panels/circuits.js";
import { empty, heading, prose, sheet } from "../ui/layout.js";
import { PAGE_SIZE, paged } from "../ui/loaded.js";
import { queueLink } from "../ui/names.js";
import { badge } from "../ui/status.js";
import { table, twoLines } from "../ui/table.js";
import { ago } from "../ui/times.js";

const SHOWN_HANDLERS = 3;
export const OUTLOOK = { everyMs: 4000 };

export const NO_WORKERS = empty("No worker is connected", prose("Start one with `raftsched worker MODULE:APP`."));

export const workersPage = () => [
  heading("Workers", { detail: "The processes that run handlers" }),
  sheet(workerList()),
];

/** @param {Api.Worker} worker */
function workerStatus({ name, draining, ejected_handlers: ejected, absent_since, expire_time }) {
  if (absent_since) {
    return twoLines(badge("ABSENT"), [
      "Last heartbeat ",
      ago(absent_since),
      ". The wait for its runs ends ",
      ago(expire_time),
      ".",
    ]);
  }
  if (draining || !ejected?.length) return badge(draining ? "DRAINING" : "SERVING");
  const handlers = ejected.length > SHOWN_HANDLERS ? plural(ejected.length, "handler") : ejected.join(", ");
  return [twoLines(badge("EJECTED"), `Gets only probes of ${handlers}`), closeCircuitButton("worker", name)];
}

/**
 * Returns the option with which a worker serves the namespaces of the queue's waiting executions, or else of its first
 * scheduled jobs. Returns undefined while those load.
 * @param {Api.QueueStatus} queue
 */
function namespaceOption({ name, waiting_namespaces, ready }) {
  const outlook = read("GET /api/queues/{name}/outlook", { name }, OUTLOOK);
  // A filter by queue is refused if no job has ever used that queue.
  const jobs =
    !waiting_namespaces.length && (ready || outlook.data?.scheduled)
      ? read("GET /api/jobs", { queue: name, status: "SCHEDULED", limit: PAGE_SIZE }, { once: true })
      : undefined;
  if (outlook.pending || jobs?.pending) return undefined;
  const [only = "default", other] = new Set(jobs?.data?.items.map(({ namespace }) => namespace) ?? waiting_namespaces);
  if (other) return " --namespace '*'";
  return only === "default" ? "" : ` --namespace ${only}`;
}

/** @param {Api.QueueStatus} queue */
function noWorkersOf(queue) {
  const { name } = queue;
  const jobs = read("GET /api/jobs", { host_jobs: true, name_contains: `${name}/` }, { once: true });
  const isHost = jobs.data?.items.some((job) => job.queue === name && job.handler === SHELL_HANDLER);
  const namespace = namespaceOption(queue);
  const advice = isHost
    ? `On the host, run \`systemctl start raftsched-host\`, or \`raftsched worker --shell --queue ${name}${namespace}\`.`
    : `Start one with \`raftsched worker MODULE:APP --queue ${name}${namespace}\`.`;
  return empty("No worker serves this queue", !jobs.pending && namespace !== undefined && prose(advice));
}

/** @param {Api.QueueStatus} [queue] */
export function workerList(queue) {
  const reading = read("GET /api/workers", { queue: queue?.name, limit: PAGE_SIZE, cursor: route().query.cursor });
  return paged(reading, queue && reading.data?.items.length === 0 ? noWorkersOf(queue) : NO_WORKERS, (workers) =>
    table(workers, ({ session }) => session, [
      ["Worker", ({ name, session }) => twoLines(name, `Session ${session}`)],
      ["Namespace", ({ namespace }) => namespace || "All"],
      ["Queues", ({ queues }) => h("div.row", {}, queues.map(queueLink)), "wide"],
      [
        "Handlers",
        ({ handlers }) =>
          handlers.length > SHOWN_HANDLERS
            ? h("details", {}, h("summary", {}, plural(handlers.length, "handler")), handlers.join(", "))
            : handlers.join(", ") || "Any",
        "wide",
      ],
      ["Status", workerStatus],
      ["Running", ({ leased }) => count(leased), "number"],
    ]),
  );
}
