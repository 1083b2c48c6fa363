// One topic: its last hour, its partitions, and who reads it.

import { refresh, topics } from "./activity.js"
import { call, get } from "./api.js"
import { changed, confirm, fill, h, notify } from "./dom.js"
import { ago, bytes, count, duration } from "./format.js"
import { may } from "./me.js"
import { seek } from "./seek.js"
import { charts } from "./topics.js"

export const link = (name, page = "") => `#/topics/${encodeURIComponent(name)}${page && `/${page}`}`

/** The links between the pages of a topic. */
export function tabs(name, current) {
  const pages = [["", "Overview"], may("consume", name) && ["messages", "Messages"], may("produce", name) && ["produce", "Produce"], ["settings", "Settings"]]
  return h("nav", { class: "tabs", "aria-label": `Pages of ${name}` }, pages.filter(Boolean).map(([page, title]) =>
    h("a", { href: link(name, page), "aria-current": page === current && "page" }, title)))
}

/** Puts text into a box of limited height. */
const bounded = (content) => (typeof content === "string" ? h("div", { class: "bounded" }, content) : content)

/** A list of `[name, value]` pairs. Other entries are left out. */
export function definitions(pairs) {
  return h("dl", { class: "facts" }, pairs.filter(Boolean).map(([name, value]) => h("div", {}, h("dt", {}, bounded(name)), h("dd", {}, bounded(value)))))
}

export function table(caption, heads, rows) {
  return h("table", {}, caption && h("caption", {}, caption),
    h("thead", {}, h("tr", {}, heads.map((head) => h("th", { scope: "col" }, head)))),
    h("tbody", {}, rows.map(([first, ...rest]) =>
      h("tr", {}, h("th", { scope: "row" }, bounded(first)), rest.map((cell, index) => h("td", { "data-label": heads[index + 1] }, bounded(cell)))))))
}

/** The partitions, with the lag and the leases of `group`. That is undefined for the default group. */
function partitions(topic, group) {
  const whose = group ?? "the default group"
  return table("Partitions", ["Name", "Messages", `Lag of ${whose}`, `Leased by ${whose}`, "Size", "State"], topic.partition_stats.map((partition) => {
    const kept = partition.messages ?? partition.high_watermark - partition.oldest_offset
    const state = partition.status === "ok" ? "ok" : h("strong", { class: "bad" }, partition.status)
    const name = `Partition ${partition.index}`
    if (partition.high_watermark === undefined) return [name, "–", "–", "–", "–", state]
    return [name, `${topic.compaction && kept > 0 && !partition.messages_exact ? "at most " : ""}${count(kept)}`, count(partition.lag_messages), count(partition.leased_messages), bytes(partition.size_bytes), state]
  }))
}

/** Adds up a number of all partitions. Returns `undefined` if one lacks it. */
export function sum(topic, key) {
  const all = topic.partition_stats.reduce((all, partition) => all + partition[key], 0)
  return Number.isNaN(all) ? undefined : all
}

/** Returns the default group as the list has a named one, but without a name. */
const defaultGroup = (topic) => ({ lag_messages: sum(topic, "lag_messages"), leased_messages: sum(topic, "leased_messages") })

/** Returns the name of the group that is furthest behind. As in the plot, an unused default group counts only if it is alone. */
function slowest(topic, named) {
  const used = topic.default_group_used || named.length === 0 ? [defaultGroup(topic), ...named] : named
  return used.reduce((one, other) => (other.lag_messages > one.lag_messages ? other : one)).name
}

/** Says why partitions are not served. Each reason appears once. */
function reasons(topic) {
  const all = new Set(topic.partition_stats.map(({ reason }) => reason).filter(Boolean))
  return [...all].map((reason) => h("p", { class: "callout" }, reason))
}

const action = (text, label, onclick) => h("button", { class: "quiet", "aria-label": label, "data-key": label, onclick }, text)

function remove(topic, group, loss) {
  confirm(`Delete the group ${group}?`, `${loss} The messages stay.`, "Delete", async () => {
    await call("DELETE", ["v1", "topics", topic.name, "groups", group])
    notify(`The group ${group} is deleted.`)
  })
}

