/**
 * Loads and validates certificates, keys and CAs from PEM files. All problems are reported together, with file names,
 * instead of surfacing as an obscure error in the first handshake.
 */
import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { isIP } from 'node:net'
import { createSecureContext } from 'node:tls'
import { systemReason } from '../../lib/system-reason.ts'

/** File paths. An empty string means that the file is not configured. */
export interface CertificateFiles {
  /** Our certificate, followed by any intermediate certificates. */
  readonly cert: string
  readonly key: string
  /** The CAs trusted to verify the other side. Defaults to the CAs bundled with Node.js. */
  readonly ca: string
}

export interface Certificates {
  readonly files: CertificateFiles
  readonly chainPem: Buffer | null
  readonly keyPem: Buffer | null
  readonly caPem: Buffer | null
  /** The certificate chain, leaf first. */
  readonly chain: readonly X509Certificate[]
  readonly authorities: readonly X509Certificate[]
}

export type Loaded<T> =
  | { readonly ok: true; readonly value: T }
  | { readonly ok: false; readonly problems: readonly string[] }

/** Returns an error if only one of the certificate and its key is configured. */
export function halfOf({ cert, key }: CertificateFiles): string[] {
  if (cert !== '' && key === '') return [`${cert}: the certificate is configured without its key`]
  return key !== '' && cert === '' ? [`${key}: the key is configured without its certificate`] : []
}

/** Reads and validates the configured files. */
export function loadCertificates(files: CertificateFiles, wallMs: number): Loaded<Certificates> {
  const problems = halfOf(files)
  const chainPem = read(files.cert, problems)
  const keyPem = read(files.key, problems)
  const caPem = read(files.ca, problems)
  const chain = parseChain(files.cert, chainPem, problems)
  const authorities = parseChain(files.ca, caPem, problems)
  const key = parseKey(files.key, keyPem, problems)
  const own = chain[0]
  if (own !== undefined) {
    const wrong = validityError(own, wallMs)
    if (wrong !== null) problems.push(`${files.cert}: the certificate of ${nameOf(own)} ${wrong}`)
    if (key !== null && !own.checkPrivateKey(key))
      problems.push(`${files.key}: the key does not match the certificate in ${files.cert}`)
  }
  if (authorities.length > 0 && authorities.every(each => validityError(each, wallMs) !== null))
    problems.push(`${files.ca}: the CA ${nameOf(authorities[0]!)} ${validityError(authorities[0]!, wallMs)}`)
  else if (authorities.length > 0 && !authorities.some(each => isValidRoot(each, wallMs)))
    problems.push(`${files.ca}: ${missingRootOf(authorities[0]!)}`)
  if (problems.length === 0) {
    const error = openSslError(chainPem, keyPem, caPem)
    if (error !== null) problems.push(`${files.cert || files.ca}: ${error}`)
  }
  return problems.length > 0
    ? { ok: false, problems }
    : { ok: true, value: { files, chainPem, keyPem, caPem, chain, authorities } }
}

function read(path: string, problems: string[]): Buffer | null {
  if (path === '') return null
  try {
    return readFileSync(path)
  } catch (error) {
    problems.push(`${path}: cannot be read: ${systemReason(error)}`)
    return null
  }
}

const certificateBlock = /-----BEGIN CERTIFICATE-----[\s\S]*?-----END CERTIFICATE-----/g
const keyBlock = /-----BEGIN ([A-Z]+ )?PRIVATE KEY-----/

function parseChain(path: string, pem: Buffer | null, problems: string[]): X509Certificate[] {
  if (pem === null) return []
  const text = pem.toString('latin1')
  const blocks = text.match(certificateBlock) ?? []
  if (blocks.length === 0) {
    problems.push(
      keyBlock.test(text)
        ? `${path}: holds a private key, not a certificate`
        : `${path}: is not a PEM certificate (no complete BEGIN CERTIFICATE … END CERTIFICATE block)`,
    )
  }
  return blocks.flatMap((block, index) => {
    try {
      return [new X509Certificate(block)]
    } catch {
      problems.push(`${path}: certificate ${index + 1} of ${blocks.length} cannot be parsed`)
      return []
    }
  })
}

function parseKey(path: string, pem: Buffer | null, problems: string[]): KeyObject | null {
  if (pem === null) return null
  try {
    return createPrivateKey(pem)
  } catch {
    const text = pem.toString('latin1')
    const isEncrypted = /ENCRYPTED/.test(text)
    problems.push(
      isEncrypted
        ? `${path}: the key is encrypted; use a key without a passphrase`
        : keyBlock.test(text)
          ? `${path}: the private key cannot be parsed`
          : `${path}: is not a PEM private key (no BEGIN PRIVATE KEY block)`,
    )
    return null
  }
}

