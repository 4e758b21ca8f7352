import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { chmodSync, existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { describe, it } from 'node:test'
import { isIssuedBy, subjectOf } from '../../../../src/base/net/tls/certificates.ts'
import { CertificateDirectory, certsProgram, emptyDirectory } from './certificates.ts'

const certificate = (certificates: CertificateDirectory, name: string) =>
  new X509Certificate(readFileSync(certificates.file(`${name}.crt`)))
const modeOf = (path: string) => (statSync(path).mode & 0o777).toString(8)
const run = (...args: string[]) => spawnSync(certsProgram, args, { encoding: 'utf8' })

describe('certs.sh', () => {
  /** Created once. A test that changes it works on a copy. */
  const created = new CertificateDirectory()

  it('writes certificates for a CA, four nodes, two clients and an admin, each with its role', () => {
    const names = ['admin', 'ca', 'node1', 'node2', 'node3', 'node4', 'nobody', 'root']
    assert.deepEqual(
      readdirSync(created.path).sort(),
      names.flatMap(name => [`${name}.crt`, `${name}.key`]).sort(),
    )
    const ca = certificate(created, 'ca')
    assert.equal(ca.ca, true)
    for (const name of names.filter(each => each !== 'ca')) {
      const issued = certificate(created, name)
      assert.ok(isIssuedBy([issued], [ca]), name)
      assert.equal(issued.ca, false)
      const isNode = name.startsWith('node')
      assert.deepEqual(subjectOf(issued), {
        commonName: name,
        units: isNode ? ['node'] : name === 'admin' ? ['admin'] : [],
      })
      assert.equal(
        issued.subjectAltName,
        isNode
          ? `DNS:${name}, DNS:localhost, IP Address:127.0.0.1, URI:roundhouse://node/${name}`
          : undefined,
      )
      const uses = { server: '1.3.6.1.5.5.7.3.1', client: '1.3.6.1.5.5.7.3.2' }
      assert.deepEqual([...issued.keyUsage].sort(), isNode ? [uses.server, uses.client] : [uses.client])
      assert.equal(issued.publicKey.asymmetricKeyDetails?.namedCurve, 'prime256v1')
    }
  })

  it('makes keys readable only by their owner', () => {
    const certificates = new CertificateDirectory('node1')
    assert.deepEqual(
      [modeOf(certificates.file('node1.key')), modeOf(certificates.file('ca.key'))],
      ['600', '600'],
    )
    assert.deepEqual(
      [modeOf(certificates.file('node1.crt')), modeOf(certificates.file('ca.crt'))],
      ['644', '644'],
    )
    chmodSync(certificates.file('node1.key'), 0o644)
    certificates.create('node1')
    assert.equal(modeOf(certificates.file('node1.key')), '600')
  })

  it('keeps valid certificates and says so', () => {
    const certificates = new CertificateDirectory(created)
    const contents = () =>
      readdirSync(certificates.path).map(name => readFileSync(certificates.file(name), 'utf8'))
    const before = contents()
    assert.equal(certificates.create(), `0 created, 8 kept in ${certificates.path}/\n`)
    assert.deepEqual(contents(), before)
  })

  it('adds no default name to a directory in use, and keeps the kind of each certificate', () => {
    const certificates = new CertificateDirectory('n1=10.0.0.1', 'client:admin')
    assert.equal(certificates.create(), `0 created, 3 kept in ${certificates.path}/\n`)
    assert.equal(readdirSync(certificates.path).length, 6)
    assert.deepEqual(subjectOf(certificate(certificates, 'admin')).units, [])
  })

  it('adds names with their host names, and maintains them from then on', () => {
    const certificates = new CertificateDirectory(created)
    const output = certificates.create('node5=10.0.0.5,n5.lan,fd00::5', 'client:ada', 'admin:bob')
    assert.match(
      output,
      /created {2}.*\/node5\.crt \(node\): it is new\n.*\/ada\.crt \(client\).*\n.*\/bob\.crt \(admin\)/,
    )
    const alternatives =
      'DNS:node5, DNS:localhost, IP Address:127.0.0.1, IP Address:10.0.0.5, DNS:n5.lan, IP Address:FD00:0:0:0:0:0:0:5, ' +
      'URI:roundhouse://node/node5'
    assert.equal(certificate(certificates, 'node5').subjectAltName, alternatives)
    assert.equal(certificates.create('node5'), `0 created, 2 kept in ${certificates.path}/\n`)
    // Every certificate of the deleted CA is reissued with the same identity.
    rmSync(certificates.file('ca.crt'))
    assert.match(certificates.create(), /^11 created, 0 kept/m)
    assert.equal(certificate(certificates, 'node5').subjectAltName, alternatives)
    assert.deepEqual(subjectOf(certificate(certificates, 'bob')).units, ['admin'])
    assert.match(certificates.create('node5=n5.lan'), /node5\.crt \(node\): its host names changed/)
  })

  it('renews expired and expiring certificates, repairs mismatched ones, and gives the reason', () => {
    const certificates = new CertificateDirectory(created)
    certificates.issue({ name: 'node1', subject: '/O=Roundhouse/OU=node/CN=node1', days: -1 })
    certificates.issue({ name: 'node2', subject: '/O=Roundhouse/OU=node/CN=node2', days: 5 })
    writeFileSync(certificates.file('node3.crt'), 'nonsense')
    rmSync(certificates.file('node4.key'))
    const output = certificates.create()
    assert.match(output, /node1\.crt \(node\): the old one had expired/)
    assert.match(output, /node2\.crt \(node\): the old one would have expired within 30 days/)
    assert.match(output, /node3\.crt \(node\): the old one did not match its key/)
    assert.match(output, /node4\.crt \(node\): the old one did not match its key/)
    assert.match(output, /^4 created, 4 kept/m)
    assert.match(certificates.create(), /^0 created, 8 kept/m)
  })

  it('does not turn a user into a node, sign without the CA key, or touch files that it did not create', () => {
    const certificates = new CertificateDirectory(created)
    assert.match(
      run('--dir', certificates.path, 'root').stderr,
      /root\.crt is of the kind client, not node: remove it first/,
    )
    certificates.issue({ name: 'site', subject: '/O=Another/CN=site' })
    assert.match(run('--dir', certificates.path, 'site').stderr, /site\.crt was not created by this script/)
    rmSync(certificates.file('ca.key'))
    assert.match(certificates.create(), /^0 created, 8 kept/m)
    const rejected = run('--dir', certificates.path, 'node5')
    assert.deepEqual([rejected.status, existsSync(certificates.file('node5.crt'))], [1, false])
    assert.match(rejected.stderr, /cannot create .*node5\.crt: the signing key .*ca\.key is missing/)
  })

  it('rejects an invalid command line and writes nothing', () => {
    const path = emptyDirectory()
    for (const [args, reason] of [
      [['--force'], /unknown option --force/],
      [['--days', 'many'], /'many' is not a number of days/],
      [['--days'], /--days needs a value/],
      [['no de'], /is not a valid name/],
      [['../node1'], /is not a valid name/],
      [['ca'], /'ca' is the name of the CA/],
      [['node1='], /comma-separated host names/],
      [['client:ada=host'], /only nodes have host names/],
    ] as const) {
      const { status, stderr } = run('--dir', path, ...args)
      assert.equal(status, 2, args.join(' '))
      assert.match(stderr, reason)
    }
    assert.deepEqual(readdirSync(path), [])
    assert.match(run('--help').stdout, /^usage: \.\/certs\.sh/)
  })
})
