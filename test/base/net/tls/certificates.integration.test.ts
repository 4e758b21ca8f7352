import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { before, describe, it } from 'node:test'
import { isError } from '../../../../src/base/errors.ts'
import {
  type CertificateFiles,
  loadCertificates,
  namesHost,
} from '../../../../src/base/net/tls/certificates.ts'
import { nodeOfUri, nodeUri } from '../../../../src/base/net/tls/node-uri.ts'
import { readSettings } from '../../../../src/server/config/settings.ts'
import { CertificateDirectory, openssl, validFor } from './certificates.ts'

describe('certificates of a node', () => {
  let certificates: CertificateDirectory
  before(() => {
    certificates = new CertificateDirectory('node1', 'node2', 'client:root')
  })

  /** Returns the errors that prevent `serve` from starting. */
  const problems = (flags: Record<string, string>, env: Record<string, string> = {}): readonly string[] => {
    try {
      readSettings({ 'node-id': 'node1', ...flags }, env)
      return []
    } catch (error) {
      if (isError(error, 'CONFIG')) return error.facts.mistakes
      throw error
    }
  }
  const flagsOf = ({ cert, key, ca }: CertificateFiles) => ({
    'tls-cert-path': cert,
    'tls-key-path': key,
    'tls-ca-path': ca,
  })
  const own = () => certificates.of('node1')

  it('are accepted by flag, by variable, and by the names of other systems', () => {
    const { cert, key, ca } = own()
    assert.deepEqual(problems(flagsOf(own())), [])
    assert.deepEqual(problems({}, { TLS_CERT_PATH: cert, TLS_KEY_PATH: key, TLS_CA_PATH: ca }), [])
    const both = (side: string) => ({
      [`${side}-tls-cert-file`]: cert,
      [`${side}-tls-key-file`]: key,
      [`${side}-tls-ca-file`]: ca,
    })
    assert.deepEqual(problems({ ...both('server'), ...both('peer') }), [])
    assert.deepEqual(problems(both('server')), [])
    assert.deepEqual(problems({ 'tls-cert-path': cert, 'tls-key-path': key }), [])
  })

  it('from an intermediate CA need its root in the CA file, and a valid path to it', () => {
    const intermediate = (name: string, days: number) => {
      const [cert, key] = [certificates.file(`${name}.crt`), certificates.file(`${name}.key`)]
      const request = certificates.file(`${name}.csr`)
      writeFileSync(certificates.file('ca.ext'), 'basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign\n')
      openssl('genpkey', '-algorithm', 'EC', '-pkeyopt', 'ec_paramgen_curve:P-256', '-out', key)
      openssl('req', '-new', '-key', key, '-subj', `/CN=${name}`, '-out', request)
      openssl(
        ...['x509', '-req', '-in', request, '-CA', own().ca, '-CAkey', certificates.file('ca.key')],
        ...['-set_serial', '7', ...validFor(days), '-extfile', certificates.file('ca.ext'), '-out', cert],
      )
      const below = new CertificateDirectory(certificates)
      below.replace('ca', { cert, key, ca: '' })
      return below.issue({ name: 'leaf', subject: '/CN=node1', alternatives: `URI:${nodeUri('node1')}` })
    }
    const withCas = (files: CertificateFiles, ...others: string[]) => {
      const ca = certificates.file('bundle.crt')
      writeFileSync(ca, [files.ca, ...others].map(path => readFileSync(path, 'utf8')).join(''))
      return problems(flagsOf({ ...files, ca })).join()
    }
    const files = intermediate('issuing', 10)
    const noRoot = /issuing is not a root CA .*: add a valid certificate of its issuer/
    assert.equal(withCas(files, own().ca), '')
    assert.match(withCas(files), noRoot)
    assert.match(withCas(files, new CertificateDirectory('node9').file('ca.crt')), noRoot)
    assert.match(withCas(intermediate('old', -1), own().ca), /cannot verify .*: the CA old expired on/)
  })

  it('must be configured completely or not at all', () => {
    const { cert, key, ca } = own()
    assert.deepEqual(problems({ 'tls-cert-path': cert }), [
      `TLS: ${cert}: the certificate is configured without its key`,
    ])
    assert.deepEqual(problems({ 'tls-ca-path': ca }), [
      `TLS: ${ca}: TLS is configured, but the node has no server certificate`,
    ])
    assert.deepEqual(
      problems({ 'tls-key-path': key })[0],
      `TLS: ${key}: the key is configured without its certificate`,
    )
    assert.match(
      problems({ 'peer-tls-cert-file': cert, 'peer-tls-key-file': key }).join('\n'),
      /^peer_tls_cert_file has no effect.*\n.*TLS is configured, but the node has no server certificate$/,
    )
  })

  it('are rejected if unusable, with the file and the reason, together with all other errors', () => {
    const garbage = certificates.file('garbage.pem')
    writeFileSync(garbage, 'no PEM')
    const found = problems({
      port: 'eighty',
      'tls-cert-path': certificates.file('missing.crt'),
      'tls-key-path': garbage,
      'tls-ca-path': own().key,
    })
    assert.deepEqual(found, [
      '--port: "eighty" is not an integer from 1 to 65535',
      `TLS: ${certificates.file('missing.crt')}: cannot be read: ENOENT: no such file or directory`,
      `TLS: ${own().key}: holds a private key, not a certificate`,
      `TLS: ${garbage}: is not a PEM private key (no BEGIN PRIVATE KEY block)`,
    ])
  })

  it('need a matching, unencrypted key and valid PEM', () => {
    const wrongKey = { ...own(), key: certificates.of('node2').key }
    assert.deepEqual(problems(flagsOf(wrongKey)), [
      `TLS: ${wrongKey.key}: the key does not match the certificate in ${wrongKey.cert}`,
    ])
    const encrypted = certificates.file('encrypted.key')
    openssl('pkcs8', '-topk8', '-v2', 'aes128', '-passout', 'pass:x', '-in', own().key, '-out', encrypted)
    assert.deepEqual(problems(flagsOf({ ...own(), key: encrypted })), [
      `TLS: ${encrypted}: the key is encrypted; use a key without a passphrase`,
    ])
    const broken = certificates.file('broken.crt')
    writeFileSync(broken, '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n')
    assert.deepEqual(problems(flagsOf({ ...own(), cert: broken })), [
      `TLS: ${broken}: certificate 1 of 1 cannot be parsed`,
    ])
  })

  it('are rejected if they are expired or not yet valid', () => {
    const expired = certificates.issue({
      name: 'expired',
      subject: '/CN=node1',
      alternatives: 'URI:roundhouse://node/node1',
      days: -1,
    })
    assert.match(problems(flagsOf(expired)).join(), /expired\.crt: the certificate of node1 expired on 20/)
    const yesterday = loadCertificates(own(), Date.now() - 86_400_000)
    assert.match(yesterday.ok ? '' : yesterday.problems.join(), /of node1 is not valid until 20.*Z/)
  })

  it('must belong to this node and be issued by the CA that its peers require', () => {
    const other = certificates.of('node2')
    assert.deepEqual(problems(flagsOf(other)), [
      `TLS: ${other.cert}: the certificate of node2 does not identify this node: roundhouse://node/node1 must be among its ` +
        'subject alternative names (found roundhouse://node/node2)',
    ])
    assert.match(
      problems(flagsOf(certificates.of('root'))).join(),
      /certificate of root does not identify this node.*found no URI/,
    )
    const foreignCa = new CertificateDirectory('node1')
    assert.deepEqual(problems(flagsOf({ ...foreignCa.of('node1'), ca: own().ca })), [
      `TLS: ${foreignCa.of('node1').cert}: is not signed by the CA in ${own().ca}`,
    ])
    // Without client authentication, any certificate that matches its key is accepted.
    const { cert, key } = certificates.of('root')
    assert.deepEqual(problems({ 'tls-cert-path': cert, 'tls-key-path': key }), [])
  })

  it('may chain to the CA through intermediates', () => {
    const { cert, key, ca } = own()
    const extensions = certificates.file('between.ext')
    writeFileSync(extensions, 'basicConstraints=critical,CA:true\n')
    const root = { crt: certificates.file('top.crt'), key: certificates.file('top.key') }
    const between = {
      crt: certificates.file('between.crt'),
      key: certificates.file('between.key'),
      csr: certificates.file('between.csr'),
    }
    const newKey = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes']
    openssl(
      'req',
      '-x509',
      ...newKey,
      '-keyout',
      root.key,
      '-subj',
      '/CN=top',
      '-days',
      '1',
      '-out',
      root.crt,
    )
    openssl('req', ...newKey, '-keyout', between.key, '-subj', '/CN=between', '-out', between.csr)
    const sign = (csr: string, by: { crt: string; key: string }, ext: string, out: string) =>
      openssl(
        ...['x509', '-req', '-in', csr, '-CA', by.crt, '-CAkey', by.key, '-set_serial', '5', '-days', '1'],
        ...['-extfile', ext, '-out', out],
      )
    sign(between.csr, root, extensions, between.crt)
    const leaf = {
      csr: certificates.file('leaf.csr'),
      crt: certificates.file('leaf.crt'),
      ext: certificates.file('leaf.ext'),
    }
    writeFileSync(leaf.ext, 'subjectAltName=URI:roundhouse://node/node1\n')
    openssl('req', '-new', '-key', key, '-subj', '/CN=node1', '-out', leaf.csr)
    sign(leaf.csr, between, leaf.ext, leaf.crt)
    assert.match(
      problems(flagsOf({ cert: leaf.crt, key, ca: root.crt })).join(),
      /leaf\.crt: is not signed by the CA in .*top\.crt/,
    )
    const chain = certificates.file('chain.crt')
    writeFileSync(chain, openssl('x509', '-in', leaf.crt) + openssl('x509', '-in', between.crt))
    assert.deepEqual(problems(flagsOf({ cert: chain, key, ca: root.crt })), [])
    // Two CAs are trusted at once, as during a CA rotation.
    const twoCas = certificates.file('two.crt')
    writeFileSync(twoCas, openssl('x509', '-in', root.crt) + openssl('x509', '-in', ca))
    assert.deepEqual(problems(flagsOf({ cert, key, ca: twoCas })), [])
  })
})

describe('a certificate’s names', () => {
  it('are those by which the node may be dialed', () => {
    const certificates = new CertificateDirectory('node1=10.0.0.1,n1.lan')
    const loaded = loadCertificates(certificates.of('node1'), Date.now())
    assert.ok(loaded.ok)
    const own = loaded.value.chain[0]!
    const hosts = ['node1', 'localhost', '127.0.0.1', '10.0.0.1', 'n1.lan', 'node2', '10.0.0.2', '::1']
    assert.deepEqual(
      hosts.map(host => namesHost(own, host)),
      [true, true, true, true, true, false, false, false],
    )
  })
})

describe('a node’s URI', () => {
  it('names the node and nothing else', () => {
    assert.equal(nodeOfUri(nodeUri('node-1.a_b')), 'node-1.a_b')
    for (const other of [
      'roundhouse://node/',
      'roundhouse://node/a/b',
      'roundhouse://node/a?x',
      'roundhouse://client/a',
      'https://node/a',
      'roundhouse://node/a ',
    ])
      assert.equal(nodeOfUri(other), null, other)
  })
})
