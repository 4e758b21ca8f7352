/**
 * How nodes identify themselves to each other. Each call has a header that either carries a
 * value derived from a shared secret or refers to the connection's certificate.
 */
import { createHmac } from 'node:crypto'

export const peerHeader = 'roundhouse-peer'
export const peerProofByCertificate = 'certificate'
/** Proves nothing. A node without rules or a secret sends it so that it can use the connections reserved for nodes. */
export const noPeerProof = 'none'

/** The secret itself is never sent. */
export function proofOf(secret: string): string {
  return createHmac('sha256', secret).update('roundhouse peer').digest('base64url')
}

/** What a node without users or rules sends. Nodes that have them reject it, because the sender would not enforce them. */
export function proofWithoutRulesOf(secret: string): string {
  return createHmac('sha256', secret).update('roundhouse peer without rules').digest('base64url')
}
