// One topic: its last hour, its partitions, and who reads it.

import { refresh, topics } from "./activity.js"
import { problemList, transactions } from "./advice.js"
import { call, get } from "./api.js"
import { changed, confirm, fill, h, notify } from "./dom.js"
import { ago, atMost, bytes, count, duration } from "./format.js"
import { may } from "./me.js"
import { seek } from "./seek.js"
import { charts } from "./topics.js"

export const link = (name, page = "") => `#/topics/${encodeURIComponent(name)}${page && `/${page}`}`

/** Describes a topic, with only one of its partitions. As the `update` of a page, it notices that the topic is gone. */
export const briefly = (name) => get(["v1", "topics", name], { query: { partition: 0 } })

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
    h("thead", {}, h("tr", {}, heads.map((head) => h("th", { scope: "col" }, head && bounded(head))))),
    h("tbody", {}, rows.map(([first, ...rest]) =>
      h("tr", {}, h("th", { scope: "row" }, bounded(first)), rest.map((cell, index) => h("td", { "data-label": heads[index + 1] }, bounded(cell)))))))
}

const lagText = ({ lag_messages, lag_exact }) => atMost(count(lag_messages), lag_exact)

/** The partitions, with the lag and the leases of `group`. That is undefined for the default group. */
function partitions(topic, group) {
  const whose = group ?? "the default group"
  return table("Partitions", ["Name", "Messages", `Lag of ${whose}`, `Leased by ${whose}`, "Size", "State"], topic.partition_stats.map((partition) => {
    const state = partition.status === "ok" ? "ok" : h("strong", { class: "bad" }, partition.status)
    const name = `Partition ${partition.index}`
    if (partition.high_watermark === undefined) return [name, "–", "–", "–", "–", state]
    // A group that reads by offset has no leases, and need not have a position in each partition.
    const lag = partition.lag_messages === undefined ? "–" : lagText(partition)
    const leased = partition.leased_messages === undefined ? "–" : count(partition.leased_messages)
    return [name, atMost(count(partition.messages), partition.messages_exact), lag, leased, bytes(partition.size_bytes), state]
  }))
}

/** Adds up a number of these partitions. Returns `undefined` if one lacks it. */
function sum(partitions, key) {
  const all = partitions.reduce((all, partition) => all + partition[key], 0)
  return Number.isNaN(all) ? undefined : all
}

const lagIn = (partitions) => ({ lag_messages: sum(partitions, "lag_messages"), lag_exact: partitions.every((one) => one.lag_exact !== false) })

/** Returns the default group as the list has a named one, but without a name. */
const defaultGroup = ({ partition_stats }) => ({ ...lagIn(partition_stats), leased_messages: sum(partition_stats, "leased_messages") })

/** Returns the name of the group that is furthest behind. As in the plot, an unused default group counts only if it is alone. */
function slowest(topic, named) {
  const used = topic.default_group_used || named.length === 0 ? [defaultGroup(topic), ...named] : named
  return used.reduce((one, other) => (other.lag_messages > (one.lag_messages ?? -1) ? other : one)).name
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
function offsetGroups(topic, all, choose) {
  const rows = all.map(({ name, members, ...group }) =>
    [name, lagText(group), count(members.length), ago(group.last_active_at * 1000), [
      action("Partitions", `Show the partitions of the group ${name}`, () => choose(name)),
      members.length === 0 && [
        action("Move…", `Move the group ${name}`, () => seek(topic, name)),
        action("Delete", `Delete the group ${name}`, () => remove(topic, name, "Its positions in this topic are lost.")),
      ],
    ]])
  const members = all.flatMap((group) => group.members.map((member) => {
    const own = group.partitions.filter(({ partition }) => member.partitions.includes(partition))
    const lag = own.length === 0 ? "–" : lagText(lagIn(own))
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
    return [name ?? h("em", {}, "default group"), lagText(group), count(group.leased_messages), used, [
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
      child.lag_complete ? lagText(child) : `${child.lag_exact === false ? "about" : "at least"} ${count(child.lag_messages)}`]))
}

/** The broker masks the name of a topic that the user may not see. */
export const nameOf = (name) => (name.startsWith("*") ? "a topic that you have no grant for" : name)

const HASHES = { murmur2: "murmur2, as in Java", crc32: "crc32, as in librdkafka", fnv1a: "fnv1a, as in sarama", none: "none fits all keys" }

function facts(topic) {
  const other = (name) => (nameOf(name) === name ? h("a", { href: link(name) }, name) : nameOf(name))
  return definitions([
    topic.compaction && ["Compacted", `policy ${topic.compaction.name ?? topic.compaction}`],
    ["Keeps messages", topic.retention ? "as its policy says" : topic.retention_ms === 0 ? "for ever" : `for ${duration(topic.retention_ms)}`],
    ["Lease", duration(topic.visibility_timeout_ms)],
    ["Order of each key", topic.ordered ? "kept for consumers" : "not kept"],
    topic.key_hash && ["Key hash", HASHES[topic.key_hash] ?? topic.key_hash],
    topic.dead_letter && ["Dead letters go to", other(topic.dead_letter)],
    topic.dead_letters_from && ["Gets dead letters of", topic.dead_letters_from.map((name, index) => [index > 0 && ", ", other(name)])],
    topic.parent && ["Copies messages of", other(topic.parent)],
    topic.schema_version > 0 && ["Schema", `version ${topic.schema_version}`],
    topic.max_bytes && ["Stores at most", bytes(topic.max_bytes)],
    topic.owner && ["Owner", topic.owner],
  ])
}

export function topicPage(name) {
  const hour = charts((kind) => ({ now: topics.get(name)?.[kind], history: topics.get(name)?.history[kind] ?? [], isBound: topics.get(name)?.isBound[kind] }))
  const [trouble, about, who, parts] = [h("div"), h("div"), h("div"), h("div")]
  // The group of the partitions, once the user has chosen one.
  let chosen
  const choose = (group) => {
    chosen = { group }
    changed()
  }
  const update = async () => {
    const path = ["v1", "topics", name]
    const [topic, listed, open] = await Promise.all([
      get(path, { query: { count: true } }), may("consume", name) ? get([...path, "groups"]) : undefined, transactions(name), refresh()])
    const named = [...listed?.groups ?? [], ...listed?.offset_groups ?? []]
    if (chosen?.group !== undefined && !named.some((group) => group.name === chosen.group)) chosen = undefined
    const group = chosen ? chosen.group : slowest(topic, named)
    const ofGroup = group === undefined ? topic : await get(path, { query: { group, count: true } })
    hour.update()
    fill(trouble, reasons(topic), problemList(open))
    fill(about, facts(topic))
    fill(parts, partitions(ofGroup, group), topic.children && (await children(name)))
    // A button that gets the focus back from a dialog must not be replaced.
    if (document.querySelector("dialog[open]")) return
    const focused = who.querySelector(":focus")?.dataset.key
    fill(who, listed
      ? [groups(topic, listed.groups, choose), ...offsetGroups(topic, listed.offset_groups ?? [], choose)]
      : h("p", { class: "muted" }, "To see the consumer groups, you need a grant to consume."))
    ;[...who.querySelectorAll("button")].find((button) => button.dataset.key === focused)?.focus({ preventScroll: true })
  }
  return { title: name, view: h("div", {}, tabs(name, ""), trouble, hour.view, about, who, parts), update }
}
