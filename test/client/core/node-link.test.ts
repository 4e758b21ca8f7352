import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, it, type TestContext } from 'node:test'
import { Client, experimental, type ServiceError, status } from '@grpc/grpc-js'
import { engineDefaults } from '../../../src/client/core/engine-options.ts'
import { NodeConnection } from '../../../src/client/core/node-connection.ts'
import { NodeLink } from '../../../src/client/core/node-link.ts'
import { securityOf } from '../../../src/client/core/tls.ts'
import { eventually } from '../../support/cluster-harness.ts'
import { FakeNodes } from '../fake-nodes.ts'

const waitMsMax = 10_000
const same = (bytes: Buffer) => bytes
const unknownMethod = (client: Client) => (request: Buffer) =>
  client.makeServerStreamRequest('/test.Test/Unknown', same, same, request)

/** Returns a link to a stopped node. The pause of grpc-js after a failed connect never ends. */
async function start(t: TestContext) {
  t.mock.method(
    experimental.BackoffTimeout.prototype as unknown as { runTimer(): void },
    'runTimer',
    () => {},
  )
  const [node] = (await FakeNodes.start(1)).nodes
  await node!.close()
  const security = securityOf(false)
  const dials = t.mock.method(security.credentials, '_createSecureConnector').mock
  const link = new NodeLink(node!.address, { security, userAgent: 'test', retry: engineDefaults.retry })
  t.after(() => Promise.all([link.close(), node!.close()]))
  return { node: node!, link, dials }
}

describe('the release of a client', () => {
  const mapFor = async (t: TestContext, userAgent: string) => {
    const [node] = (await FakeNodes.start(1)).nodes
    const client = new Client(node!.address, securityOf(false).credentials, {
      'grpc.primary_user_agent': userAgent,
    })
    t.after(() => Promise.all([client.close(), node!.close()]))
    return await new Promise<ServiceError | null>(resolve =>
      client.makeUnaryRequest('/roundhouse.v1.Shards/Map', same, same, Buffer.alloc(0), resolve),
    )
  }

  for (const userAgent of ['shop roundhouse-client/0.14.0', 'roundhouse-client/0.9.1'])
    it(`is rejected if it could reorder writes: ${userAgent}`, async t => {
      const error = await mapFor(t, userAgent)
      assert.equal(error?.code, status.INVALID_ARGUMENT)
      assert.match(error.details, /upgrade the client/)
    })

  for (const userAgent of [
    'roundhouse-client/0.15.0 (doubling)',
    'roundhouse-client/0.100.0',
    'roundhouse-cli/0.14.0',
  ])
    it(`is accepted: ${userAgent}`, async t => assert.equal(await mapFor(t, userAgent), null))
})

describe('a link to a node that was down', { timeout: 6 * waitMsMax }, () => {
  it('connects when a call needs it', async t => {
    const { node, link } = await start(t)
    assert.equal(await link.ready(), false)
    await node.listen()
    await eventually('the link is ready', waitMsMax, () => link.ready())
  })

  it('is no longer avoided once a probe has connected', async t => {
    const { node, link } = await start(t)
    assert.equal(await link.ready(), false)
    await node.listen()
    await eventually('the link is ready', waitMsMax, () => {
      if (link.isReady) return true
      link.suspect()
      link.probe()
      return false
    })
    await link.ready()
    assert.equal(link.isSuspect, false)
  })

  it('opens a stream, although the connection of the last one has failed', async t => {
    const { node, link } = await start(t)
    const reachesNode = async () => {
      const call = link.open(Client, unknownMethod, Buffer.alloc(0))
      const [error] = await once(call, 'error')
      return error.code === status.UNIMPLEMENTED
    }
    assert.equal(await reachesNode(), false)
    await node.listen()
    await eventually('the stream reaches the node', waitMsMax, reachesNode)
  })

  it('waits for it a little longer than an earlier connect has taken', async t => {
    let nowMs = 0
    t.mock.method(performance, 'now', () => nowMs)
    const { link } = await start(t)
    const { mock } = t.mock.method(NodeConnection.prototype, 'ready')
    mock.mockImplementationOnce(() => {
      nowMs += 600
      return Promise.resolve(true)
    })
    assert.deepEqual([await link.ready(), await link.ready(), await link.ready()], [true, false, false])
    assert.deepEqual(
      mock.calls.map(call => call.arguments[0]),
      [1_500, 1_500, 700],
    )
  })

  it('is avoided for up to 10 s, but no longer than until the node responds', async t => {
    let nowMs = 0
    t.mock.method(performance, 'now', () => nowMs)
    const { link } = await start(t)
    for (const ms of [1_000, 2_000, 4_000, 8_000, 10_000, 10_000]) {
      link.suspect()
      nowMs += ms - 1
      assert.equal(link.isSuspect, true)
      nowMs++
      assert.equal(link.isSuspect, false)
    }
    link.suspect()
    link.noteContact()
    assert.equal(link.isSuspect, false)
  })

  it('dials at most ten times per second, and not after it has closed', async t => {
    let nowMs = 0
    t.mock.method(performance, 'now', () => nowMs)
    const { link, dials } = await start(t)
    for (; nowMs < 1_000; nowMs++) assert.equal(await link.ready(), false)
    const count = dials.callCount()
    assert.ok(count > 1 && count <= 10, `${count} dials`)
    link.close()
    assert.equal(await link.ready(), false)
    assert.equal(dials.callCount(), count)
  })
})
