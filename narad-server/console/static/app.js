// Shows the page that the address names, and keeps it up to date while it is visible.

import { forget } from "./activity.js"
import { health, healthPage } from "./advice.js"
import { isSignedIn, signIn, signInWithToken, signOut } from "./api.js"
import { field, fill, form, h, setText } from "./dom.js"
import { askForMe, me } from "./me.js"
import { messagesPage } from "./messages.js"
import { nodesPage } from "./nodes.js"
import { producePage } from "./produce.js"
import { newTopicPage, settingsPage } from "./settings.js"
import { topicPage } from "./topic.js"
import { topicsPage } from "./topics.js"
import { userPage } from "./user.js"
import { usersPage } from "./users.js"

const INTERVAL = 5000

// A page returns its `title` and `view`. `update` is called now and then and after each form, and `leave` at the end.
const PAGES = [
  [/^$/, topicsPage],
  [/^health$/, healthPage],
  [/^nodes$/, nodesPage],
  [/^new-topic$/, newTopicPage],
  [/^topics\/([^/]+)$/, topicPage],
  [/^topics\/([^/]+)\/messages$/, messagesPage],
  [/^topics\/([^/]+)\/produce$/, producePage],
  [/^topics\/([^/]+)\/settings$/, settingsPage],
  [/^users$/, usersPage],
  [/^users\/([^/]+)$/, userPage],
]

const [main, light, who, out] = ["main", "health", "who", "sign-out"].map((id) => document.getElementById(id))
let page = {}
let timer
let turn = 0

/** Ends the page, with its dialogs. */
function leave() {
  turn += 1
  page.leave?.()
  page = {}
  for (const dialog of document.querySelectorAll("dialog")) dialog.close()
  out.hidden = !isSignedIn()
  if (out.hidden) setText(who, "")
}

/** Shows a page. `moves` is true if the user went there, and the focus goes along. */
async function open(moves) {
  leave()
  const [own, address] = [turn, location.hash.replace(/^#\/?/, "")]
  for (const item of document.querySelectorAll("header nav a")) {
    const isCurrent = item.hash === "#/" ? !/^(users|nodes|health)/.test(address) : address.startsWith(item.hash.slice(2))
    item.setAttribute("aria-current", isCurrent ? "page" : "false")
  }
  const [pattern, build] = PAGES.find(([pattern]) => pattern.test(address)) ?? []
  let built
  try {
    if (!build) throw new Error("There is no such page.")
    await askForMe()
    if (own !== turn) return
    setText(who, me.username ?? "")
    built = await build(...pattern.exec(address).slice(1).map(decodeURIComponent))
  } catch (error) {
    if (error.status === 401) return
    built = { title: "This does not work", view: h("p", { class: "error" }, error.message) }
    // The page opens by itself once the broker is back.
    if (error.status === 0 || error.status >= 500) built.update = () => void setTimeout(() => own === turn && open(false), INTERVAL)
  }
  if (own !== turn) return built.leave?.()
  page = built
  show(page, moves)
  await refresh()
}

function show({ title, view }, moves) {
  page.hash = location.hash
  const heading = h("h1", { tabindex: "-1" }, title)
  document.title = `${title} · Narad`
  fill(main, heading, page.trouble = h("p", { class: "error", role: "alert" }), view)
  if (moves) heading.focus()
}

/** Asks the broker for what is new, and again after a while. Does nothing while the page is hidden. */
async function refresh() {
  clearTimeout(timer)
  if (document.hidden) return
  const current = page
  // One update runs at a time, so that an old answer cannot replace a newer one.
  const update = () => current === page && current.hash === location.hash && current.update?.()
  current.updated = Promise.resolve(current.updated).then(update).then(() => null, (error) => error)
  const [found, failure] = await Promise.all([health(), current.updated])
  const problems = found.problems.length
  light.className = found.ready && problems === 0 ? "health" : "health bad"
  setText(light, !found.ready ? "Not ready" : problems === 0 ? "Healthy" : `${problems} to repair`)
  if (current !== page) return
  if (current.trouble) setText(current.trouble, failure ? failure.message : "")
  // What is deleted or forbidden keeps no tables and no buttons. They return with it.
  if ([403, 404].includes(failure?.status)) current.view?.remove()
  else if (!failure && current.view && !current.view.isConnected) main.append(current.view)
  clearTimeout(timer)
  if (failure?.status !== 401) timer = setTimeout(refresh, INTERVAL)
}

/** Asks for a password or a token. */
function askToSignIn() {
  signOut()
  leave()
  const submit = async ({ name, password, token }) => {
    if (token) signInWithToken(token)
    else signIn(name, password)
    forget()
    await askForMe()
    await open(true)
  }
  const secret = (name, attributes) => h("input", { name, type: "password", required: true, ...attributes })
  page = { title: "Sign in", view: h("div", {},
    form({ class: "sheet narrow" }, submit, "Sign in",
      field("User", h("input", { name: "name", required: true, autocomplete: "username" })),
      field("Password", secret("password", { autocomplete: "current-password" }))),
    h("details", { class: "sheet narrow" }, h("summary", {}, "Use a token"),
      form({}, submit, "Sign in with the token", field("Token", secret("token", { autocomplete: "off" }))))) }
  show(page)
  main.querySelector("input").focus()
}

addEventListener("hashchange", () => open(true))
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault()
  main.focus()
})
document.addEventListener("visibilitychange", refresh)
document.addEventListener("changed", refresh)
// The broker often answers between the clicks of a double click. The second one would then send again, or confirm a question unread.
document.addEventListener("click", (event) => {
  if (event.detail < 2 || !event.target.closest("button")) return
  event.preventDefault()
  event.stopPropagation()
}, { capture: true })
// A wrong password is shown in the form that is already there.
document.addEventListener("unauthorized", () => (page.title === "Sign in" ? signOut() : askToSignIn()))
out.addEventListener("click", () => {
  // The next user may not see the page of this one.
  history.replaceState(null, "", "#/")
  forget()
  askToSignIn()
})
open(false)
