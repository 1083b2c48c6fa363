// Reads the messages of a topic in the order of their times, without leasing them: consumers notice nothing.

import { get } from "./api.js"

const MOST = 1000

/** Reads a list in the form of docs/reference/api/binary.md. It has the bytes as they are stored, which JSON.parse would not keep. */
function readList(buffer) {
  const view = new DataView(buffer)
  let end = 0
  const skip = (length) => (end += length) - length
  const u8 = () => view.getUint8(skip(1))
  const u32 = () => view.getUint32(skip(4))
  const i64 = () => Number(view.getBigInt64(skip(8)))
  // A copy lets the rest of the list be freed.
  const bytes = (length = u32()) => (length === 0xffffffff ? null : new Uint8Array(buffer, skip(length), length).slice())
  const list = (length, read) => Array.from({ length }, () => read())
  const message = () => {
    const place = { partition: u32(), offset: i64(), time: i64(), deliveries: u32(), handle: bytes() }
    const flags = u8()
    return { ...place, key: bytes(flags & 1 ? u32() : 0), headers: list(flags & 2 ? u32() : 0, () => [utf8(bytes()), bytes()]), payload: bytes() }
  }
  if (utf8(bytes(4)) !== "NRM1") throw new Error("This is no list of messages.")
  const head = { count: u32(), next_offset: i64(), compacted: u8() }
  return { ...head, messages: list(head.count, message) }
}

/** Reads up to `max` messages of a partition from `offset` on. */
export const readRun = (topic, query, signal) =>
  get(["v1", "topics", topic, "consume"], { query, signal, accept: "application/vnd.narad.batch", read: readList })

/** Reads one partition, from `first` up to its end or its open transaction, or backwards from there. */
class Cursor {
  constructor(topic, { index, oldest_offset, high_watermark, open_transaction }, isBackwards, first = oldest_offset) {
    Object.assign(this, { topic, partition: index, first, end: open_transaction?.stable_offset ?? high_watermark, isBackwards })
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
        const run = await readRun(this.topic, { partition: this.partition, offset: next, max: Math.min(MOST, to - next) }, signal)
        this.messages.push(...run.messages.filter(({ offset }) => offset < to))
        // A read that does not advance is at the end of what readers get.
        next = run.next_offset > next ? run.next_offset : to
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
    return this.isBackwards ? this.messages.pop() : this.messages.shift()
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
    const isBefore = (a, b) => (start === "newest" ? a.time > b.time : a.time < b.time)
    const next = waiting.reduce((best, cursor) => (isBefore(cursor.peek(), best.peek()) ? cursor : best))
    yield next.take()
    await next.fill(signal)
  }
}

const decoder = new TextDecoder("utf-8", { ignoreBOM: true })
const utf8 = (bytes) => (bytes ? decoder.decode(bytes) : "")

function isUtf8(bytes) {
  try {
    new TextDecoder("utf-8", { fatal: true }).decode(bytes ?? undefined)
    return true
  } catch {
    return false
  }
}

function hex(bytes, most) {
  const shown = Array.from(bytes.subarray(0, most), (byte) => byte.toString(16).padStart(2, "0")).join("")
  return `0x${shown}${bytes.length > most ? "…" : ""}`
}

/** Returns a payload or a header's value as it is stored. If it is no text, returns its first 4 KiB in hex. */
export function textOf(bytes) {
  const text = utf8(bytes)
  return isUtf8(bytes) && !/[\0-\x08\x0e-\x1a]/.test(text) ? text : hex(bytes, 4096)
}

/** A joiner where it belongs to the spelling, as in Persian, Hindi or an emoji. After a Latin, Greek or Cyrillic letter it is invisible. */
const JOINER = /(?<=[^\0-\u052f\p{C}\p{Z}])[\u200c\u200d](?=\S)/gu

/** Returns a key as text, or in hex if another key could look the same: with invisible characters, for example. */
export function keyOf({ key }) {
  const text = utf8(key)
  return /[\p{C}\ufffd]|[^\S ]|^ | $|  /u.test(text.replace(JOINER, "")) ? hex(key, Infinity) : text
}

/** Returns true if the key, the payload or a header has the text, or the key's hex. Upper and lower case are the same. */
export function contains(message, wanted) {
  const headers = message.headers.map(([name, value]) => `${name}: ${utf8(value)}`)
  return [utf8(message.key), keyOf(message), utf8(message.payload), ...headers].some((text) => text.toLowerCase().includes(wanted))
}
