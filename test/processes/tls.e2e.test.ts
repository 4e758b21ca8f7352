import assert from 'node:assert/strict'
import { X509Certificate } from 'node:crypto'
import { readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { healthSubcommand } from '../../src/tools/cli/cluster/health.ts'
import { statusSubcommand } from '../../src/tools/cli/cluster/status.ts'
import { runCli } from '../../src/tools/cli/core/cli.ts'
import { getSubcommand } from '../../src/tools/cli/keys/get.ts'
import { setSubcommand } from '../../src/tools/cli/keys/set.ts'
import { CertificateDirectory } from '../base/net/tls/certificates.ts'
import { eventually, fastFlags } from '../support/cluster-harness.ts'
import { freePort, NodeProcess, removeDirectory, temporaryDirectory } from '../support/cluster-node.ts'
import { runHealthCheck } from '../support/health-check.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'

interface Output {
  readonly code: number
  readonly out: string
  readonly err: string
}

describe('three nodes with TLS', () => {
  const directory = temporaryDirectory()
  const nodes: NodeProcess[] = []
  let certificates: CertificateDirectory

  const variables = (name: string): Record<string, string> => {
    const { cert, key, ca } = certificates.of(name)
    return { TLS_CERT_PATH: cert, TLS_KEY_PATH: key, TLS_CA_PATH: ca }
  }
  const roundhouse = async (env: Record<string, string>, ...args: string[]): Promise<Output> => {
    const shell = fakeShell({ ROUNDHOUSE_NODE: nodes.map(each => each.address).join(','), ...env })
    const code = await runCli(args, shell, [setSubcommand, getSubcommand, statusSubcommand, healthSubcommand])
    return { code, out: shell.stdout.text(), err: shell.stderr.text() }
  }
  const flagsOf = (id: string) => {
    const { cert, key, ca } = certificates.of(id)
    return ['--tls-cert-path', cert, '--tls-key-path', key, '--tls-ca-path', ca]
  }
  const createNode = async (id: string, as = id) => {
    const seeds = nodes.map(each => each.address).join(',')
    const joinFlags = seeds === '' ? ['--bootstrap'] : ['--seed', seeds]
    const flags = ['--shard-count', '8', ...fastFlags, ...joinFlags, ...flagsOf(as)]
    return new NodeProcess(id, await freePort(), join(directory, id), flags)
  }

  before(async () => {
    certificates = new CertificateDirectory()
    for (const id of ['node1', 'node2', 'node3']) {
      const node = await createNode(id)
      nodes.push(node)
      node.start()
    }
    await eventually('all shards have three voters', 30_000, async () => {
      const { code, out, err } = await roundhouse(variables('admin'), 'status', '-o', 'json')
      assert.equal(code, 0, out + err + nodes.map(each => each.output).join('\n'))
      const { shards } = JSON.parse(out) as { shards: { leader: string | null; voters: string[] }[] }
      return shards.length === 8 && shards.every(each => each.leader !== null && each.voters.length === 3)
    })
  })
  after(async () => {
    await Promise.all(nodes.map(each => each.kill()))
    removeDirectory(directory)
  })

  it('report when their certificates expire', async () => {
    const expiryOf = (id: string) =>
      new Date(new X509Certificate(readFileSync(certificates.of(id).cert)).validTo).toISOString()
    const { out } = await roundhouse(variables('admin'), 'status', '-o', 'json')
    const status = JSON.parse(out) as { nodes: { node_id: string; certificate_expires: string }[] }
    assert.equal(status.nodes.length, 3)
    for (const node of status.nodes) assert.equal(node.certificate_expires, expiryOf(node.node_id))
  })

  it('form a cluster in which every node serves clients that have a certificate', async () => {
    for (const [joinFlags, key] of ['a', 'b', 'c', 'd'].entries())
      assert.equal((await roundhouse(variables('root'), 'set', key, `value ${joinFlags}`)).code, 0)
    for (const node of nodes)
      for (const [joinFlags, key] of ['a', 'b', 'c', 'd'].entries()) {
        const got = await roundhouse(variables('root'), 'get', key, '--node', node.address)
        assert.deepEqual(got, { code: 0, out: `value ${joinFlags}\n`, err: '' })
      }
    const { cert, key, ca } = certificates.of('root')
    const flags = ['--tls-cert-path', cert, '--tls-key-path', key, '--tls-ca-path', ca]
    assert.equal((await roundhouse({}, 'get', 'a', ...flags)).out, 'value 0\n')
    assert.deepEqual(await runHealthCheck(nodes[0]!.address), { code: 0, out: 'ok\n' })
    // The CLI in a container uses the node's own certificate.
    assert.equal((await roundhouse(variables('node1'), 'health', '--node', nodes[0]!.address)).code, 0)
  })

  it('explain the problem to a client with no certificate, the wrong certificate or no TLS', async () => {
    const rejection = async (env: Record<string, string>, pattern: RegExp, ...args: string[]) => {
      const { code, out, err } = await roundhouse(env, ...args)
      assert.deepEqual([code, out], [1, ''], err)
      assert.match(err, pattern)
    }
    const { ca } = certificates.of('root')
    await rejection(
      {},
      /TLS connection to .* failed: the node uses TLS, but no certificates are configured; set TLS_CA_PATH/,
      'get',
      'a',
    )
    await rejection({ TLS_CA_PATH: ca }, /NOAUTH .*presented no certificate;.*TLS_CERT_PATH/, 'get', 'a')
    await rejection(variables('root'), /NOPERM client root may not call .*Status.*OU=admin/, 'status')
    const foreignCa = new CertificateDirectory('client:root')
    const theirs = foreignCa.of('root')
    await rejection(
      { TLS_CA_PATH: theirs.ca },
      /TLS connection to .* failed: the handshake failed: .* \((UNABLE_TO|SELF_SIGNED)/,
      ...['get', 'a'],
    )
    await rejection(
      { TLS_CA_PATH: ca, TLS_CERT_PATH: theirs.cert, TLS_KEY_PATH: theirs.key },
      /NOAUTH .*is not signed by this node's CA/,
      ...['get', 'a'],
    )
    const { code, err } = await roundhouse({ TLS_CA_PATH: ca, TLS_CERT_PATH: theirs.cert }, 'get', 'a')
    assert.deepEqual([code, /the certificate is configured without its key/.test(err)], [2, true])
  })

  it("reject a node that presents another node's certificate, and that node reports why it cannot start", async () => {
    const impostor = await createNode('node4', 'node3')
    impostor.start()
    assert.equal((await impostor.ended).code, 2)
    assert.match(
      impostor.output,
      /the certificate of node3 does not identify this node: roundhouse:\/\/node\/node4 must be/,
    )
  })

  it('reload renewed certificates while serving, and form the cluster with them after a restart', async () => {
    const names = ['node1', 'node2', 'node3', 'root', 'admin']
    for (const name of names) rmSync(certificates.file(`${name}.crt`))
    certificates.create()
    for (const node of nodes)
      await eventually(`${node.id} reloads`, 10_000, () => node.output.includes('certificates reloaded'))
    assert.equal((await roundhouse(variables('root'), 'set', 'a', 'after')).code, 0)
    const last = nodes[2]!
    await last.stop()
    last.start()
    await eventually('node3 answers again', 20_000, async () => {
      const { out } = await roundhouse(variables('root'), 'get', 'a', '--node', last.address)
      return out === 'after\n'
    })
    for (const node of nodes) assert.doesNotMatch(node.output, /DeprecationWarning|does not name the address/)
  })
})

describe('a node without TLS', () => {
  it('is recognized as such by a client that has certificates', async () => {
    const certificates = new CertificateDirectory('client:root')
    const directory = temporaryDirectory()
    const node = new NodeProcess('plain1', await freePort(), join(directory, 'plain1'), ['--bootstrap'])
    node.start()
    try {
      const { cert, key, ca } = certificates.of('root')
      const flags = [
        '--tls-cert-path',
        cert,
        '--tls-key-path',
        key,
        '--tls-ca-path',
        ca,
        '--node',
        node.address,
      ]
      const found = await eventually('it listens', 20_000, async () => {
        const shell = fakeShell({})
        const code = await runCli(['get', 'a', ...flags], shell, [getSubcommand])
        return code === 75 ? null : { code, err: shell.stderr.text() }
      })
      assert.equal(found.code, 1)
      assert.match(
        found.err,
        /TLS connection to 127\.0\.0\.1:\d+ failed: the node does not use TLS, but certificates are configured; unset TLS_CA_PATH/,
      )
    } finally {
      await node.kill()
      removeDirectory(directory)
    }
  })
})
