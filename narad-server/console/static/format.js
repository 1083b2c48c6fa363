// Writes numbers, times and durations for people.

const number = new Intl.NumberFormat("en")
const short = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 })
// The Swedish format is that of ISO 8601: 2026-12-31 23:59:59.
const dateTime = new Intl.DateTimeFormat("sv-SE", { dateStyle: "short", timeStyle: "medium" })

export const count = (value) => (value === undefined ? "unknown" : number.format(value))
export const compact = (value) => (value === undefined ? "?" : short.format(value))
export const counted = (value, one, many = `${one}s`) => `${count(value)} ${value === 1 ? one : many}`
/** Marks a number that the broker gives as an upper bound. A missing flag means that it is exact. */
export const atMost = (text, isExact) => (isExact === false && !/^(0|unknown)/.test(text) ? `at most ${text}` : text)
export const time = (ms) => dateTime.format(ms)

/** A rate such as `1.2K/s`. */
export function rate(perSecond) {
  if (perSecond > 0 && perSecond < 0.05) return "<0.1/s"
  return `${perSecond < 10 ? Math.round(perSecond * 10) / 10 : short.format(perSecond)}/s`
}

export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"]
  const unit = Math.min(units.length - 1, value > 0 ? Math.floor(Math.log2(value) / 10) : 0)
  return `${number.format(Number((value / 1024 ** unit).toPrecision(3)))} ${units[unit]}`
}

export const UNITS = [["86400000", "days"], ["3600000", "hours"], ["60000", "minutes"], ["1000", "seconds"], ["1", "milliseconds"]]

/** Splits a duration into a whole number and the largest unit for it. */
export function split(ms) {
  const [unit] = UNITS.find(([unit]) => ms % unit === 0)
  return [ms / unit, unit]
}

export function duration(ms) {
  const [value, unit] = split(ms)
  const [, name] = UNITS.find(([other]) => other === unit)
  return `${count(value)} ${value === 1 ? name.slice(0, -1) : name}`
}

/** A duration in its largest unit, rounded down. */
export function age(ms) {
  const seconds = Math.floor(ms / 1000)
  if (seconds < 60) return `${seconds} s`
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`
  if (seconds < 86400) return `${Math.floor(seconds / 3600)} h`
  return `${Math.floor(seconds / 86400)} d`
}

export const ago = (ms) => (Date.now() - ms < 60_000 ? "just now" : `${age(Date.now() - ms)} ago`)
