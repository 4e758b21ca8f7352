/** Certificates for tests. certs.sh writes most of them, and openssl writes the unusual ones. */
import { execFileSync } from 'node:child_process'
import { copyFileSync, cpSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import type { CertificateFiles } from '../../../../src/base/net/tls/certificates.ts'

export const certsProgram = resolve(import.meta.dirname, '../../../../certs.sh')

let serials = 1000
const directories = new Set<string>()
process.on('exit', () => {
  for (const path of directories) rmSync(path, { recursive: true, force: true })
})

export function emptyDirectory(): string {
  const path = mkdtempSync(join(tmpdir(), 'roundhouse-tls-'))
  directories.add(path)
  return path
}

export interface Oddity {
  readonly name: string
  /** The subject in openssl syntax, such as /O=Roundhouse/CN=ada. */
  readonly subject: string
  readonly alternatives?: string
  /** Validity in days from now. A negative value gives an expired certificate. */
  readonly days?: number
  /** The key usage. certs.sh does not allow server use for user certificates. */
  readonly usage?: string
}

/** A directory with a CA and the certificates that it has signed. */
export class CertificateDirectory {
  readonly path: string = emptyDirectory()

  /** Creates certificates for these names (by default, those of certs.sh), or copies another directory. */
  constructor(...from: readonly string[] | [CertificateDirectory]) {
    const [first] = from
    if (first instanceof CertificateDirectory) cpSync(first.path, this.path, { recursive: true })
    else this.create(...(from as readonly string[]))
  }

  create(...args: readonly string[]): string {
    return execFileSync(certsProgram, ['--dir', this.path, ...args], { encoding: 'utf8' })
  }

  file(name: string): string {
    return join(this.path, name)
  }

  of(name: string): CertificateFiles {
    return { cert: this.file(`${name}.crt`), key: this.file(`${name}.key`), ca: this.file('ca.crt') }
  }

  /** Issues a certificate that certs.sh would not create, signed by this CA. */
  issue({
    name,
    subject,
    alternatives,
    days = 100,
    usage = 'clientAuth,serverAuth',
  }: Oddity): CertificateFiles {
    const { cert, key, ca } = this.of(name)
    const extensions = this.file(`${name}.ext`)
    const request = this.file(`${name}.csr`)
    writeFileSync(
      extensions,
      `extendedKeyUsage=${usage}\n${alternatives === undefined ? '' : `subjectAltName=${alternatives}\n`}`,
    )
    openssl('genpkey', '-algorithm', 'EC', '-pkeyopt', 'ec_paramgen_curve:P-256', '-out', key)
    openssl('req', '-new', '-key', key, '-subj', subject, '-out', request)
    openssl(
      ...['x509', '-req', '-in', request, '-CA', ca, '-CAkey', this.file('ca.key')],
      ...['-set_serial', String(++serials), ...validFor(days), '-extfile', extensions, '-out', cert],
    )
    return { cert, key, ca }
  }

  /** Replaces a certificate, each file atomically, as certs.sh does. */
  replace(name: string, by: CertificateFiles): void {
    const to = this.of(name)
    for (const part of ['key', 'cert'] as const) {
      copyFileSync(by[part], `${to[part]}.new`)
      renameSync(`${to[part]}.new`, to[part])
    }
  }
}

/** The options of `openssl x509`. Negative days give an expired certificate, for which OpenSSL 3.4 and later need dates. */
export function validFor(days: number): string[] {
  if (days >= 0 || /^OpenSSL (1|3\.[0-3])\./.test(openssl('version'))) return ['-days', String(days)]
  const dateIn = (count: number) =>
    new Date(Date.now() + count * 86_400_000).toISOString().replace(/[-:T]|\.\d+/g, '')
  return ['-not_before', dateIn(days - 1), '-not_after', dateIn(days)]
}

export function openssl(...args: string[]): string {
  // As in certs.sh, skip the system CAs, which are not needed and take most of the time to load.
  const env = { ...process.env, SSL_CERT_FILE: '/dev/null' }
  return execFileSync('openssl', args, { encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'], env })
}
