// The routing table. It also defines the groups and the order of the navigation menu.

import { may } from "../api/rights.js";
import { decoded, route } from "../lib/route.js";
import { alertsPage } from "../pages/alerts.js";
import { auditPage } from "../pages/audit.js";
import { calendarsPage } from "../pages/calendars.js";
import { executionPage } from "../pages/execution.js";
import { executionsPage } from "../pages/executions.js";
import { failuresPage } from "../pages/failures.js";
import { hostsPage } from "../pages/hosts.js";
import { jobPage } from "../pages/job.js";
import { jobsPage } from "../pages/jobs.js";
import { limitsPage } from "../pages/limits.js";
import { nodesPage } from "../pages/nodes.js";
import { overviewPage } from "../pages/overview.js";
import { queuePage } from "../pages/queue.js";
import { queuesPage } from "../pages/queues.js";
import { taskPage, tasksPage } from "../pages/tasks.js";
import { workersPage } from "../pages/workers.js";
import { workflowPage } from "../pages/workflow.js";
import { workflowsPage } from "../pages/workflows.js";
import { empty, heading, link, sheet } from "../ui/layout.js";

/** @import {Child} from "../lib/dom.js" */
/**
 * One entry of the navigation. `page` renders the path itself, and `item` renders the path followed by an id. The entry
 * is hidden from users who may not make the API call `needs`.
 * @typedef {{path: string, title: string, shape: import("../ui/icon.js").IconName, page: () => Child,
 *   item?: (id: string) => Child, needs?: Api.CallName}} Section
 */

/** @type {Section[][]} */
export const SECTIONS = [
  [
    { path: "", title: "Overview", shape: "pulse", page: overviewPage },
    { path: "failures", title: "Failures", shape: "warning", page: failuresPage },
    { path: "tasks", title: "Tasks", shape: "bars", page: tasksPage, item: taskPage },
    { path: "alerts", title: "Alerts", shape: "bell", page: alertsPage },
  ],
  [
    { path: "jobs", title: "Jobs", shape: "clock", page: jobsPage, item: jobPage },
    { path: "hosts", title: "Hosts", shape: "grid", page: hostsPage },
    { path: "runs", title: "Executions", shape: "play", page: executionsPage, item: executionPage },
    { path: "workflows", title: "Workflows", shape: "graph", page: workflowsPage, item: workflowPage },
    { path: "calendars", title: "Calendars", shape: "calendar", page: calendarsPage },
  ],
  [
    { path: "queues", title: "Queues", shape: "stack", page: queuesPage, item: queuePage, needs: "ListQueues" },
    { path: "workers", title: "Workers", shape: "chip", page: workersPage, needs: "ListWorkers" },
    { path: "limits", title: "Limits", shape: "gauge", page: limitsPage, needs: "ListLimits" },
    { path: "nodes", title: "Nodes", shape: "server", page: nodesPage },
    { path: "changes", title: "Audit", shape: "pen", page: auditPage },
  ],
];

/** @param {Section} section */
export const isOffered = ({ needs }) => !needs || may(needs);

export function currentPage() {
  // A name may contain slashes, as in jobs/db1/backup.
  const [first, ...rest] = route().path.split("/");
  const id = rest.join("/").replace(/\/$/, "");
  const section = SECTIONS.flat().find(({ path }) => path === first);
  if (section && !isOffered(section)) {
    return [
      heading(section.title),
      sheet(empty("This page needs a role for all namespaces", link("Go to the overview", ""))),
    ];
  }
  const page = id ? section?.item?.(decoded(id)) : section?.page();
  return (
    page ?? [heading("Page not found"), sheet(empty("There is no page at this URL", link("Go to the overview", "")))]
  );
}
