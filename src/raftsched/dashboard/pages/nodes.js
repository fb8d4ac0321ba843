// The Nodes page: the cluster's members, each with the health, log position and digest that it reports.

import { members, status } from "../api/cluster.js";
import { ownNamespace } from "../api/rights.js";
import { h } from "../lib/dom.js";
import { count, plural, sentence } from "../lib/format.js";
import { protectionCard } from "../panels/protection.js";
import { storageCard } from "../panels/storage.js";
import { card, code, facts, heading, NOTHING, notice, prose, sheet } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { badge } from "../ui/status.js";
import { table, twoLines } from "../ui/table.js";

/**
 * Returns the warnings, without those that the protection card shows with their commands.
 * @param {NonNullable<ReturnType<typeof status>["data"]>} cluster
 */
function nodeWarnings({ warnings, protection }) {
  return warnings.filter((text) => !protection?.gaps.some(({ summary }) => text.startsWith(summary)));
}

export function nodesPage() {
  return [
    heading("Nodes", { detail: "Each node holds all data. Nodes at the same entry have the same digest" }),
    loaded(status(), (cluster) => [
      cluster.alarms.map(({ message }) => notice("bad", prose(sentence(message)))),
      [...cluster.level_held_back_by, ...nodeWarnings(cluster)].map((text) => notice("warn", prose(sentence(text)))),
      sheet(
        table(members(), ({ id }) => id, [
          [
            "Node",
            ({ id, url, address }) =>
              twoLines(url ? h("a", { href: `${url}/#/nodes` }, `Node ${id}`) : `Node ${id}`, address),
          ],
          ["Health", ({ health }) => badge(health)],
          [
            "Role",
            ({ id, role }) =>
              id === cluster.leader ? h("strong", {}, "Leader") : role === "LEARNER" ? "Learner" : "Follower",
          ],
          ["Release", ({ version }) => version || NOTHING],
          ["Entry", ({ ownStatus }) => (ownStatus ? count(ownStatus.applied_index) : NOTHING), "number"],
          ["Digest", ({ ownStatus }) => (ownStatus ? code(ownStatus.state_digest.slice(0, 12)) : NOTHING), "number"],
        ]),
      ),
      !ownNamespace() && storageCard(),
      cluster.protection && protectionCard(cluster.protection),
      card(
        "Cluster",
        `according to node ${cluster.node}`,
        facts({
          Name: cluster.cluster_id,
          Quorum: cluster.has_quorum ? "Yes" : "No",
          Term: count(cluster.term),
          Log: `Entries ${count(cluster.first_log_index)} to ${count(cluster.commit_index)}`,
          Level: `${cluster.level} of ${cluster.highest_level}`,
          Stored: !ownNamespace() && `${plural(cluster.jobs, "job")}, ${plural(cluster.executions, "execution")}`,
          "Time zone data": cluster.time_zone_database,
        }),
      ),
    ]),
  ];
}
