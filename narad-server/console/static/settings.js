// Creates topics, and changes and deletes them.

import { topics } from "./activity.js"
import { call, get, parseExactly, post, readExactly } from "./api.js"
import { confirm, field, fill, form, h, notify, select } from "./dom.js"
import { UNITS, split } from "./format.js"
import { need, owns } from "./me.js"
import { purge } from "./seek.js"
import { briefly, link, nameOf, tabs } from "./topic.js"

const json = (text) => {
  try {
    return parseExactly(text)
  } catch (error) {
    throw new Error(`This is not JSON: ${error.message}`)
  }
}

const policyText = (policy = "") => (typeof policy === "string" ? policy : JSON.stringify(policy))
const policy = (text) => (text.startsWith("{") ? json(text) : text || "none")

/** How each field of the form becomes a field of the request. */
const READ = {
  name: String, partitions: Number, ordered: Boolean, dead_letter: String, max_deliveries: Number, parent: String, schema: (text) => (text.trim() === "" ? null : json(text)),
  max_in_flight_per_partition: Number, max_acked_ahead_per_partition: Number, codec: json, compaction: policy,
  max_bytes_per_second: Number, max_messages_per_second: Number, max_bytes: Number,
}

/** Returns the request: what the user has changed. */
function requestOf(values, before) {
  const changed = (name) => (values[name] ?? "") !== (before[name] ?? "")
  const request = {}
  for (const [name, read] of Object.entries(READ)) if (changed(name)) request[name] = read(values[name])
  for (const name of ["retention_ms", "visibility_timeout_ms", "fanout_delay_ms"]) {
    if ((changed(name) || changed(`${name}.unit`)) && values[name] !== "") request[name] = Number(values[name]) * Number(values[`${name}.unit`])
  }
  return request
}

function durationField(label, name, ms, unit, hint) {
  const [value, chosen] = ms === undefined ? ["", unit] : ms === 0 ? [0, unit] : split(ms)
  const built = field(label, h("input", { name, type: "number", min: 0, value, placeholder: "default" }), hint)
  built.querySelector("input").after(select({ name: `${name}.unit`, "aria-label": `Unit of ${label}` }, UNITS, chosen))
  built.classList.add("duration")
  return built
}

/** The fields for a new topic, or for `topic`. What is fixed once a topic exists is only there for a new one. */
function fields(topic = {}) {
  const isNew = topic.name === undefined
  const number = (name, attributes) => h("input", { name, type: "number", value: topic[name] ?? "", ...attributes })
  const area = (name, value) => h("textarea", { name, rows: 4, spellcheck: "false", value: value === undefined ? "" : JSON.stringify(value, null, 2) })
  const others = h("datalist", { id: "topic-names" }, [...topics.keys()].map((name) => h("option", { value: name })))
  const other = (name) => h("input", { name, list: others.id, autocomplete: "off", value: topic[name] ?? "" })
  return [
    others,
    isNew && field("Name", h("input", { name: "name", required: true, autocomplete: "off", maxlength: 200 }), "Letters, digits, dots, underscores and hyphens."),
    field("Partitions", number("partitions", { min: topic.partitions ?? 1, placeholder: "default" }),
      isNew ? "Consumers share them. The number can grow later." : "The number can only grow. New keys may then go to other partitions."),
    durationField("Keep messages for", "retention_ms", topic.retention ? undefined : topic.retention_ms, "86400000", "At least an hour. 0 keeps them for ever."),
    isNew && durationField("Lease", "visibility_timeout_ms", undefined, "1000", "How long a consumer has to ack a message until others get it."),
    isNew && field("Keep the order of each key", h("input", { name: "ordered", type: "checkbox" }), "Consumers get one message of a key at a time. The number of partitions is then fixed."),
    field("Compaction", h("input", { name: "compaction", autocomplete: "off", placeholder: "none", value: policyText(topic.compaction) }),
      "latest keeps the last message of each key, for ever unless you have set a retention. tombstones keeps all until a tombstone deletes their key."),
    field("Dead-letter topic", other("dead_letter"), "It gets the messages that consumers reject or never ack. Create it first."),
    field("Deliveries until then", number("max_deliveries", { min: 0, placeholder: "0" }), "0 moves only messages that consumers reject."),
    h("details", {}, h("summary", {}, "More settings"),
      isNew && field("Copies the messages of", other("parent"), "The new topic gets each message of this one."),
      isNew && durationField("Copy after", "fanout_delay_ms", undefined, "60000"),
      field("JSON Schema", area("schema", topic.schema), "Each new message is checked against it. Empty the field to remove it."),
      field("Codec", area("codec", topic.codec), 'How new messages are stored, such as {"name": "zstd"}'),
      field("Bytes a second", number("max_bytes_per_second", { min: 0, placeholder: "no limit" }), "The most that producers can send."),
      field("Messages a second", number("max_messages_per_second", { min: 0, placeholder: "no limit" }), "The most that producers can send."),
      field("Bytes on disk", number("max_bytes", { min: 0, placeholder: "no limit" }), "Above that, the topic accepts nothing until retention has deleted messages."),
      field("Leases of a partition", number("max_in_flight_per_partition", { min: 0, placeholder: "default" }), "The most at one time."),
      field("Messages acked out of order", number("max_acked_ahead_per_partition", { min: 0, placeholder: "default" }), "After so many, the broker reports a message that keeps failing.")),
  ]
}

