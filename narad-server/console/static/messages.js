// Browses and searches the messages of a topic, and moves dead letters back.

import { get, post } from "./api.js"
import { field, fill, form, h, notify, select } from "./dom.js"
import { count, counted, time } from "./format.js"
import { contains, keyOf, messages, textOf } from "./reader.js"
import { tabs } from "./topic.js"

/** How many messages are shown at a time. */
const PAGE = 50

function item(message) {
  const headers = Object.entries(message.headers ?? {})
  const text = textOf(message)
  const details = h("details", { class: "message" }, h("summary", {},
    h("time", {}, time(message.timestamp * 1000)),
    h("span", { class: "place" }, `partition ${message.partition}, offset ${message.offset}`),
    h("span", { class: "key" }, keyOf(message)),
    h("span", { class: "preview" }, message.payload_type === "null" ? "no payload" : text.slice(0, 300))))
  // Most messages are never opened, so the rest is built when this one is.
  details.addEventListener("toggle", () => details.append(
    h("dl", { class: "facts" }, [["Type", message.payload_type], ["Default group", message.acked ? "acked" : "not acked"], ...headers].map(([name, value]) =>
      h("div", {}, h("dt", {}, name), h("dd", {}, typeof value === "string" ? value : JSON.stringify(value))))),
    h("pre", { tabindex: "0", "aria-label": "Payload" }, textOf(message, 2))), { once: true })
  return h("li", {}, details)
}

export function messagesPage(name) {
  const [list, status, letters] = [h("ol", { class: "messages" }), h("p", { class: "muted", role: "status" }), h("div")]
  const more = h("button", { hidden: true, onclick: () => next() }, "Show more")
  const stop = h("button", { hidden: true, onclick: () => reading.abort() }, "Stop")
  const partition = select({ name: "partition" }, [["", "All"]])
  const when = field("Time", h("input", { name: "time", type: "datetime-local", step: 1 }))
  const start = select({ name: "start", onchange: () => (when.hidden = start.value !== "time") },
    [["newest", "the newest"], ["oldest", "the oldest"], ["time", "a time"]])
  when.hidden = true
  let [reading, source, wanted, looked] = [new AbortController(), null, "", 0]

  const begin = async (values) => {
    reading.abort()
    reading = new AbortController()
    if (values.start === "time" && !values.time) throw new Error("Choose a time.")
    source = messages(name, { ...values, time: new Date(values.time).getTime(), signal: reading.signal })
    ;[wanted, looked] = [values.text.toLowerCase(), 0]
    fill(list)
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
        if (wanted === "" || contains(value, wanted)) list.append(item(value))
        if (value.headers?.["narad-dead-topic"] !== undefined && letters.children.length === 0) fill(letters, redrive(name))
        if (wanted !== "" && looked % 500 === 0) status.textContent = `Looked at ${counted(looked, "message")}…`
      }
    } catch (error) {
      // Another search has begun, or the user has left.
      if (signal !== reading.signal) return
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
    const topic = await get(["v1", "topics", name], { query: { partition: 0 } })
    fill(partition, h("option", { value: "" }, "All"), Array.from({ length: topic.partitions }, (_, index) => h("option", {}, index)))
    search.requestSubmit()
  }
  prepare().catch((error) => (status.textContent = error.message))
  const view = h("div", {}, tabs(name, "messages"), letters, search, status, list, h("div", { class: "actions" }, more, stop))
  return { title: name, view, leave: () => reading.abort() }
}

/** A form that moves dead letters back. */
function redrive(name) {
  const send = async ({ to }) => {
    const path = ["v1", "topics", name]
    const { partition_stats } = await get(path)
    const waiting = partition_stats.reduce((sum, { lag_messages }) => sum + (lag_messages ?? 0), 0)
    // A letter that fails again comes back here, so this ends with those that are waiting now.
    const before = partition_stats.map(({ high_watermark }) => high_watermark ?? Number.MAX_SAFE_INTEGER)
    let total = 0
    while (total < waiting) {
      const { moved } = await post([...path, "redrive"], to ? { to, before } : { before })
      if (moved === 0) break
      total += moved
    }
    notify(total === 0 ? "No dead letter could be moved. Consumers may have leased them." : `${counted(total, "dead letter")} moved.`)
  }
  return form({ class: "callout" }, send, "Redrive",
    h("h2", {}, "This topic has dead letters"),
    h("p", {}, "When the cause is repaired, move them back. Each goes to the topic that it comes from, and to the group that failed to process it."),
    h("details", {}, h("summary", {}, "Another topic"), field("Topic", h("input", { name: "to", autocomplete: "off" }), "All of them go there.")))
}
