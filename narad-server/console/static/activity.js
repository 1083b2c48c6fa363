// What the topics did in the last hour. One request brings it for all of them, and later ones only what is new.

import { get } from "./api.js"

const HOUR = 3600_000

/**
 * The topics by name. Each has `produced` and `consumed` (a second) and `lag`, and a `history` of each as `[time, value]` points. The
 * last point is that of now. `isBound.lag` is true if the lag is an upper bound.
 */
export const topics = new Map()
/** When the newest sample was taken, and when the broker last answered, both by its own clock. */
let [sampled, asked] = [0, 0]

export function forget() {
  topics.clear()
  ;[sampled, asked] = [0, 0]
}

/** Asks the broker. */
export async function refresh() {
  const answer = await get("v1/activity", { query: { since: sampled } })
  const names = new Set(answer.topics.map(({ name }) => name))
  for (const name of topics.keys()) if (!names.has(name)) topics.delete(name)
  for (const found of answer.topics) {
    const topic = topics.get(found.name) ?? { name: found.name, history: { produced: [], consumed: [], lag: [] } }
    for (const kind of ["produced", "consumed", "lag"]) {
      const samples = answer.times.map((time, index) => {
        const value = found[kind]?.[index] ?? 0
        return [time, kind === "lag" ? value : perSecond(value, time - (answer.times[index - 1] ?? (sampled || time - 30_000)))]
      }).filter(([time]) => kind !== "lag" || !found.lag_unknown_at?.includes(time))
      if (samples.length > 0) {
        // They replace the points since the last sample.
        const kept = topic.history[kind].filter(([time]) => time > answer.now - HOUR && time <= sampled)
        topic.history[kind] = [...kept, ...samples]
      }
      topic[kind] = kind === "lag" ? found.lag_messages : rateOf(topic, kind, found[`${kind}_total`], answer.now) ?? samples.at(-1)?.[1] ?? 0
      // An unknown lag gets no plot.
      if (topic[kind] === undefined) topic.history[kind] = []
      else topic.history[kind].push([answer.now, topic[kind]])
    }
    topic.isBound = { lag: found.lag_exact === false }
    topics.set(found.name, topic)
  }
  ;[sampled, asked] = [answer.times.at(-1) ?? sampled, answer.now]
}

/** Returns the rate since the last answer; `undefined` if there was none, or if the broker has restarted. */
function rateOf(topic, kind, total, now) {
  const before = topic[`${kind}Total`]
  topic[`${kind}Total`] = total
  return total >= before ? perSecond(total - before, now - asked) : undefined
}

const perSecond = (messages, ms) => (ms > 0 ? (messages * 1000) / ms : 0)

/** Adds up the history of all topics. `isPartial` is true if the value of a topic is unknown, and `isBound` if one is an upper bound. */
export function total(kind) {
  const sums = new Map()
  for (const topic of topics.values()) {
    for (const [time, value] of topic.history[kind]) sums.set(time, (sums.get(time) ?? 0) + value)
  }
  const history = [...sums].sort(([one], [other]) => one - other)
  const isPartial = [...topics.values()].some((topic) => topic[kind] === undefined)
  return { now: history.at(-1)?.[1] ?? 0, history, isPartial, isBound: [...topics.values()].some((topic) => topic.isBound[kind]) }
}
