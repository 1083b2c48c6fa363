// Talks to the broker over the API that every client has. Credentials stay in this tab: in sessionStorage, and in no URL.

const KEY = "narad"

/** An answer that is not a success. `status` is 0 if there was no answer. */
export class Failure extends Error {
  constructor(status, message) {
    super(message)
    this.status = status
  }
}

export const FOREIGN = "The answer is not the broker's. A proxy may have sent it."

export const isSignedIn = () => stored() !== null

export function signIn(name, password) {
  const bytes = new TextEncoder().encode(`${name}:${password}`)
  store({ authorization: `Basic ${toBase64(bytes)}` })
}

// The browser sends no request with some characters in a header. No token has them, so the broker refuses this one.
export const signInWithToken = (token) => store({ authorization: `Bearer ${token.trim().replace(/[^ -~]/g, "?")}` })
export const signOut = () => sessionStorage.removeItem(KEY)

const stored = () => JSON.parse(sessionStorage.getItem(KEY) ?? "null")
const store = (credentials) => sessionStorage.setItem(KEY, JSON.stringify(credentials))

/** Sends a request. `path` is a list of segments, or text without user input. Returns what `read` makes of the answer, or `null`. */
export async function call(method, path, { query = {}, body, signal, accept = "application/json", read = readJson } = {}) {
  const segments = typeof path === "string" ? path : path.map(encodeURIComponent).join("/")
  const url = new URL(`../${segments}`, document.baseURI)
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined && value !== "") url.searchParams.set(name, value)
  }
  // The broker recognizes this header, and then lets the page ask for the password instead of the browser.
  const headers = { "Narad-Console": "1", Accept: accept }
  const credentials = stored()
  if (credentials) headers.Authorization = credentials.authorization
  let response, bytes
  try {
    response = await fetch(url, { method, headers, signal, cache: "no-store", body: body && JSON.stringify(body) })
    bytes = await response.arrayBuffer()
  } catch (error) {
    if (error.name === "AbortError") throw error
    throw new Failure(0, "The broker does not answer.")
  }
  if (response.status === 401) document.dispatchEvent(new CustomEvent("unauthorized"))
  if (!response.ok) throw new Failure(response.status, reason(response, bytes))
  if (response.status === 204) return null
  try {
    return read(bytes)
  } catch {
    throw new Failure(0, FOREIGN)
  }
}

export const get = (path, options) => call("GET", path, options)
export const post = (path, body, options) => call("POST", path, { ...options, body })

const readJson = (bytes) => JSON.parse(new TextDecoder().decode(bytes))
export const readExactly = (bytes) => parseExactly(new TextDecoder().decode(bytes))

function reason(response, bytes) {
  try {
    return readJson(bytes).error
  } catch {
    return `The broker answered ${response.status} ${response.statusText}.`
  }
}

/** Parses JSON and keeps numbers as they were written, where the browser can. JavaScript would round large ones. */
export function parseExactly(text) {
  return JSON.parse(text, (_, value, context) => {
    const isChanged = typeof value === "number" && context?.source && context.source !== String(value)
    return isChanged && JSON.rawJSON ? JSON.rawJSON(context.source) : value
  })
}

export function toBase64(bytes) {
  let text = ""
  for (let start = 0; start < bytes.length; start += 8192) text += String.fromCharCode(...bytes.subarray(start, start + 8192))
  return btoa(text)
}
