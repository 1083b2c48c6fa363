// What does not work, and what to do about it. The broker says the first, in `/readyz`.

import { get } from "./api.js"
import { h } from "./dom.js"
import { age } from "./format.js"

/** The age in milliseconds from which a transaction is shown. Most end sooner, and would only make the page flicker. */
const STAYS_OPEN = 2000

// The first pattern that matches gives the advice. docs/operate/troubleshooting.md says more.
const ADVICE = [
  [/^a topic or a group has a problem/, "Ask an admin, who sees all problems here."],
  [/^produce log: /, "The broker accepts no messages while this lasts. Look at the disk and its free space. It goes on by itself."],
  [/^bucket: /, "New messages wait, and are refused after 10 seconds. Check the network to the object store. The broker goes on by itself."],
  [/^etcd: no write/, "Messages go on, but no shard can change its node. Free space in etcd and disarm its alarm, or let the role of the nodes write."],
  [/^etcd: /, "Messages go on, but no node can take the shards of another over. Check etcd and the network to it."],
  [/^metadata: this node goes on/, "This node does not reach the leader. Topics and users cannot be changed here until it does."],
  [/^shard \d+: /, "The partitions of this shard wait for an owner, normally for a few seconds. If it lasts, repair what the text names."],
  [/^metadata: /, "Topics and users cannot be changed now. Check the disk of the data directory."],
  [/are missing: bring their disk/, "Mount the disk, or move the directory back. The messages are then served again, without a restart."],
  [/: damage has made offsets /, "Put the segment back from a backup, or run `narad topic accept-loss`. Until then, Kafka's consumers wait there."],
  [/: the outcome of the transaction .* is unknown/, "Find out whether it was committed, and run `narad topic end-transaction`. Until then, consumers wait there."],
  [/: message \d+ is delayed until /, "Nothing is lost: they go on at that time. To go on now without that message, stop the group and move it behind the message."],
  [/is not served/, "Start a broker that has this plugin, or repair the settings of the plugin. Other topics are not affected."],
  [/has reached max_bytes/, "Raise the limit in the settings of the topic or of its owner, or shorten the retention."],
  [/and not acked/, "Give the topic a dead-letter topic in its settings. The message then moves there, and the others go on."],
  [/^[^ ]+: dead-letter topic /, "Create that topic again, or choose another one in the settings. Until then, dead letters wait in this topic."],
  [/^[^ ]+\/\d+: /, "Repair what the text names. Accepted messages wait, and the broker tries again every second."],
]

/** Returns `{ ready, problems }`. A problem has a `text`, an `advice`, and a `topic` if it concerns one. */
export async function health() {
  let answer
  try {
    answer = await get("readyz")
  } catch (failure) {
    return { ready: false, problems: [{ text: failure.message, advice: "This page asks again every few seconds." }] }
  }
  return { ready: true, problems: (answer.degraded ?? []).map(problemOf) }
}

function problemOf(text) {
  const advice = ADVICE.find(([pattern]) => pattern.test(text))?.[1] ?? "The broker's log says more."
  const topic = (/^([\w.-]+)(\/\d+)?: /.exec(text) ?? /^topic ([\w.-]+) is not served/.exec(text))?.[1]
  return { text, advice, topic: ["bucket", "etcd", "journal", "metadata"].includes(topic) ? undefined : topic }
}

/** Returns the problems of another node of a cluster, apart from the `known` ones. */
function problemsOf({ id, status, status_error, node_status }, known) {
  if (status === "dead") return [{ text: `Node ${id} is gone, with local partitions.`, advice: "Start it again with its disk." }]
  if (status_error) return [{ text: `Node ${id}: ${status_error}`, advice: "Check the node and the network to it." }]
  const others = (node_status?.degraded ?? []).filter((text) => !known.some((problem) => problem.text === text))
  return others.map((text) => ({ ...problemOf(text), text: `Node ${id}: ${text}` }))
}

/** Returns a problem for each transaction at which consumers wait: in `only`, or in all topics. `/readyz` has none, as they are no fault. */
export async function transactions(only) {
  const answer = await get("v1/transactions")
  return answer.transactions.filter(({ topic, age_ms }) => age_ms >= STAYS_OPEN && topic === (only ?? topic)).map((open) => ({
    text: `${open.topic}, partition ${open.partition}: a transaction of producer ${open.producer} has been open for ${age(open.age_ms)}, at offset ${open.offset}`,
    advice: "Consumers wait there, and later messages are not shown, until its producer or its timeout ends it.",
  }))
}

/** Lists the problems, if there are any. */
export function problemList(problems) {
  return problems.length > 0 && h("ul", { class: "problems" }, problems.map(({ text, advice, topic }) =>
    h("li", {}, h("strong", {}, text), h("p", {}, advice),
      topic && h("p", {}, h("a", { href: `#/topics/${encodeURIComponent(topic)}/settings` }, `Settings of ${topic}`)))))
}

export async function healthPage() {
  const view = h("div")
  const update = async () => {
    const found = await health()
    const [members, open] = await Promise.all([get("v1/cluster/members", { query: { detail: true } }).catch(() => null), transactions().catch(() => [])])
    // The first is the node that answers. Only admins see others.
    const [node, ...others] = members?.members ?? []
    const problems = [...found.problems, ...others.flatMap((other) => problemsOf(other, found.problems)), ...open]
    view.replaceChildren(
      problemList(problems) || h("p", { class: "empty" }, "Everything works."),
      h("p", { class: "muted" }, node ? `Node ${node.id}, version ${node.version}. ` : "", "For alerts, use the metrics at /metrics."),
    )
  }
  return { title: "Health", view, update }
}
