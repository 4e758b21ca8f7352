/** Without authentication, every protocol on every port serves only localhost and the trusted networks. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { get } from 'node:http'
import { describe, it, type TestContext } from 'node:test'
import { Metadata } from '@grpc/grpc-js'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { executeAt, plainCall } from '../../../src/cluster/node/ports.ts'
import { AccessControl } from '../../../src/wire/auth/access.ts'
import { loadRules } from '../../../src/wire/auth/casbin.ts'
import { noPeerProof } from '../../../src/wire/auth/peer-proof.ts'
import { proxyHeaders, trustIn } from '../../../src/wire/auth/trusted-networks.ts'
import { GrpcPeers } from '../../../src/wire/peer/transport.ts'
import type { ServerOptions } from '../../../src/wire/shared/options.ts'
import { freePort } from '../../support/cluster-node.ts'
import { assertOutcome, endpoints, openSocket } from './endpoints.ts'
import { startNode } from './node.ts'

/** Makes the test's connections count as those of another machine. */
const elsewhere = { isTrusted: () => false }
const remedies =
  /only direct connections to localhost, and not 127\.0\.0\.1.*--users-file.*--tls-ca-path.*--trusted-networks/
const secret = 'the proof of the secret'

async function accessOf(t: TestContext, policy: string | null): Promise<AccessControl> {
  const rules = policy === null ? null : await loadRules(null, policy)
  assert.ok(rules === null || rules.ok)
  const access = new AccessControl({ users: null, rules: rules?.ok ? rules.value : null }, [secret], () => {})
  t.after(() => access.close())
  return access
}

const membersAt = (address: string) => ({
  ownId: 'n1',
  addresses: () => new Map([['n2', address]]),
})

for (const endpoint of endpoints)
  describe(endpoint.name, () => {
    for (const hasSecret of [false, true])
      it(`rejects a client on a member's machine, ${hasSecret ? 'with' : 'without'} a peer secret`, async t => {
        const access = hasSecret ? { access: await accessOf(t, null) } : {}
        const members = membersAt('127.0.0.1:1')
        const node = await startNode(t, endpoint, {}, { ...elsewhere, ...access, members })
        assertOutcome(endpoint, await (await node.connect()).request(), 'unauthenticated')
        assertOutcome(endpoint, await (await node.connect()).write(1), 'unauthenticated')
        assertOutcome(endpoint, await (await node.connect('default:any')).request(), 'unauthenticated')
        assert.match(await (await node.connect()).errorText(), remedies)
        assert.deepEqual(node.service.calls, [])
      })

    it('serves localhost if the node has only a peer secret', async t => {
      const node = await startNode(t, endpoint, {}, { access: await accessOf(t, null) })
      assert.equal(await (await node.connect()).request(), 'ok')
    })

    if (endpoint.port === undefined)
      it('serves localhost on the balancer port only if it is listed', async t => {
        for (const [networks, outcome] of [
          [[], 'unauthenticated'],
          [['127.0.0.1'], 'ok'],
        ] as const) {
          const balancerPort = await freePort()
          const node = await startNode(t, endpoint, {}, { balancerPort, isTrusted: trustIn(networks) })
          await node.server.listen('127.0.0.1', balancerPort)
          const socket = await openSocket(endpoint, balancerPort)
          assertOutcome(endpoint, await (await endpoint.client(socket)).request(), outcome)
          socket.destroy()
          assert.equal(await (await node.connect()).request(), 'ok')
        }
      })

    it('applies the rules for anonymous only to trusted callers', async t => {
      const policy = ['read', 'write', 'consume'].map(action => `p, anonymous, *, ${action}`).join('\n')
      let isTrusted = false
      const node = await startNode(
        t,
        endpoint,
        {},
        { access: await accessOf(t, policy), isTrusted: () => isTrusted },
      )
      assertOutcome(endpoint, await (await node.connect()).request(), 'unauthenticated')
      assert.match(await (await node.connect()).errorText(), /password.*--trusted-networks/)
      assert.deepEqual(node.service.calls, [])
      isTrusted = true
      assert.equal(await (await node.connect()).request(), 'ok')
    })
  })

it('the probes stay open to other machines, and the metrics do not', async t => {
  const { address, client } = await startNode(t, endpoints[0]!, {}, elsewhere)
  const statusOf = async (path: string) =>
    (await once(get(`http://${address}${path}`, { agent: false }), 'response'))[0].resume().statusCode
  assert.deepEqual(
    await Promise.all(['/livez', '/readyz', '/metrics', '/'].map(statusOf)),
    [200, 200, 401, 401],
  )
  const same = (bytes: Buffer) => bytes
  const error = await new Promise(resolve =>
    client.makeUnaryRequest('/grpc.health.v1.Health/Check', same, same, Buffer.alloc(0), resolve),
  )
  assert.equal(error, null)
})

