// The users, and a form for a new one.

import { get, post } from "./api.js"
import { field, form, h, notify } from "./dom.js"
import { time } from "./format.js"
import { me } from "./me.js"
import { table } from "./topic.js"

const ACTIONS = [["produce", "Produce to"], ["consume", "Consume from"], ["create", "Create"], ["monitor", "Monitor"]]
export const userLink = (name) => `#/users/${encodeURIComponent(name)}`

/** Fields for the grants of a user. */
export function grantFields(grants = []) {
  const patterns = (wanted) => grants.filter(({ action }) => action === wanted).flatMap(({ patterns }) => patterns).join(", ")
  const admin = h("input", { name: "admin", type: "checkbox", checked: grants.some(({ action }) => action === "admin") })
  return h("fieldset", {}, h("legend", {}, "Grants"),
    h("p", { class: "muted" }, "Names of topics with commas between them. A name can end in *, such as eu-*."),
    ACTIONS.map(([action, label]) => field(label, h("input", { name: action, autocomplete: "off", value: patterns(action) }))),
    (admin.checked || (me.root && !me.token)) && field("Admin", admin, "Can do everything. Only the user admin can grant this."))
}

/** Returns the grants that the fields describe. */
export function grantsOf(values) {
  const named = ACTIONS.map(([action]) => ({ action, patterns: values[action].split(/[\s,]+/).filter(Boolean) }))
  const grants = named.filter(({ patterns }) => patterns.length > 0)
  return values.admin ? [...grants, { action: "admin", patterns: [] }] : grants
}

const said = ({ root, grants = [] }) =>
  root ? "root: everything" : grants.map(({ action, patterns = [] }) => `${action} ${patterns.join(", ")}`.trim()).join("; ") || "none"

export async function usersPage() {
  if (!me.admin) {
    const own = h("p", {}, h("a", { href: userLink(me.username) }, "Your password and tokens"))
    return { title: "Users", view: h("div", {}, h("p", { class: "empty" }, "Only admins see the users."), own) }
  }
  const list = h("div")
  const update = async () => {
    const users = await get("v1/users")
    const rows = users.map((user) => [h("a", { href: userLink(user.username) }, user.username), said(user), time(user.created_at_ms)])
    const isSame = list.textContent !== "" && JSON.stringify(users) === list.dataset.shown
    if (isSame) return
    list.dataset.shown = JSON.stringify(users)
    list.replaceChildren(users.length > 0
      ? table(null, ["Name", "Grants", "Created"], rows)
      : h("p", { class: "empty" }, "There are no users. While security is off, every client can do everything."))
  }
  const create = async (values, form) => {
    await post("v1/users", { username: values.username, password: values.password, grants: grantsOf(values) })
    notify(`The user ${values.username} is created.`)
    form.reset()
  }
  const added = h("details", { class: "sheet" }, h("summary", {}, "New user"), form({}, create, "Create",
    field("Name", h("input", { name: "username", required: true, autocomplete: "off", maxlength: 64 })),
    field("Password", h("input", { name: "password", type: "password", required: true, autocomplete: "new-password" }), "At most 72 bytes."),
    grantFields()))
  await update()
  return { title: "Users", view: h("div", {}, list, added), update }
}
