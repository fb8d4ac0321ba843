// The cluster's members, each by its own account.

import { members, status } from "../api/cluster.js";
import { ownNamespace } from "../api/rights.js";
import { h } from "../lib/dom.js";
import { count, plural, sentence } from "../lib/format.js";
import { card, code, facts, heading, NOTHING, notice, prose, sheet } from "../ui/layout.js";
import { loaded } from "../ui/loaded.js";
import { badge } from "../ui/status.js";
import { table, twoLines } from "../ui/table.js";

export function nodesPage() {
  return [
    heading("Nodes", { detail: "Each node holds all data. Nodes at the same entry have the same digest" }),
    loaded(status(), (seen) => [
      seen.alarms.map(({ message }) => notice("bad", prose(sentence(message)))),
      [...seen.level_held_back_by, ...seen.warnings].map((text) => notice("warn", prose(sentence(text)))),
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
              id === seen.leader ? h("strong", {}, "Leader") : role === "LEARNER" ? "Learner" : "Follower",
          ],
          ["Release", ({ version }) => version || NOTHING],
          ["Entry", ({ own }) => (own ? count(own.applied_index) : NOTHING), "number"],
          ["Digest", ({ own }) => (own ? code(own.state_digest.slice(0, 12)) : NOTHING), "number"],
        ]),
      ),
      card(
        "Cluster",
        `according to node ${seen.node}`,
        facts({
          Name: seen.cluster_id,
          Quorum: seen.has_quorum ? "Yes" : "No",
          Term: count(seen.term),
          Log: `Entries ${count(seen.first_log_index)} to ${count(seen.commit_index)}`,
          Level: `${seen.level} of ${seen.highest_level}`,
          Stored: !ownNamespace() && `${plural(seen.jobs, "job")}, ${plural(seen.executions, "run")}`,
          "Time zone data": seen.time_zone_database,
        }),
      ),
    ]),
  ];
}
