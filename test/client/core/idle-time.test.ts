import assert from 'node:assert/strict'
import { describe, it, type TestContext } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { SessionTable } from '../../../src/core/keyspace/sessions.ts'
import { Nodes } from '../../../src/tools/cli/core/connection.ts'
import { done, FakeNodes } from '../fake-nodes.ts'

const hourMs = 3_600_000

/** A node whose cluster time is eight hours behind the wall clocks, as after a forward step. */
async function start(t: TestContext) {
  const [realWall, realNow] = [Date.now, performance.now.bind(performance)]
  const time = { passedMs: 0, behindMs: 8 * hourMs }
  t.mock.method(Date, 'now', () => realWall() + time.passedMs)
  t.mock.method(performance, 'now', () => realNow() + time.passedMs)
  const fakes = await FakeNodes.start(1)
  t.after(() => fakes.close())
  const node = fakes.nodes[0]!
  const status = node.status.bind(node)
  node.status = () => ({ ...status(), timeMs: Date.now() - time.behindMs })
  const table = new SessionTable(new MemoryRows())
  node.onExecute = async ({ session }) => {
    const check = table.check(session!, Date.now() - time.behindMs, supportedLevel)
    if (check.kind === 'rejected') throw check.error
    return done
  }
  return { fakes, node, time }
}

describe('a client that has been idle', () => {
  it('writes soon after the cluster time has jumped', async t => {
    const { fakes, time } = await start(t)
    const client = await fakes.connect({ timeout: 1_000 })
    t.after(() => client.destroy())
    await client.set('a', '1')
    time.passedMs = 1_500
    time.behindMs = 0
    await client.set('a', '2')
  })

  it('writes after the cluster time has caught up, although it keeps no map', async t => {
    const { node, time } = await start(t)
    const nodes = new Nodes([node.address], 1_000, new AbortController().signal)
    t.after(() => nodes.close())
    const client = await nodes.client()
    await client.set('a', '1')
    time.passedMs = 2 * hourMs
    time.behindMs = 0
    await client.set('a', '2')
  })

  it('keeps the time that it has if no node sends a newer one', async t => {
    const { fakes, node, time } = await start(t)
    const client = await fakes.connect({ timeout: 1_000 })
    t.after(() => client.destroy())
    node.mapError = new RoundhouseError('NOT_READY', { why: 'for the test' })
    time.passedMs = 2 * hourMs
    await client.set('a', '1')
  })
})

describe('a client that connected before the node knew the cluster time', () => {
  it('asks again before it writes', async t => {
    const { fakes, node } = await start(t)
    const { status } = node
    node.status = () => ({ ...status(), timeMs: 0 })
    const client = await fakes.connect({ timeout: 1_000 })
    t.after(() => client.destroy())
    node.status = status
    await client.set('a', '1')
  })

  it('asks less and less often if the node never reports it', async t => {
    const { fakes, node, time } = await start(t)
    time.behindMs = 0
    const { status } = node
    let queries = 0
    node.status = () => {
      queries++
      return { ...status(), timeMs: 0 }
    }
    const client = await fakes.connect({ timeout: 1_000 })
    t.after(() => client.destroy())
    for (let i = 0; i < 50; i++, time.passedMs += 200) await client.set('a', '1')
    assert.ok(queries >= 5 && queries <= 15, `${queries} queries`)
  })
})
