// Who is signed in, and what the broker allows them. The pages offer only that.

import { get } from "./api.js"

/** The last answer of `/v1/me`. */
export let me

export async function askForMe() {
  me = await get("v1/me")
}

const matches = (pattern, topic) => (pattern.endsWith("*") ? topic.startsWith(pattern.slice(0, -1)) : pattern === topic)

/** Returns true if a grant allows `action` on the topic with this name, or without a name on any topic. */
export const may = (action, topic) => me.admin ||
  me.grants.some((grant) => grant.action === action && (topic === undefined || grant.patterns.some((pattern) => matches(pattern, topic))))

/** Ends a page that the user has reached by its address, and cannot use. */
export function need(action, topic) {
  if (!may(action, topic)) throw new Error(`You have no grant to ${action} ${topic ?? "topics"}.`)
}

export const owns = (topic) => me.admin || topic.owner === me.username