const valuesOf = (form) => Object.fromEntries(new FormData(form))

export function newTopicPage() {
  need("create")
  const create = async (values) => {
    const topic = await post("v1/topics", requestOf(values, before))
    notify(`The topic ${topic.name} is created.`)
    return () => (location.hash = link(topic.name))
  }
  const view = form({ class: "sheet" }, create, "Create", fields())
  const before = valuesOf(view)
  return { title: "New topic", view }
}

/** The forms for the settings of `topic`. `reload` builds them again. */
function settings(topic, reload) {
  if (!owns(topic)) {
    const shown = h("div", { class: "sheet" }, h("p", { class: "muted" }, "Only the owner and admins can change this topic."), fields(topic))
    for (const control of shown.querySelectorAll("input, select, textarea")) control.disabled = true
    return shown
  }
  const { name } = topic
  const path = ["v1", "topics", name]
  const save = async ({ schema, ...request }) => {
    if (schema !== undefined && schema !== null) Object.assign(request, { schema, schema_base_version: topic.schema_version })
    const answer = Object.keys(request).length > 0 ? await call("PATCH", path, { body: request }) : {}
    if (schema === null) await call("DELETE", [...path, "schema"])
    await reload()
    notify(answer.unserved ?? "The settings are changed.")
  }
  const change = async (values) => {
    const request = requestOf(values, before)
    if (Object.keys(request).length === 0) throw new Error("Nothing is changed.")
    if (request.schema !== null) return save(request)
    const text = "All its versions go, and the topic accepts any message. Child topics with the same schema lose it too."
    return () => confirm(`Remove the schema of ${name}?`, text, "Remove", () => save(request))
  }
  const view = form({ class: "sheet" }, change, "Save", fields(topic))
  const before = valuesOf(view)
  return [view, h("div", { class: "actions dangers" },
    form({}, () => purge(name), "Purge the messages…"),
    form({}, () => remove(name), "Delete the topic…"))]
}

/** Looks up which topics depend on this one now, and returns the step that asks. */
async function remove(name) {
  const senders = (await briefly(name)).dead_letters_from?.map(nameOf)
  const text = [
    "All its messages are deleted too.",
    senders && ` It gets the dead letters of ${senders.join(", ")}. Without it, they wait where they are, and consumers cannot reject messages there.`,
  ]
  return () => confirm(`Delete ${name}?`, text, "Delete", async () => {
    await call("DELETE", ["v1", "topics", name])
    notify(`The topic ${name} is deleted.`)
    return () => (location.hash = "#/")
  }, name)
}

export async function settingsPage(name) {
  const view = h("div")
  const reload = async () => {
    const topic = await get(["v1", "topics", name], { read: readExactly })
    const isOpen = view.querySelector("details")?.open
    fill(view, tabs(name, "settings"), settings(topic, reload))
    view.querySelector("details").open = isOpen
    // The button that had the focus is gone.
    if (view.isConnected) view.querySelector(".primary")?.focus()
  }
  await reload()
  return { title: name, view, update: () => briefly(name) }
}