/** The groups that read by offset, and then their members. Only a group without members can be moved or deleted. */
function offsetGroups(topic, all = []) {
  const rows = all.map(({ name, lag_messages, members, last_active_at }) =>
    [name, count(lag_messages), count(members.length), ago(last_active_at * 1000), members.length === 0 && [
      action("Move…", `Move the group ${name}`, () => seek(topic, name)),
      action("Delete", `Delete the group ${name}`, () => remove(topic, name, "Its positions in this topic are lost.")),
    ]])
  const members = all.flatMap((group) => group.members.map((member) => {
    const lags = group.partitions.filter(({ partition }) => member.partitions.includes(partition)).map((one) => one.lag_messages)
    const lag = lags.length === 0 ? "–" : count(lags.includes(undefined) ? undefined : lags.reduce((sum, one) => sum + one))
    return [member.client || member.id, group.name, member.address, member.partitions.join(", ") || "none", lag]
  }))
  return [
    rows.length > 0 && table("Offset groups", ["Name", "Lag", "Members", "Last used", ""], rows),
    members.length > 0 && table("Members", ["Client", "Group", "Address", "Partitions", "Lag"], members),
  ]
}

function groups(topic, named, choose) {
  return table("Consumer groups", ["Name", "Lag", "Leased", "Last used", ""], [defaultGroup(topic), ...named].map((group) => {
    const { name } = group
    const whom = name === undefined ? "the default group" : `the group ${name}`
    const used = name !== undefined ? ago(group.last_active_at * 1000) : topic.default_group_used ? "in use" : "never"
    return [name ?? h("em", {}, "default group"), count(group.lag_messages), count(group.leased_messages), used, [
      action("Partitions", `Show the partitions of ${whom}`, () => choose(name)),
      action("Move…", `Move ${whom}`, () => seek(topic, name)),
      name !== undefined && action("Delete", `Delete ${whom}`, () => remove(topic, name, "Its position and its leases are lost.")),
    ]]
  }))
}

async function children(name) {
  const found = await get(["v1", "topics", name, "children"])
  return table("Child topics", ["Name", "Delay", "Not copied yet"], found.children.map((child) =>
    [h("a", { href: link(child.name) }, child.name), child.delay_ms ? duration(child.delay_ms) : "none",
      (child.lag_complete ? "" : "at least ") + count(child.lag_messages)]))
}

function facts(topic) {
  const other = (name) => name.startsWith("*") ? "a topic that you have no grant for" : h("a", { href: link(name) }, name)
  return definitions([
    topic.compaction && ["Compacted", `policy ${topic.compaction.name ?? topic.compaction}; the lag also counts removed messages`],
    ["Keeps messages", topic.retention ? "as its policy says" : topic.retention_ms === 0 ? "for ever" : `for ${duration(topic.retention_ms)}`],
    ["Lease", duration(topic.visibility_timeout_ms)],
    ["Order of each key", topic.ordered ? "kept for consumers" : "not kept"],
    topic.dead_letter && ["Dead letters go to", other(topic.dead_letter)],
    topic.parent && ["Copies messages of", other(topic.parent)],
    topic.schema_version > 0 && ["Schema", `version ${topic.schema_version}`],
    topic.max_bytes && ["Stores at most", bytes(topic.max_bytes)],
    topic.owner && ["Owner", topic.owner],
  ])
}

export function topicPage(name) {
  const hour = charts((kind) => ({ now: topics.get(name)?.[kind], history: topics.get(name)?.history[kind] ?? [] }))
  const [trouble, about, who, parts] = [h("div"), h("div"), h("div"), h("div")]
  // The group of the partitions, once the user has chosen one.
  let chosen
  const choose = (group) => {
    chosen = { group }
    changed()
  }
  const update = async () => {
    const path = ["v1", "topics", name]
    const [topic, listed] = await Promise.all([get(path, { query: { count: true } }), may("consume", name) ? get([...path, "groups"]) : undefined, refresh()])
    const named = listed?.groups
    if (chosen?.group !== undefined && !named?.some((group) => group.name === chosen.group)) chosen = undefined
    const group = chosen ? chosen.group : slowest(topic, named ?? [])
    const ofGroup = group === undefined ? topic : await get(path, { query: { group, count: true } })
    hour.update()
    fill(trouble, reasons(topic))
    fill(about, facts(topic))
    fill(parts, partitions(ofGroup, group), topic.children && (await children(name)))
    // A button that gets the focus back from a dialog must not be replaced.
    if (document.querySelector("dialog[open]")) return
    const focused = who.querySelector(":focus")?.dataset.key
    fill(who, named
      ? [groups(topic, named, choose), ...offsetGroups(topic, listed.offset_groups)]
      : h("p", { class: "muted" }, "To see the consumer groups, you need a grant to consume."))
    ;[...who.querySelectorAll("button")].find((button) => button.dataset.key === focused)?.focus({ preventScroll: true })
  }
  return { title: name, view: h("div", {}, tabs(name, ""), trouble, hour.view, about, who, parts), update }
}
