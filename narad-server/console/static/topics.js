// The list of topics, with what happened in the last hour.

import { refresh, topics, total } from "./activity.js"
import { h, fill, select, setText } from "./dom.js"
import { compact, counted, rate } from "./format.js"
import { may } from "./me.js"
import { highest, plot, span } from "./plot.js"

const KINDS = [["produced", "Produced", rate], ["consumed", "Consumed", rate], ["lag", "Lag of the slowest group", compact]]
const ORDERS = [["name", "name"], ["lag", "lag"], ["produced", "produced"], ["consumed", "consumed"]]

/** The sign before a number that can be too high, too low, or either. */
const sign = (isBound, isPartial) => (isBound && isPartial ? "≈ " : isBound ? "≤ " : isPartial ? "≥ " : "")

/** Large plots of the last hour. `of` returns `{ now, history, isBound, isPartial }` for a kind. */
export function charts(of) {
  const tiles = KINDS.map(([kind, name, format]) => {
    const [now, most, { picture, draw }] = [h("strong"), h("small"), plot(kind)]
    const update = () => {
      const { now: value, history, isBound, isPartial } = of(kind)
      setText(now, value === undefined ? "?" : sign(isBound, isPartial) + format(value))
      const seconds = Math.round(span(history) / 1000)
      const last = seconds < 120 ? `${seconds} s` : `${Math.round(seconds / 60)} min`
      setText(most, seconds > 0 ? `peak ${format(highest(history))} in the last ${last}` : "no history yet")
      draw(history)
    }
    return { tile: h("figure", {}, h("figcaption", {}, h("span", {}, name), now, most), picture), update }
  })
  return { view: h("div", { class: "charts" }, tiles.map(({ tile }) => tile)), update: () => tiles.forEach((tile) => tile.update()) }
}

function row(name) {
  const cells = KINDS.map(([kind, label, format]) => {
    const text = h("span")
    return { kind, format, text, cell: h("td", { "data-label": label }, text) }
  })
  const element = h("tr", {},
    h("th", { scope: "row" }, h("a", { href: `#/topics/${encodeURIComponent(name)}` }, name)), cells.map(({ cell }) => cell))
  const draw = () => {
    const topic = topics.get(name)
    if (!topic) return
    for (const cell of cells) {
      if (!cell.plot) cell.cell.append((cell.plot = plot(cell.kind)).picture)
      cell.plot.draw(topic.history[cell.kind])
    }
  }
  const update = () => {
    const topic = topics.get(name)
    cells.forEach(({ kind, format, text }) => setText(text, sign(topic.isBound[kind]) + format(topic[kind])))
    if (element.isVisible) draw()
  }
  return Object.assign(element, { draw, update })
}

export function topicsPage() {
  const rows = new Map()
  // Only the plots on the screen are drawn.
  const seen = new IntersectionObserver((entries) => entries.forEach(({ target, isIntersecting }) => {
    target.isVisible = isIntersecting
    if (isIntersecting) target.draw()
  }), { rootMargin: "200px" })
  const all = charts(total)
  const list = h("tbody")
  const found = h("p", { class: "muted", role: "status" })
  const filter = h("input", { type: "search", placeholder: "Find a topic", "aria-label": "Find a topic", oninput: () => show() })
  const order = select({ "aria-label": "Sort by", onchange: () => show(true) }, ORDERS.map(([by, name]) => [by, `Sort by ${name}`]))
  const table = h("table", { class: "topics" },
    h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Topic"), KINDS.map(([, name]) => h("th", { scope: "col" }, name)))), list)
  const none = may("create") ? "There are no topics yet. Create the first one with New topic." : "There are no topics that you have a grant for."

  const show = (sorts) => {
    const wanted = filter.value.toLowerCase()
    const by = order.value
    const names = [...topics.keys()].filter((name) => name.toLowerCase().includes(wanted))
    names.sort((a, b) => (by === "name" ? 0 : (topics.get(b)[by] ?? -1) - (topics.get(a)[by] ?? -1)) || (a < b ? -1 : 1))
    const shown = names.map((name) => rows.get(name))
    const isSame = shown.length === list.children.length && shown.every((row, index) => row === list.children[index])
    // A row must not move away under the user's finger.
    const isUsed = list.matches(":hover, :focus-within") && shown.length === list.children.length
    if (!isSame && (sorts || !isUsed)) fill(list, shown)
    table.hidden = shown.length === 0
    setText(found, topics.size === 0 ? none : wanted ? `${counted(shown.length, "topic")} of ${topics.size}` : counted(topics.size, "topic"))
  }
  const update = async () => {
    await refresh()
    for (const name of topics.keys()) {
      if (!rows.has(name)) {
        rows.set(name, row(name))
        seen.observe(rows.get(name))
      }
      rows.get(name).update()
    }
    all.update()
    show()
  }
  const actions = h("div", { class: "tools" }, filter, order, may("create") && h("a", { class: "button primary", href: "#/new-topic" }, "New topic"))
  return { title: "Topics", view: h("div", {}, all.view, actions, found, table), update }
}
