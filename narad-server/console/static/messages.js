// Browses and searches the messages of a topic, and moves dead letters back.

import { problemList, transactions } from "./advice.js"
import { get, post } from "./api.js"
import { confirm, field, fill, form, h, notify, select } from "./dom.js"
import { bytes, count, counted, time } from "./format.js"
import { may, need } from "./me.js"
import { contains, keyOf, messages, readRun, textOf } from "./reader.js"
import { briefly, definitions, tabs } from "./topic.js"

/** How many messages are shown at a time. */
const PAGE = 50

/** For how many groups a message shows its state. Each costs a request. */
const GROUPS = 20

/** Says what each group has done with a message. */
async function states(name, { partition, offset }) {
  const path = ["v1", "topics", name]
  const describe = (group) => get(path, { query: { partition, offset, group } })
  const [topic, { groups, offset_groups = [] }] = await Promise.all([describe(), get([...path, "groups"])])
  const state = ({ partition_stats: [{ acked }] }) => (acked ? "acked or skipped" : "not acked")
  const named = groups.slice(0, GROUPS).map(async ({ name: group }) => [`Group ${group}`, state(await describe(group))])
  const committed = offset_groups.map((group) =>
    [`Group ${group.name}`, offset < group.partitions.find((one) => one.partition === partition)?.offset ? "committed" : "not committed"])
  return definitions([
    ["Default group", topic.default_group_used ? state(topic) : "not in use"], ...(await Promise.all(named)), ...committed,
    groups.length > GROUPS && [counted(groups.length - GROUPS, "other group"), "not shown"],
  ])
}

const isLetter = ({ headers }) => headers.some(([header]) => header === "narad-dead-topic")

/**
 * Returns true if a dead letter waits for a redrive: one of the set `shown`, or the oldest message that waits in a partition. A letter
 * that has moved stays in the topic, and is acked. It leaves the set, so that it is asked about once.
 */
async function hasWaitingLetter(name, shown) {
  const path = ["v1", "topics", name]
  const waiting = (await get(path)).partition_stats.filter((one) => one.lag_messages > 0)
  for (const letter of shown) {
    const { partition, offset } = letter
    const mayWait = waiting.some((one) => one.index === partition && one.consumer_offset <= offset)
    if (mayWait && !(await get(path, { query: { partition, offset } })).partition_stats[0].acked) return true
    shown.delete(letter)
  }
  for (const { index, consumer_offset } of waiting) {
    if ((await readRun(name, { partition: index, offset: consumer_offset, max: 1 })).messages.some(isLetter)) return true
  }
  return false
}

/** Keeps both ends of a long key, because keys often begin alike. */
const shorten = (key) => (key.length > 100 ? `${key.slice(0, 50)}…${key.slice(-50)}` : key)

function item(name, message) {
  const { headers, payload } = message
  const [key, text] = [keyOf(message), payload ? textOf(payload) : "tombstone"]
  const [stored, groups] = [h("div"), h("div")]
  // Most messages are never opened, so the rest is built when this one is.
  const update = async () => {
    if (!details.open) return
    if (stored.children.length === 0) {
      fill(stored,
        definitions([key !== "" && ["Key", key], payload && ["Size", bytes(payload.length)], ...headers.map(([header, value]) => [header, value ? textOf(value) : "null"])]),
        payload && h("pre", { tabindex: "0", "aria-label": "Payload" }, text))
    }
    fill(groups, await states(name, message).catch((failure) => h("p", { class: "error" }, failure.message)))
  }
  const details = h("details", { class: "message", ontoggle: update }, h("summary", {},
    h("time", {}, time(message.time)),
    h("span", { class: "place" }, `partition ${message.partition}, offset ${message.offset}`),
    h("span", { class: "key" }, shorten(key)),
    h(payload ? "span" : "em", { class: "preview" }, text.slice(0, 300))), stored, groups)
  return Object.assign(h("li", {}, details), { update })
}