describe('a request that a proxy on localhost has marked', () => {
  /** Returns the outcomes over HTTP and gRPC. The requests of each protocol share a connection. */
  async function outcomesAt(t: TestContext, options: Partial<ServerOptions>) {
    const { address, client } = await startNode(t, endpoints[0]!, {}, options)
    const same = (bytes: Buffer) => bytes
    return async (headers: Record<string, string>) => {
      const response = await fetch(`http://${address}/kv/k`, { headers })
      await response.arrayBuffer()
      const metadata = Metadata.fromHttp2Headers(headers)
      const code = await new Promise(resolve =>
        client.makeUnaryRequest('/roundhouse.v1.Shards/Map', same, same, Buffer.alloc(0), metadata, error =>
          resolve(error?.code ?? 0),
        ),
      )
      return [response.status, code]
    }
  }
  const [served, rejected] = [
    [200, 0],
    [401, 16],
  ]

  for (const policy of [null, 'p, anonymous, *, read'])
    it(`is rejected ${policy === null ? 'without rules' : 'as anonymous'}, unless the proxy is listed`, async t => {
      const options = policy === null ? {} : { access: await accessOf(t, policy) }
      const outcomesOf = await outcomesAt(t, options)
      for (const name of proxyHeaders)
        assert.deepEqual(await outcomesOf({ [name]: '192.0.2.1' }), rejected, name)
      assert.deepEqual(await outcomesOf({}), served)
      const listed = await outcomesAt(t, { ...options, isTrusted: trustIn(['127.0.0.1']) })
      assert.deepEqual(await listed({ 'x-forwarded-for': '192.0.2.1' }), served)
    })
})

describe('peers', () => {
  /** Returns the outcomes of a member's request, a call that it forwards, and the join of a new node. */
  async function outcomes(t: TestContext, options: Partial<ServerOptions>, ...proofs: string[]) {
    const { address } = await startNode(t, endpoints[0]!, {}, options)
    const [member, newNode] = ['n2', 'n3'].map(nodeId => {
      const peers = new GrpcPeers({
        identity: () => ({ clusterId: '', nodeId, storeId: 's' }),
        addressOf: () => null,
        clock: systemClock,
        random: new Prng(1),
        proofs: () => proofs,
      })
      t.after(() => peers.close())
      return peers
    })
    const outcomeOf = (call: Promise<unknown>) =>
      call.then(
        () => 'ok',
        (error: { code: string }) => error.code,
      )
    const forwarded = { ...plainCall('GET', [Buffer.from('k')], 30_000), hops: 1 }
    return [
      await outcomeOf(member!.request(address, 'sync', '{}', 30_000)),
      (await outcomeOf(executeAt(member!, address, forwarded))) === 'ok' ? 'ok' : 'failed',
      await outcomeOf(newNode!.request(address, 'join', '{}', 30_000)),
    ].join(' ')
  }
  const denied = 'DENIED failed DENIED'

  it('need a trusted address, or that of a member if they are members', async t => {
    const from = (address: string) => outcomes(t, { ...elsewhere, members: membersAt(address) }, noPeerProof)
    assert.equal(await outcomes(t, {}, noPeerProof), 'ok ok ok')
    assert.equal(await from('192.0.2.1:1'), 'UNAUTHENTICATED failed UNAUTHENTICATED')
    assert.equal(await from('127.0.0.1:1'), 'ok ok UNAUTHENTICATED')
    assert.equal(await from('localhost:1'), 'ok ok UNAUTHENTICATED')
  })

  it("are not admitted from the node's own address, from which a port forwarder connects", async t => {
    const members = { ...membersAt('127.0.0.1:1'), ownId: 'n2' }
    const expected = 'UNAUTHENTICATED failed UNAUTHENTICATED'
    assert.equal(await outcomes(t, { ...elsewhere, members }, noPeerProof), expected)
  })

  it('are told to try again by a node that does not know the members yet', async t => {
    assert.equal(await outcomes(t, elsewhere, noPeerProof), 'NOT_READY failed NOT_READY')
  })

  it('need the peer secret if there is one, wherever they are', async t => {
    const options = { access: await accessOf(t, null), members: membersAt('127.0.0.1:1') }
    assert.equal(await outcomes(t, options, 'another'), denied)
    assert.equal(await outcomes(t, options, noPeerProof), denied)
    assert.equal(await outcomes(t, options), 'NOT_A_PEER failed NOT_A_PEER')
    assert.equal(await outcomes(t, { ...options, ...elsewhere }, 'another', secret), 'ok ok ok')
  })

  it('need the peer secret on a node with rules', async t => {
    const access = await accessOf(t, 'p, anonymous, *, read')
    const options = { ...elsewhere, access, members: membersAt('127.0.0.1:1') }
    assert.equal(await outcomes(t, options, noPeerProof), 'NOT_A_PEER failed NOT_A_PEER')
  })
})
