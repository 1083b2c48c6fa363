// Moves a consumer group, and purges a topic. Each first asks the broker for a dry run, and then the user with its numbers.

import { get, post } from "./api.js"
import { ask, confirm, field, h, notify, select } from "./dom.js"
import { atMost, counted } from "./format.js"

const PLACES = [["earliest", "the start"], ["latest", "the end"], ["time", "a time"], ["offset", "an offset"]]

/** Returns the body of a seek for the values of the form. */
function requestOf(group, { place, time, offset, partition }) {
  const request = { group, partition: partition === "" ? undefined : Number(partition) }
  if (place === "time") {
    if (!time) throw new Error("Enter a time.")
    return { ...request, to: new Date(time).getTime() }
  }
  if (place !== "offset") return { ...request, to: place }
  if (request.partition === undefined) throw new Error("An offset belongs to one partition. Choose it.")
  if (!/^\d+$/.test(offset.trim()) || !Number.isSafeInteger(Number(offset))) throw new Error("Enter an offset, such as 0.")
  return { ...request, offset: Number(offset) }
}

/** A number of messages in the broker's answer. */
const messages = (answer, key) => atMost(counted(answer[key], "message"), answer.exact)

const effect = (sought) => `skips ${messages(sought, "skipped_messages")} and gets ${messages(sought, "repeated_messages")} again`

/** Asks where a group goes on. `group` is undefined for the default group. */
export function seek(topic, group) {
  const path = ["v1", "topics", topic.name, "seek"]
  const whom = group === undefined ? "the default group" : `the group ${group}`
  const time = field("Time", h("input", { name: "time", type: "datetime-local", step: 1 }), "In your time zone.")
  const offset = field("Offset", h("input", { name: "offset", inputmode: "numeric", autocomplete: "off" }), "The next message that it gets.")
  const showFields = () => {
    time.hidden = place.value !== "time"
    offset.hidden = place.value !== "offset"
  }
  const place = select({ name: "place", onchange: showFields }, PLACES)
  const partitions = [["", "all"], ...topic.partition_stats.map(({ index }) => [String(index), String(index)])]
  showFields()
  ask(`Move ${whom}`, "Count the messages", async (values) => {
    const request = requestOf(group, values)
    const counts = await post(path, { ...request, dry_run: true })
    const leases = counts.ended_leases > 0 ? ` This ends ${counted(counts.ended_leases, "lease")}.` : ""
    return () => confirm(`Move ${whom}?`, `It ${effect(counts)}.${leases}`, "Move", async () => {
      notify(`The group is moved. It ${effect(await post(path, request))}.`)
    })
  }, field("Move to", place), time, offset, field("Partition", select({ name: "partition" }, partitions)))
}

/** Counts the messages, and returns the step that asks. */
export async function purge(name) {
  const path = ["v1", "topics", name, "purge"]
  const deleted = async (request) => messages(await post(path, request), "deleted_messages")
  const [number, { partition_stats }] = await Promise.all([deleted({ dry_run: true }), get(["v1", "topics", name])])
  const open = partition_stats.filter((one) => one.open_transaction).map(({ index }) => index)
  const text = [
    `This deletes ${number}, and those that arrive until then. No group and no child topic gets them any more.`,
    open.length > 0 && ` A transaction is open in ${open.length === 1 ? "partition" : "the partitions"} ${open.join(", ")}. ` +
      "Its messages are not counted. They are deleted too, even if it commits later.",
  ]
  return () => confirm(`Purge ${name}?`, text, "Purge", async () => {
    notify(`Deleted ${await deleted({})}.`)
  }, name)
}
