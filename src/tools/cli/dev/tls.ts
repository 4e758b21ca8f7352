/**
 * TLS for `dev start`, configured by the same variables as other subcommands and the file names of certs.sh. Each node
 * needs its own certificate and uses NODE.crt and NODE.key from the same directory. The supervisor queries the nodes'
 * status, so it needs an admin certificate.
 */
import { dirname, join } from 'node:path'
import { RoundhouseError } from '../../../base/errors.ts'
import {
  type CertificateFiles,
  type Certificates,
  loadCertificates,
  subjectOf,
} from '../../../base/net/tls/certificates.ts'
import { loadNodeCertificates } from '../../../base/net/tls/node-certificates.ts'

export interface DevTls {
  /** The certificate that the supervisor presents to the nodes. */
  readonly admin: Certificates
  filesOf(nodeId: string): CertificateFiles
}

/** Returns null if TLS is disabled. Throws CONFIG. */
export function devTlsOf(env: Readonly<Record<string, string | undefined>>): DevTls | null {
  const { TLS_CA_PATH: ca = '', TLS_CERT_PATH: cert = '', TLS_KEY_PATH: key = '' } = env
  if (ca === '' && cert === '' && key === '') return null
  if (ca === '') {
    throw wrong([
      'TLS_CERT_PATH or TLS_KEY_PATH is set without TLS_CA_PATH: the nodes need a CA to verify each other',
    ])
  }
  const directory = dirname(cert === '' ? ca : cert)
  const filesOf = (name: string) => ({
    cert: join(directory, `${name}.crt`),
    key: join(directory, `${name}.key`),
    ca,
  })
  const own = cert === '' || key === '' ? null : loadCertificates({ cert, key, ca }, Date.now())
  if (own !== null && !own.ok) throw wrong(own.problems)
  if (own !== null && subjectOf(own.value.chain[0]!).units.includes('admin')) {
    return { admin: own.value, filesOf }
  }
  const admin = loadCertificates(filesOf('admin'), Date.now())
  if (!admin.ok) {
    throw wrong([
      ...admin.problems,
      'npm start needs an admin certificate to query the status of its nodes: create one with ./certs.sh',
    ])
  }
  return { admin: admin.value, filesOf }
}

/** Checks the certificates of all nodes before any of them starts. Throws CONFIG with all errors. */
export function checkCertificates(tls: DevTls | null | undefined, nodeIds: readonly string[]): void {
  if (tls === null || tls === undefined) return
  const problems = nodeIds.flatMap(nodeId => {
    const files = tls.filesOf(nodeId)
    const loaded = loadNodeCertificates({ nodeId, server: files, peer: files }, Date.now())
    return loaded.ok
      ? []
      : [...loaded.problems, `run "./certs.sh ${nodeId}" to create or repair the certificate and key`]
  })
  if (problems.length > 0) throw wrong([...new Set(problems)])
}

function wrong(problems: readonly string[]): RoundhouseError {
  return new RoundhouseError('CONFIG', { mistakes: problems.map(each => `TLS: ${each}`) })
}
