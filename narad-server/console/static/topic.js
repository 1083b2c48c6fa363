// One topic: its last hour, its partitions, and who reads it.

import { refresh, topics } from "./activity.js"
import { call, get } from "./api.js"
import { confirm, fill, h, notify } from "./dom.js"
import { ago, bytes, count, duration } from "./format.js"
import { charts } from "./topics.js"

export const link = (name, page = "") => `#/topics/${encodeURIComponent(name)}${page && `/${page}`}`

/** The links between the pages of a topic. */
export function tabs(name, current) {
  const pages = [["", "Overview"], ["messages", "Messages"], ["produce", "Produce"], ["settings", "Settings"]]
  return h("nav", { class: "tabs", "aria-label": `Pages of ${name}` }, pages.map(([page, title]) =>
    h("a", { href: link(name, page), "aria-current": page === current && "page" }, title)))
}

export function table(caption, heads, rows) {
  return h("table", {}, caption && h("caption", {}, caption),
    h("thead", {}, h("tr", {}, heads.map((head) => h("th", { scope: "col" }, head)))),
    h("tbody", {}, rows.map(([first, ...rest]) =>
      h("tr", {}, h("th", { scope: "row" }, first), rest.map((cell, index) => h("td", { "data-label": heads[index + 1] }, cell))))))
}

function partitions(topic) {
  return table("Partitions", ["Name", "Messages", "Lag", "Size", "State"], topic.partition_stats.map((partition) => {
    const kept = partition.high_watermark - partition.oldest_offset
    const state = partition.status === "ok" ? "ok" : h("strong", { class: "bad" }, partition.status)
    const name = `Partition ${partition.index}`
    if (partition.high_watermark === undefined) return [name, "–", "–", "–", state]
    return [name, count(kept), count(partition.lag_messages), bytes(partition.size_bytes), state]
  }))
}

/** Says why partitions are not served. Each reason appears once. */
function reasons(topic) {
  const all = new Set(topic.partition_stats.map(({ reason }) => reason).filter(Boolean))
  return [...all].map((reason) => h("p", { class: "callout" }, reason))
}

function groups(name, found, update) {
  if (found.length === 0) {
    return h("section", {}, h("h2", {}, "Consumer groups"),
      h("p", { class: "muted" }, "There are none. Consumers that name no group share the messages of the default group."))
  }
  const remove = (group) => confirm(`Delete the group ${group}?`, "Its position and its leases are lost. The messages stay.", "Delete", async () => {
    await call("DELETE", ["v1", "topics", name, "groups", group])
    notify(`The group ${group} is deleted.`)
    await update()
  })
  return table("Consumer groups", ["Name", "Lag", "Last used", ""], found.map((group) => [
    group.name, count(group.lag_messages), ago(group.last_active_at * 1000),
    h("button", { class: "quiet", "aria-label": `Delete the group ${group.name}`, onclick: () => remove(group.name) }, "Delete"),
  ]))
}

async function children(name) {
  const found = await get(["v1", "topics", name, "children"])
  return table("Child topics", ["Name", "Delay", "Not copied yet"], found.children.map((child) =>
    [h("a", { href: link(child.name) }, child.name), child.delay_ms ? duration(child.delay_ms) : "none",
      (child.lag_complete ? "" : "at least ") + count(child.lag_messages)]))
}

function facts(topic) {
  const other = (name) => h("a", { href: link(name) }, name)
  const facts = [
    ["Keeps messages", topic.retention ? "as its policy says" : topic.retention_ms === 0 ? "for ever" : `for ${duration(topic.retention_ms)}`],
    ["Lease", duration(topic.visibility_timeout_ms)],
    ["Order of each key", topic.ordered ? "kept for consumers" : "not kept"],
    topic.dead_letter && ["Dead letters go to", other(topic.dead_letter)],
    topic.parent && ["Copies messages of", other(topic.parent)],
    topic.schema_version > 0 && ["Schema", `version ${topic.schema_version}`],
    topic.max_bytes && ["Stores at most", bytes(topic.max_bytes)],
    topic.owner && ["Owner", topic.owner],
  ]
  return h("dl", { class: "facts" }, facts.filter(Boolean).map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))))
}

export function topicPage(name) {
  const hour = charts((kind) => ({ now: topics.get(name)?.[kind], history: topics.get(name)?.history[kind] ?? [] }))
  const [trouble, about, who] = [h("div"), h("div"), h("div")]
  const showGroups = async () => fill(who, await readGroups(name, showGroups))
  const update = async () => {
    const [topic] = await Promise.all([get(["v1", "topics", name]), refresh()])
    hour.update()
    fill(trouble, reasons(topic))
    fill(about, facts(topic), partitions(topic), topic.children && (await children(name)))
    // A button that has the focus, or gets it back from a dialog, must not be replaced.
    if (!who.matches(":focus-within") && !document.querySelector("dialog")) await showGroups()
  }
  return { title: name, view: h("div", {}, tabs(name, ""), trouble, hour.view, about, who), update }
}

async function readGroups(name, update) {
  try {
    return groups(name, (await get(["v1", "topics", name, "groups"])).groups, update)
  } catch (failure) {
    if (failure.status !== 403) throw failure
    return h("p", { class: "muted" }, "To see the consumer groups, you need a grant to consume.")
  }
}
