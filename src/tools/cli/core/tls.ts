/** The CLI's certificates, from flags or environment variables. */
import { RoundhouseError } from '../../../base/errors.ts'
import { type Certificates, loadCertificates } from '../../../base/net/tls/certificates.ts'
import type { Input, OptionSpec, Shell } from './shell.ts'

/** These match the node's settings, so the same variables work for both. */
const names = { ca: 'tls-ca-path', cert: 'tls-cert-path', key: 'tls-key-path' } as const
const variableOf = (flag: string) => flag.toUpperCase().replaceAll('-', '_')

export const tlsOptionSpecs: Readonly<Record<string, OptionSpec>> = {
  [names.ca]: {
    kind: 'text',
    describe: 'CA of the nodes (PEM); enables TLS [TLS_CA_PATH]',
    isFile: true,
    elsewhere: ['cacert', 'tls', 'ca'],
  },
  [names.cert]: {
    kind: 'text',
    describe: 'Client certificate (PEM) [TLS_CERT_PATH]',
    isFile: true,
    elsewhere: ['cert'],
  },
  [names.key]: {
    kind: 'text',
    describe: 'Private key of the client certificate (PEM) [TLS_KEY_PATH]',
    isFile: true,
    elsewhere: ['key'],
  },
}

/** Flags take precedence over variables. Returns null if TLS is disabled. Throws CONFIG with all errors. */
export function tlsOf(input: Input, shell: Shell): Certificates | null {
  const path = (flag: string) => String(input.options[flag] ?? shell.env[variableOf(flag)] ?? '')
  return readTls({ ca: path(names.ca), cert: path(names.cert), key: path(names.key) })
}

/** TLS options for the source of a subcommand that copies data. */
export const sourceTlsOptionSpecs: Readonly<Record<string, OptionSpec>> = {
  [`from-${names.ca}`]: {
    kind: 'text',
    isFile: true,
    describe: 'CA of the source (PEM); enables TLS to the source',
  },
  [`from-${names.cert}`]: { kind: 'text', isFile: true, describe: 'Client certificate for the source (PEM)' },
  [`from-${names.key}`]: { kind: 'text', isFile: true, describe: 'Private key of that certificate (PEM)' },
}

/** Like `tlsOf`, but reads only flags, because the variables apply to the target cluster. */
export function sourceTlsOf({ options }: Input): Certificates | null {
  const path = (flag: string) => String(options[`from-${flag}`] ?? '')
  return readTls({ ca: path(names.ca), cert: path(names.cert), key: path(names.key) })
}

function readTls(files: {
  readonly ca: string
  readonly cert: string
  readonly key: string
}): Certificates | null {
  if (Object.values(files).every(each => each === '')) return null
  const loaded = loadCertificates(files, Date.now())
  if (!loaded.ok)
    throw new RoundhouseError('CONFIG', { mistakes: loaded.problems.map(each => `TLS: ${each}`) })
  return loaded.value
}
