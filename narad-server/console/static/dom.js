// Builds the page. Data only ever becomes text nodes and attribute values, never HTML.

/** Creates an element. Names that begin with `on` are listeners; `null`, `undefined` and `false` are left out. */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag)
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value)
    else if (name === "value") element.value = value
    else element.setAttribute(name, value === true ? "" : value)
  }
  fill(element, ...children)
  return element
}

/** Replaces the children of an element. */
export function fill(element, ...children) {
  element.replaceChildren(...children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false))
}

/** Sets the text of an element if it has changed, so that a selection in it survives. */
export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text
}

/** Tells the user what has happened. Screen readers say it too. */
export function notify(text) {
  const notice = document.getElementById("notice")
  notice.textContent = text
  clearTimeout(notify.timer)
  notify.timer = setTimeout(() => (notice.textContent = ""), 4000)
}

/** Makes the page update itself now. */
export const changed = () => document.dispatchEvent(new CustomEvent("changed"))

let fields = 0

/** A label with its control, and a hint if there is something to know. */
export function field(label, control, hint) {
  control.id ||= `field-${++fields}`
  const described = hint && h("small", { id: `${control.id}-hint` }, hint)
  if (described) control.setAttribute("aria-describedby", described.id)
  return h("div", { class: control.type === "checkbox" ? "field check" : "field" }, h("label", { for: control.id }, label), control, described)
}

/** A drop-down list of `[value, text]` pairs. */
export function select(attributes, options, chosen) {
  const list = h("select", attributes, options.map(([value, text]) => h("option", { value }, text)))
  if (chosen !== undefined) list.value = chosen
  return list
}

/**
 * A form. `send` gets the form's values; what it throws is shown in the form. It can return a function with the next step, such as a
 * question. That runs only if the user is still at the form. In the end, the page shows the new state.
 */
export function form(attributes, send, button, ...children) {
  const error = h("p", { class: "error", role: "alert" })
  const submit = h("button", { class: "primary" }, button)
  const submitted = async (event) => {
    event.preventDefault()
    error.textContent = ""
    submit.disabled = true
    const next = await send(Object.fromEntries(new FormData(element)), element).catch((failure) => {
      if (element.isConnected) error.textContent = failure.message
      else notify(failure.message)
    })
    submit.disabled = false
    if (element.isConnected) next?.()
    changed()
  }
  const element = h("form", { ...attributes, onsubmit: submitted }, ...children, error, h("div", { class: "actions" }, submit))
  return element
}

/** Shows a form in a dialog, which closes once `act` has worked. Returns the dialog. */
export function ask(title, button, act, ...children) {
  const asked = form({}, async (values) => {
    const next = await act(values)
    return () => {
      dialog.close()
      next?.()
    }
  }, button, ...children)
  asked.querySelector(".actions").prepend(h("button", { type: "button", onclick: () => dialog.close() }, "Cancel"))
  const dialog = h("dialog", { "aria-label": title, onclose: () => dialog.remove() }, h("h2", {}, title), asked)
  document.body.append(dialog)
  dialog.showModal()
  return dialog
}

/** Asks before something is done that cannot be undone. With `word`, the user has to type it. */
export function confirm(title, text, button, act, word) {
  const dialog = ask(title, button, async (values) => {
    if (word && values.word !== word) throw new Error(`That is not ${word}.`)
    return act()
  }, h("p", {}, text), word && field(`Type ${word} to confirm`, h("input", { name: "word", autocomplete: "off" })))
  dialog.querySelector(".primary").className = "danger"
}
