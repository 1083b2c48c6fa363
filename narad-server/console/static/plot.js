// Draws the last hour as a small plot. If the broker has run for less, that time fills the plot.

const SVG = "http://www.w3.org/2000/svg"
const [WIDTH, HEIGHT] = [120, 32]

/** Creates a plot. `draw` shows points `[time, value]`. The last one is that of now. */
export function plot(kind) {
  const line = document.createElementNS(SVG, "path")
  const area = document.createElementNS(SVG, "path")
  const picture = document.createElementNS(SVG, "svg")
  line.setAttribute("class", "line")
  area.setAttribute("class", "area")
  picture.setAttribute("class", `plot ${kind}`)
  picture.setAttribute("viewBox", `0 0 ${WIDTH} ${HEIGHT}`)
  picture.setAttribute("preserveAspectRatio", "none")
  picture.setAttribute("aria-hidden", "true")
  picture.append(area, line)
  const draw = (points) => {
    if (points.length === 0) return [line, area].forEach((path) => path.removeAttribute("d"))
    const now = points.at(-1)[0]
    if (span(points) === 0) points = [[now - 1, points[0][1]], ...points]
    const most = highest(points)
    const x = (time) => (WIDTH * (1 - (now - time) / span(points))).toFixed(1)
    const y = (value) => (HEIGHT - 1.5 - (HEIGHT - 4) * (most > 0 ? value / most : 0)).toFixed(1)
    picture.classList.toggle("still", most === 0)
    const path = points.map(([time, value]) => `${x(time)} ${y(value)}`).join("L")
    line.setAttribute("d", `M${path}`)
    area.setAttribute("d", `M${x(points[0][0])} ${HEIGHT}L${path}L${WIDTH} ${HEIGHT}Z`)
  }
  return { picture, draw }
}

/** Returns the milliseconds from the first point to the last. */
export const span = (points) => (points.length > 0 ? points.at(-1)[0] - points[0][0] : 0)

export const highest = (points) => points.reduce((most, [, value]) => Math.max(most, value), 0)
