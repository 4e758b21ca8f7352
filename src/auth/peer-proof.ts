/**
 * How nodes of a cluster with rules prove to each other that they are nodes: each call has a header with what only they can
 * know, made of the shared secret, or it says that the certificate of the connection is the proof.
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
