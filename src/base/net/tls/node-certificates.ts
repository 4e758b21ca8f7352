/**
 * A node's TLS material: one certificate for its listener and one for dialing peers (usually the same), and the CAs for
 * both. If a CA is configured, peers will verify this node's identity, so a certificate that they would reject is
 * rejected here first.
 */
import {
  type CertificateFiles,
  type Certificates,
  isIssuedBy,
  type Loaded,
  loadCertificates,
  nameOf,
  trustError,
  urisOf,
} from './certificates.ts'
import { nodeUri } from './node-uri.ts'

export interface NodeCertificateFiles {
  /** Empty if the ID is not assigned yet, in which case the certificate's identity is not checked. */
  readonly nodeId: string
  /** The certificate that the listener presents, and the CA that verifies its clients. */
  readonly server: CertificateFiles
  /** The certificate that this node presents when it dials a peer, and the CA that verifies the peer. */
  readonly peer: CertificateFiles
}

export type NodeCertificates = {
  readonly server: Certificates
  readonly peer: Certificates
}

export function pathsOf({ server, peer }: NodeCertificateFiles): string[] {
  const paths = [server, peer].flatMap(({ cert, key, ca }) => [cert, key, ca])
  return [...new Set(paths)].filter(path => path !== '')
}

export function loadNodeCertificates(files: NodeCertificateFiles, wallMs: number): Loaded<NodeCertificates> {
  const server = loadCertificates(files.server, wallMs)
  const peer = loadCertificates(files.peer, wallMs)
  const problems = [server, peer].flatMap(each => (each.ok ? [] : each.problems))
  if (files.server.cert === '' && files.server.key === '')
    problems.push(
      `${files.server.ca || files.peer.cert || files.peer.ca}: TLS is configured, but the node has no server certificate`,
    )
  if (server.ok && peer.ok && problems.length === 0) {
    problems.push(...peerTrustErrors(server.value, peer.value, files.nodeId, wallMs))
    if (problems.length === 0) return { ok: true, value: { server: server.value, peer: peer.value } }
  }
  return { ok: false, problems: [...new Set(problems)] }
}

/**
 * Lists the reasons why nodes with the same CAs would reject this node. A certificate is checked only if there is a CA
 * to verify it.
 */
function peerTrustErrors(server: Certificates, peer: Certificates, nodeId: string, wallMs: number): string[] {
  const wrong: string[] = []
  const own = peer.chain[0]
  if (server.authorities.length > 0 && own !== undefined) {
    const uris = urisOf(own)
    if (nodeId !== '' && !uris.includes(nodeUri(nodeId))) {
      const others = uris.length === 0 ? 'no URI' : uris.join(', ')
      wrong.push(
        `${peer.files.cert}: the certificate of ${nameOf(own)} does not identify this node: ` +
          `${nodeUri(nodeId)} must be among its subject alternative names (found ${others})`,
      )
    }
    wrong.push(...verify(peer, server, wallMs))
  }
  if (peer.authorities.length > 0) wrong.push(...verify(server, peer, wallMs))
  return wrong
}

/**
 * When the first certificate that the node depends on expires, in ms since 1970. A CA file may keep retired CAs during a
 * rotation, so only the longest-lived CA that issued the node's chain counts.
 */
export function firstExpiryMs({ server, peer }: NodeCertificates): number {
  const expiryOf = ({ validTo }: { readonly validTo: string }) => Date.parse(validTo)
  const authorities = [...server.authorities, ...peer.authorities]
  const expiries = [server, peer].flatMap(({ chain }) => {
    const issuers = authorities.filter(authority => chain.at(-1)?.checkIssued(authority))
    return [...chain.map(expiryOf), ...(issuers.length === 0 ? [] : [Math.max(...issuers.map(expiryOf))])]
  })
  return Math.min(...expiries)
}

/** Verifies the certificate of `presenter` against the CA file of `verifier`. */
function verify(presenter: Certificates, verifier: Certificates, wallMs: number): string[] {
  const { cert } = presenter.files
  const { ca } = verifier.files
  if (!isIssuedBy(presenter.chain, verifier.authorities)) return [`${cert}: is not signed by the CA in ${ca}`]
  const reason = trustError(presenter.chain, verifier.authorities, wallMs)
  return reason === null ? [] : [`${ca}: cannot verify ${cert}: ${reason}`]
}
