// The status line at the bottom of every page. It shows which node supplies the data, how recent the data is, and how
// many nodes are connected. On the Nodes page it shows the node's applied log entry, and compares the nodes' state
// digests.

import { isOutOfContact, members, status } from "../api/cluster.js";
import { live, toggleFrozen } from "../api/live.js";
import { may } from "../api/rights.js";
import { h } from "../lib/dom.js";
import { count, plural } from "../lib/format.js";
import { href, route } from "../lib/route.js";
import { clock } from "../lib/time.js";

const DIFFER = "DIGESTS DIFFER";

export function statusLine() {
  const { data, readMs } = status();
  const all = members();
  const tone =
    isOutOfContact() || data?.health !== "SERVING"
      ? "bad"
      : all.some(({ health }) => health === "UNREACHABLE")
        ? "warn"
        : "good";
  return h(
    "footer.status-line",
    {},
    data ? h("a.dot", { class: tone, href: href("nodes") }, summary(data, all)) : h("span", {}, "Connecting…"),
    h(
      "div.row",
      {},
      !may("PauseJob") && h("span.badge.plain", {}, "Read-only"),
      data &&
        h("span", { class: live.frozen && "badge warn" }, `${live.frozen ? "Frozen at" : "Updated"} ${clock(readMs)}`),
      h("button", { onclick: toggleFrozen }, live.frozen ? "Go live" : "Freeze"),
    ),
  );
}

/** @param {Api.GetStatusResponse} cluster @param {ReturnType<typeof members>} all */
function summary(cluster, all) {
  const { node, applied_index } = cluster;
  if (isOutOfContact()) return `Old data from node ${node} · no contact`;
  if (route().path !== "nodes") return `Data from node ${node} · ${presence(cluster, all)}`;
  return `Node ${node} as of entry ${count(applied_index)} · ${confirmation(cluster, all)} · ${digests(all)}`;
}

/** @param {Api.GetStatusResponse} cluster @param {ReturnType<typeof members>} all */
function presence(cluster, all) {
  if (!cluster.has_quorum) return "no quorum";
  if (digests(all) === DIFFER) return "THE NODES' DATA DIFFERS";
  return `${all.filter(({ connected }) => connected).length} of ${plural(all.length, "node")} connected`;
}

/**
 * Says how many voters are known to have the log entry that the current node applied last.
 * @param {Api.GetStatusResponse} cluster @param {ReturnType<typeof members>} all
 */
function confirmation(cluster, all) {
  if (!cluster.has_quorum) return "no quorum";
  const voters = all.filter(({ role }) => role !== "LEARNER");
  const known = voters.filter(
    ({ id, ownStatus, match_index }) =>
      id === cluster.node || Math.max(match_index, ownStatus?.commit_index ?? 0) >= cluster.applied_index,
  ).length;
  // A node applies an entry only after a majority has stored it.
  const confirmed = Math.max(known, Math.floor(voters.length / 2) + 1);
  return `confirmed by ${confirmed < voters.length ? "at least " : ""}${confirmed} of ${voters.length}`;
}

/**
 * Summarizes whether the nodes' digests agree. Digests can be compared only at the same applied index, and busy nodes
 * rarely report the same index.
 * @param {ReturnType<typeof members>} all
 */
function digests(all) {
  const statuses = all.flatMap(({ ownStatus }) => ownStatus ?? []);
  const groups = [...Map.groupBy(statuses, ({ applied_index }) => applied_index).values()];
  const differ = groups.some((group) => group.some(({ state_digest }) => state_digest !== group[0].state_digest));
  if (differ || statuses.some(({ health }) => health === "DIVERGED")) return DIFFER;
  const equal = Math.max(...groups.map(({ length }) => length));
  return equal > 1 ? `${equal === all.length ? "all" : equal} digests equal` : "no divergence reported";
}
