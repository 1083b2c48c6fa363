// Reads the messages of a topic in the order of their times, without leasing them: consumers notice nothing.

import { fromBase64, get } from "./api.js"

const MOST = 1000

/** Reads one partition, from `first` up to `end`, or backwards from there. */
class Cursor {
  constructor(topic, { index, oldest_offset, high_watermark, consumer_offset }, isBackwards, first = oldest_offset) {
    Object.assign(this, { topic, partition: index, first, end: high_watermark, acked: consumer_offset, isBackwards })
    this.messages = []
    this.size = 50
  }

  /** Reads more messages, unless there are some or this is the end. */
  async fill(signal) {
    while (this.messages.length === 0 && this.first < this.end) {
      const [from, to] = this.isBackwards ? [Math.max(this.first, this.end - this.size), this.end] : [this.first, this.end]
      this.size = Math.min(MOST, this.size * 2)
      let next = from
      while (next < to) {
        const query = { partition: this.partition, offset: next, max: Math.min(MOST, to - next) }
        const run = await get(["v1", "topics", this.topic, "consume"], { query, signal, exact: true })
        this.messages.push(...run.messages.filter(({ offset }) => offset < to))
        next = Math.max(run.next_offset, next + 1)
        if (!this.isBackwards) break
      }
      if (this.isBackwards) this.end = from
      else this.first = next
    }
    return this.peek()
  }

  peek() {
    return this.messages.at(this.isBackwards ? -1 : 0)
  }

  take() {
    const message = this.isBackwards ? this.messages.pop() : this.messages.shift()
    return { ...message, acked: message.offset < this.acked }
  }
}

/** Yields the messages of a topic: the newest first, the oldest first, or from a time on. */
export async function* messages(topic, { partition, start, time, signal }) {
  const described = await get(["v1", "topics", topic], { query: { partition }, signal })
  const unavailable = described.partition_stats.find((one) => one.status === "unavailable")
  if (unavailable) throw new Error(`Partition ${unavailable.index} cannot be read: ${unavailable.reason ?? "it is unavailable"}`)
  const known = described.partition_stats.filter((one) => one.high_watermark > one.oldest_offset)
  const cursors = await Promise.all(known.map(async (one) => {
    if (start !== "time") return new Cursor(topic, one, start === "newest")
    const found = await get(["v1", "topics", topic, "offsets"], { query: { partition: one.index, time }, signal })
    return new Cursor(topic, one, false, found.offset)
  }))
  await Promise.all(cursors.map((cursor) => cursor.fill(signal)))
  for (;;) {
    const waiting = cursors.filter((cursor) => cursor.peek())
    if (waiting.length === 0) return
    const isBefore = (a, b) => (start === "newest" ? a.timestamp > b.timestamp : a.timestamp < b.timestamp)
    const next = waiting.reduce((best, cursor) => (isBefore(cursor.peek(), best.peek()) ? cursor : best))
    yield next.take()
    await next.fill(signal)
  }
}

/** Returns the payload as text, in one line unless `indent` is given. */
export function textOf({ payload, payload_type }, indent) {
  if (payload_type === "json") return JSON.stringify(payload, null, indent)
  if (payload_type === "binary") return hex(fromBase64(payload), indent ? 4096 : 64)
  return payload ?? ""
}

export const keyOf = ({ key = "", key_encoding }) => (key_encoding ? hex(fromBase64(key), 64) : key)

function hex(bytes, most) {
  const shown = Array.from(bytes.subarray(0, most), (byte) => byte.toString(16).padStart(2, "0")).join(" ")
  return bytes.length > most ? `${shown} …` : shown
}

/** Returns true if the key, the payload or a header has the text. Upper and lower case are the same. */
export function contains(message, wanted) {
  const payload = message.payload_type === "binary" ? atob(message.payload) : textOf(message)
  return [message.key, payload, JSON.stringify(message.headers)].some((text) => text?.toLowerCase().includes(wanted))
}
