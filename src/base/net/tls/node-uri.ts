/**
 * A node's identity in its certificate is the subject alternative name `roundhouse://node/<id>`. Unlike a host name, it
 * stays the same when the node moves.
 */
import type { PeerCertificate } from 'node:tls'

const form = /^roundhouse:\/\/node\/([A-Za-z0-9][A-Za-z0-9._-]{0,63})$/

export function nodeUri(nodeId: string): string {
  return `roundhouse://node/${nodeId}`
}

/** Returns the node ID, or null if `uri` is not a node URI. */
export function nodeOfUri(uri: string): string | null {
  return form.exec(uri)?.[1] ?? null
}

/** If a dial has failed because a trusted certificate is for another host, returns the node that the certificate identifies. */
export function nodeOfWrongHost(error: NodeJS.ErrnoException & { cert?: PeerCertificate }): string | null {
  if (error.code !== 'ERR_TLS_CERT_ALTNAME_INVALID') return null
  const names = error.cert?.subjectaltname?.split(', ') ?? []
  return names.map(name => nodeOfUri(name.replace(/^URI:/, ''))).find(node => node !== null) ?? null
}