/** Returns OpenSSL's error for problems not checked above, such as a short key or a weak digest, or null. */
function openSslError(cert: Buffer | null, key: Buffer | null, ca: Buffer | null): string | null {
  try {
    createSecureContext({
      ...(cert === null ? {} : { cert }),
      ...(key === null ? {} : { key }),
      ...(ca === null ? {} : { ca }),
    })
    return null
  } catch (error) {
    return (error as Error).message
  }
}

// --- Certificate checks ---------------------------------------------------------------------------------------------

/** Describes why the certificate is expired or not yet valid. Returns null if it is valid at `wallMs`. */
export function validityError(certificate: X509Certificate, wallMs: number): string | null {
  if (wallMs > Date.parse(certificate.validTo)) return `expired on ${dayOf(certificate.validTo)}`
  if (wallMs < Date.parse(certificate.validFrom)) return `is not valid until ${dayOf(certificate.validFrom)}`
  return null
}

function dayOf(date: string): string {
  return new Date(date).toISOString().replace('.000Z', 'Z')
}

export const signs = (parent: X509Certificate, child: X509Certificate) =>
  child.checkIssued(parent) && child.verify(parent.publicKey)

export const isRoot = (certificate: X509Certificate) =>
  certificate.subject === certificate.issuer && certificate.verify(certificate.publicKey)

const isValidRoot = (certificate: X509Certificate, wallMs: number) =>
  isRoot(certificate) && validityError(certificate, wallMs) === null

function missingRootOf(authority: X509Certificate): string {
  const issuer = authority.issuer?.replaceAll('\n', ', ')
  return `${nameOf(authority)} is not a root CA and cannot verify certificates alone: add a valid certificate of its issuer (${issuer}), and so on up to the root`
}

/** Whether a chain leads from its first certificate to one of the authorities. */
export function isIssuedBy(
  chain: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
): boolean {
  return issuersOf(chain[0], chain).some(child => authorities.some(parent => signs(parent, child)))
}

/**
 * Explains why a handshake would reject a chain that `isIssuedBy` accepts, or returns null. OpenSSL trusts a chain only if it
 * ends at a self-signed authority and every certificate on the way is valid.
 */
export function trustError(
  chain: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
  wallMs: number,
): string | null {
  const all = [...authorities, ...chain]
  const valid = all.filter(each => validityError(each, wallMs) === null)
  if (issuersOf(chain[0], valid).some(each => authorities.includes(each) && isRoot(each))) return null
  const path = issuersOf(chain[0], all)
  const invalid = path.find(each => !valid.includes(each))
  if (invalid !== undefined) return `the CA ${nameOf(invalid)} ${validityError(invalid, wallMs)}`
  return missingRootOf(path.findLast(each => !isRoot(each)) ?? path[0]!)
}

/** The certificate, followed by its direct and indirect issuers among the candidates. */
function issuersOf(
  certificate: X509Certificate | undefined,
  candidates: readonly X509Certificate[],
): X509Certificate[] {
  const found = new Set(certificate === undefined ? [] : [certificate])
  for (const child of found) for (const each of candidates) if (signs(each, child)) found.add(each)
  return [...found]
}

/** Whether the certificate is valid for a server dialed by this host name or IP address. */
export function namesHost(certificate: X509Certificate, host: string): boolean {
  const found = isIP(host) === 0 ? certificate.checkHost(host) : certificate.checkIP(host)
  return found !== undefined
}

/**
 * Returns the URIs among the subject alternative names. Node.js quotes names with unusual characters; ours have none.
 */
export function urisOf(certificate: X509Certificate): string[] {
  return (certificate.subjectAltName ?? '')
    .split(', ')
    .filter(each => each.startsWith('URI:'))
    .map(each => each.slice('URI:'.length))
}

export interface Subject {
  /** Empty if the subject has no common name or more than one. */
  readonly commonName: string
  readonly units: readonly string[]
}

export function subjectOf(certificate: X509Certificate): Subject {
  // Use the object form, because values are escaped in the text form.
  const { CN, OU } = (certificate.toLegacyObject().subject ?? {}) as unknown as Record<string, unknown>
  return {
    commonName: typeof CN === 'string' ? CN : '',
    units: [OU].flat().filter((each): each is string => typeof each === 'string'),
  }
}

/** The certificate's name for use in messages. */
export function nameOf(certificate: X509Certificate): string {
  return subjectOf(certificate).commonName || certificate.subject?.replaceAll('\n', ', ') || '(no subject)'
}