export function messagesPage(name) {
  need("consume", name)
  const [list, status, open, stayed] = [h("ol", { class: "messages" }), h("p", { class: "muted", role: "status" }), h("div"), h("div", { role: "status" })]
  const letters = redrive(name, stayed)
  const shownLetters = new Set()
  const more = h("button", { hidden: true, onclick: () => next() }, "Show more")
  const stop = h("button", { hidden: true, onclick: () => reading.abort() }, "Stop")
  const partition = select({ name: "partition" }, [["", "All"]])
  const when = field("Time", h("input", { name: "time", type: "datetime-local", step: 1 }))
  const start = select({ name: "start", onchange: () => (when.hidden = start.value !== "time") },
    [["newest", "the newest"], ["oldest", "the oldest"], ["time", "a time"]])
  when.hidden = true
  letters.hidden = true
  let hasLetters = false
  let [reading, source, wanted, looked] = [new AbortController(), null, "", 0]

  const begin = async (values) => {
    reading.abort()
    reading = new AbortController()
    if (values.start === "time" && !values.time) throw new Error("Choose a time.")
    source = messages(name, { ...values, time: new Date(values.time).getTime(), signal: reading.signal })
    ;[wanted, looked] = [values.text.toLowerCase(), 0]
    fill(list)
    shownLetters.clear()
    await next()
  }
  // Adds a page. Goes on from where the last one ended.
  const next = async () => {
    const { signal } = reading
    const until = list.children.length + PAGE
    more.hidden = true
    stop.hidden = wanted === ""
    let isEnd = false
    try {
      while (list.children.length < until && !isEnd) {
        const { value, done } = await source.next()
        isEnd = done
        if (done) break
        looked += 1
        if (wanted === "" || contains(value, wanted)) {
          list.append(item(name, value))
          if (isLetter(value)) shownLetters.add(value)
        }
        hasLetters ||= isLetter(value)
        if (wanted !== "" && looked % 500 === 0) status.textContent = `Looked at ${counted(looked, "message")}…`
      }
    } catch (error) {
      // Another search has begun, or the user has left.
      if (signal !== reading.signal) return
      stop.hidden = true
      if (error.name !== "AbortError") return (status.textContent = error.message)
    }
    const found = counted(list.children.length, "message")
    status.textContent = looked === 0 ? "There are no messages." : wanted ? `${found} of the ${count(looked)} looked at` : `${found} shown`
    stop.hidden = true
    more.hidden = isEnd || signal.aborted
  }
  const search = form({ class: "tools", role: "search" }, begin, "Show",
    field("Containing", h("input", { name: "text", type: "search", placeholder: "text in key, payload or headers" })),
    field("Partition", partition), field("Begin with", start), when)
  const prepare = async () => {
    const topic = await briefly(name)
    fill(partition, h("option", { value: "" }, "All"), Array.from({ length: topic.partitions }, (_, index) => h("option", {}, index)))
    search.requestSubmit()
  }
  prepare().catch((error) => (status.textContent = error.message))
  const update = async () => {
    const [waits] = await Promise.all([transactions(name), briefly(name), ...[...list.children].map((shown) => shown.update())])
    fill(open, problemList(waits))
    letters.hidden = !(hasLetters && may("produce") && (await hasWaitingLetter(name, shownLetters)))
  }
  const view = h("div", {}, tabs(name, "messages"), open, letters, stayed, search, status, list, h("div", { class: "actions" }, more, stop))
  return { title: name, view, update, leave: () => reading.abort() }
}

/** A form that moves dead letters back. The element `report` gets the causes for which messages stay. */
function redrive(name, report) {
  const path = ["v1", "topics", name]
  const move = async (request) => {
    let total = 0
    const causes = new Set()
    fill(report)
    for (;;) {
      const { moved, next, stayed = [] } = await post([...path, "redrive"], request)
      for (const cause of stayed) causes.add(cause)
      if (!moved) break
      request = { ...request, from: next }
      total += moved
    }
    fill(report, causes.size > 0 && h("div", { class: "callout" }, h("h2", {}, "Some messages stay"), [...causes].map((cause) => h("p", {}, cause))))
    const guess = causes.size === 0 ? " None matches, or consumers have leased them." : ""
    notify(total === 0 ? `No dead letter could be moved.${guess}` : `${counted(total, "dead letter")} moved.`)
  }
  const send = async ({ to, group, isDefault, reason }) => {
    const topic = await get(path)
    const waiting = topic.partition_stats.reduce((all, { lag_messages }) => all + (lag_messages ?? 0), 0)
    // A letter that fails again comes back here, so the redrive ends with those that are counted now.
    const before = topic.partition_stats.map(({ high_watermark }) => high_watermark ?? 0)
    const request = { to: to || undefined, group: isDefault ? "" : group || undefined, reason: reason || undefined, before }
    const only = [isDefault ? "of the default group" : group && `of the group ${group}`, reason && `whose reason contains "${reason}"`].filter(Boolean)
    const text = `This moves up to ${counted(waiting, "dead letter")} ${to ? `to ${to}` : "back"}${only.length > 0 ? `: only those ${only.join(" ")}` : ""}.`
    return () => confirm(`Redrive ${name}?`, text, "Redrive", () => move(request))
  }
  const group = h("input", { name: "group", autocomplete: "off", placeholder: "any" })
  const isDefault = h("input", { name: "isDefault", type: "checkbox", onchange: () => (group.disabled = isDefault.checked) })
  return form({ class: "callout" }, send, "Redrive…",
    h("h2", {}, "This topic has dead letters"),
    h("p", {}, "When the cause is repaired, move them back. Each goes to the topic that it comes from, and to the group that failed to process it."),
    h("details", {}, h("summary", {}, "Only some of them"),
      field("Reason contains", h("input", { name: "reason", autocomplete: "off" })), field("Group", group), field("The default group", isDefault)),
    h("details", {}, h("summary", {}, "Another topic"), field("Topic", h("input", { name: "to", autocomplete: "off" }), "All of them go there.")))
}
