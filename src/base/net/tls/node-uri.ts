/**
 * A node's identity in its certificate is the subject alternative name `roundhouse://node/<id>`. Unlike a host name, it
 * stays the same when the node moves.
 */
const form = /^roundhouse:\/\/node\/([A-Za-z0-9][A-Za-z0-9._-]{0,63})$/

export function nodeUri(nodeId: string): string {
  return `roundhouse://node/${nodeId}`
}

/** Returns the node ID, or null if `uri` is not a node URI. */
export function nodeOfUri(uri: string): string | null {
  return form.exec(uri)?.[1] ?? null
}
