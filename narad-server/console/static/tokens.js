// The API tokens of a user, with which programs log in.

import { call, get, post } from "./api.js"
import { confirm, field, fill, form, h, notify, select } from "./dom.js"
import { time } from "./format.js"
import { table } from "./topic.js"

const DAY = 86400_000
const VALID = [[30 * DAY, "30 days"], [90 * DAY, "90 days"], [365 * DAY, "a year"], ["", "until it is deleted"]]

/** Lists the tokens of the user at `path`, with a form for new ones if `canCreate`. */
export async function tokens(path, canCreate) {
  const [list, made] = [h("div"), h("div", { role: "status" })]
  const remove = ({ id, description }) => confirm("Delete this token?", `Programs that use it are refused from now on: ${description ?? id}`, "Delete", async () => {
    await call("DELETE", [...path, "tokens", id])
    notify("The token is deleted.")
    if (made.dataset.id === id) fill(made)
    await show()
  })
  const row = (token) => [
    token.description ?? token.id,
    time(token.created_at_ms),
    token.expires_at_ms === undefined ? "never" : `${token.expires_at_ms < Date.now() ? "expired " : ""}${time(token.expires_at_ms)}`,
    h("button", { class: "quiet", "aria-label": `Delete the token ${token.description ?? token.id}`, onclick: () => remove(token) }, "Delete"),
  ]
  const show = async () => {
    const found = await get([...path, "tokens"])
    fill(list, found.length > 0 ? table("Tokens", ["For", "Created", "Expires", ""], found.map(row)) : h("h2", {}, "Tokens"))
  }
  const create = async ({ description, valid }, form) => {
    const { id, token } = await post([...path, "tokens"], { description, expires_in_ms: valid ? Number(valid) : undefined })
    const text = h("input", { readonly: true, value: token, onfocus: () => text.select() })
    fill(made, h("div", { class: "callout" }, field("The new token", text, "Copy it now. The broker cannot show it again.")))
    made.dataset.id = id
    form.reset()
    await show()
  }
  await show()
  return h("section", {}, list, made, canCreate && form({ class: "sheet" }, create, "Create a token",
    field("What it is for", h("input", { name: "description", autocomplete: "off", required: true, maxlength: 200 })),
    field("Valid for", select({ name: "valid" }, VALID))))
}
