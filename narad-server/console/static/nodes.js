// The nodes of a cluster, and which of them owns which shard.

import { get } from "./api.js"
import { h } from "./dom.js"
import { count } from "./format.js"
import { table } from "./topic.js"

const role = ({ leader, draining, status, away_partitions: away }) =>
  [leader && "leader", draining && "draining", status === "dead" && "dead", away > 0 && `local partitions away: ${count(away)}`]
    .filter(Boolean).join(", ") || "–"
const nodeRow = (node) => [node.id, node.addr, count(node.owned_shards), count(node.owned_partitions), node.version, role(node)]
const shardRow = ({ shard, owner_node, partitions }) =>
  [`Shard ${shard}`, owner_node ?? h("strong", { class: "bad" }, "no owner"), count(partitions)]

export async function nodesPage() {
  const view = h("div")
  const update = async () => {
    const { members } = await get("v1/cluster/members")
    // A single broker says this little, and so does a node to a user who is no admin.
    if (members[0].owned_shards === undefined) {
      const text = `This is ${members[0].id}, version ${members[0].version}. In a cluster, admins see all nodes and shards here.`
      return view.replaceChildren(h("p", { class: "empty" }, text))
    }
    const { shards } = await get("v1/cluster/shards")
    members.sort((one, other) => one.id.localeCompare(other.id))
    view.replaceChildren(
      table("Nodes", ["Name", "Address", "Shards", "Partitions", "Version", "Role"], members.map(nodeRow)),
      table("Shards", ["Name", "Owner", "Partitions"], shards.map(shardRow)),
    )
  }
  return { title: "Nodes", view, update }
}
