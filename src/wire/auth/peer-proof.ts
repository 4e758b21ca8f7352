/**
 * How nodes identify themselves to each other in a cluster with rules. Each call has a header that either carries a
 * value derived from a shared secret or refers to the connection's certificate.
 */
import { createHmac } from 'node:crypto'

export const peerHeader = 'roundhouse-peer'
export const peerProofByCertificate = 'certificate'
/** Proves nothing. A node without rules sends it so that it can use the connections reserved for nodes. */
export const noPeerProof = 'none'

/** The secret itself is never sent. */
export function proofOf(secret: string): string {
  return createHmac('sha256', secret).update('roundhouse peer').digest('base64url')
}
