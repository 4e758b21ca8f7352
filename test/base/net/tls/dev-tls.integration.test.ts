import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { describe, it } from 'node:test'
import { isError } from '../../../../src/base/errors.ts'
import { subjectOf } from '../../../../src/base/net/tls/certificates.ts'
import { checkCertificates, devTlsOf } from '../../../../src/tools/cli/dev/tls.ts'
import { CertificateDirectory } from './certificates.ts'

const problemsOf = (run: () => unknown): string => {
  try {
    run()
    return ''
  } catch (error) {
    if (isError(error, 'CONFIG')) return error.facts.mistakes.join('\n')
    throw error
  }
}

describe('npm start with TLS', () => {
  const certificates = new CertificateDirectory('node1', 'node2', 'client:root', 'admin:admin', 'admin:bob')
  const env = (name: string) => ({
    TLS_CERT_PATH: certificates.of(name).cert,
    TLS_KEY_PATH: certificates.of(name).key,
    TLS_CA_PATH: certificates.of(name).ca,
  })

  it('is off without variables, and on with the CA alone', () => {
    assert.equal(devTlsOf({}), null)
    const tls = devTlsOf({ TLS_CA_PATH: certificates.file('ca.crt') })!
    assert.deepEqual(tls.filesOf('node2'), certificates.of('node2'))
    assert.equal(subjectOf(tls.admin.chain[0]!).commonName, 'admin')
    checkCertificates(tls, ['node1', 'node2'])
  })

  it('calls its nodes as the configured admin, or else with the admin certificate next to theirs', () => {
    assert.equal(subjectOf(devTlsOf(env('bob'))!.admin.chain[0]!).commonName, 'bob')
    assert.equal(subjectOf(devTlsOf(env('root'))!.admin.chain[0]!).commonName, 'admin')
    assert.deepEqual(devTlsOf(env('root'))!.filesOf('node1'), certificates.of('node1'))
  })

  it('does not start if a certificate is missing, and shows the command that creates it', () => {
    const { TLS_CERT_PATH, TLS_KEY_PATH } = env('root')
    assert.match(
      problemsOf(() => devTlsOf({ TLS_CERT_PATH, TLS_KEY_PATH })),
      /is set without TLS_CA_PATH/,
    )
    const missing = problemsOf(() => checkCertificates(devTlsOf(env('root')), ['node1', 'node3', 'node4']))
    assert.match(missing, /node3\.crt: cannot be read: ENOENT.*\n(.*\n)*.*\.\/certs\.sh node3" to create/)
    assert.match(missing, /\.\/certs\.sh node4" to create/)
    assert.doesNotMatch(missing, /node1/)
    rmSync(certificates.file('admin.key'))
    assert.match(
      problemsOf(() => devTlsOf(env('root'))),
      /admin\.key: cannot be read.*\n.*an admin certificate.*\.\/certs\.sh/,
    )
  })
})
