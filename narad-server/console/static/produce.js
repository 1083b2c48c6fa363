// Produces a message by hand.

import { FOREIGN, Failure, post, toBase64 } from "./api.js"
import { field, form, h, notify } from "./dom.js"
import { may, need } from "./me.js"
import { briefly, link, tabs } from "./topic.js"

/** Reads lines like `name: value`. */
function headersOf(text) {
  const headers = Object.create(null)
  for (const line of text.split("\n").filter((line) => line.trim() !== "")) {
    const colon = line.indexOf(":")
    if (colon < 1) throw new Error(`Headers: "${line}" is not like name: value.`)
    const [name, value] = [line.slice(0, colon).trim(), line.slice(colon + 1).trim()]
    headers[name] = name in headers ? [headers[name], value].flat() : value
  }
  return headers
}

export async function producePage(name) {
  need("produce", name)
  const path = ["v1", "topics", name]
  const { compaction } = await briefly(name)
  const send = async ({ payload, key, partition, headers, tombstone }) => {
    const message = {
      ...(tombstone ? { tombstone: true, payload: null } : { payload: toBase64(new TextEncoder().encode(payload)), payload_encoding: "base64" }),
      key: key || undefined,
      partition: partition === "" ? undefined : Number(partition),
      headers: headersOf(headers),
    }
    const answer = await post([...path, "produce", "batch"], { messages: [message] })
    if (answer?.accepted !== 1) throw new Failure(0, FOREIGN)
    // The form needs a new message, so that a second Enter sends nothing.
    text.value = ""
    text.disabled = deletes.checked = false
    notify(`The ${tombstone ? "tombstone" : "message"} is on disk.`)
  }
  const text = h("textarea", { name: "payload", rows: 8, required: true, spellcheck: "false" })
  const deletes = h("input", { name: "tombstone", type: "checkbox", onchange: () => (text.disabled = deletes.checked) })
  const view = form({ class: "sheet" }, send, "Produce",
    field("Message", text),
    field("Key", h("input", { name: "key", autocomplete: "off" }), "Messages with the same key go to the same partition."),
    compaction && field("Delete the key", deletes, "Sends a tombstone instead of a message. Compaction then removes the key's earlier messages."),
    h("details", {}, h("summary", {}, "More"),
      field("Partition", h("input", { name: "partition", type: "number", min: 0 }), "Instead of the one that the key chooses."),
      field("Headers", h("textarea", { name: "headers", rows: 3, spellcheck: "false" }), "One on each line, such as language: en")))
  const seen = may("consume", name) && h("p", {}, h("a", { href: link(name, "messages") }, "See the messages"))
  return { title: name, view: h("div", {}, tabs(name, "produce"), view, seen), update: () => briefly(name) }
}
