// One user: grants, limits, password, tokens, and the end of it.

import { call, get, signIn } from "./api.js"
import { confirm, field, fill, form, h, notify } from "./dom.js"
import { me } from "./me.js"
import { tokens } from "./tokens.js"
import { grantFields, grantsOf } from "./users.js"

const LIMITS = [
  ["max_bytes_per_second", "Bytes a second"], ["max_messages_per_second", "Messages a second"],
  ["max_topics", "Topics"], ["max_bytes", "Bytes on disk"],
]

function limits(path, user) {
  const shown = { ...user.limits }
  const save = async (values) => {
    // An empty field becomes 0, which removes the limit. An untouched one is left out, as it may have been changed elsewhere.
    const edited = LIMITS.map(([name]) => [name, Number(values[name])]).filter(([name, limit]) => limit !== (shown[name] ?? 0))
    if (edited.length === 0) throw new Error("Nothing is changed.")
    const body = Object.fromEntries(edited)
    await call("PATCH", [...path, "limits"], { body })
    Object.assign(shown, body)
    notify("The limits are changed. They count from the user's next request on.")
  }
  return form({ class: "sheet" }, save, "Save the limits", h("h2", {}, "Limits"), LIMITS.map(([name, label]) =>
    field(label, h("input", { name, type: "number", min: 0, placeholder: "no limit", value: user.limits?.[name] ?? "" }))))
}

function password(name, path) {
  const isSelf = me.username === name
  const change = async ({ current_password, new_password }, form) => {
    await call("PUT", [...path, "password"], { body: { new_password, current_password: current_password || undefined } })
    if (isSelf && !me.token) signIn(name, new_password)
    form.reset()
    notify("The password is changed.")
  }
  return form({ class: "sheet" }, change, "Change the password", h("h2", {}, "Password"),
    // So that a password manager knows whose password it is.
    h("input", { name: "username", autocomplete: "username", value: name, hidden: true }),
    (!me.admin || (isSelf && me.token)) && field("Current password", h("input", { name: "current_password", type: "password", required: true, autocomplete: "current-password" })),
    field("New password", h("input", { name: "new_password", type: "password", required: true, autocomplete: "new-password" }), "At most 72 bytes."))
}

function grants(path, user) {
  const fields = h("div")
  let base_grants
  const show = ({ grants = [] }) => fill(fields, grantFields((base_grants = grants)))
  const save = async (values) => {
    show(await call("PUT", [...path, "grants"], { body: { grants: grantsOf(values), base_grants } }).catch(async (failure) => {
      if (failure.status !== 409) throw failure
      show(await get(path))
      throw new Error("Nothing is saved, because the grants were changed elsewhere. These are the current ones. Make your change again.")
    }))
    notify("The grants are changed. They count from the user's next request on.")
  }
  show(user)
  return form({ class: "sheet" }, save, "Save the grants", fields)
}

export async function userPage(name) {
  const path = ["v1", "users", name]
  const isSelf = me.username === name
  // Only admins can look at a user, but all users can change their own password.
  const user = isSelf && !me.admin ? me : await get(path)
  const remove = () => confirm(`Delete the user ${name}?`, "Its topics stay, without an owner.", "Delete", async () => {
    await call("DELETE", path)
    notify(`The user ${name} is deleted.`)
    return () => (location.hash = "#/users")
  })
  const canChange = !user.root && !isSelf
  const seesLogins = me.root || !user.root
  // A token can leak, so it makes no new login for its own user or for an admin.
  const makesLogins = seesLogins && !(me.token && (isSelf || user.root || user.grants?.some(({ action }) => action === "admin")))
  const programs = seesLogins && (await tokens(path, makesLogins))
  return { title: name, view: h("div", {},
    user.root && h("p", { class: "muted" }, "This user can do everything. It cannot be deleted."),
    canChange && [grants(path, user), limits(path, user)],
    (isSelf || makesLogins) && password(name, path),
    programs,
    canChange && h("button", { class: "danger", onclick: remove }, "Delete the user…")) }
}
