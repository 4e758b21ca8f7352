import '../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { after, before, describe, it } from 'node:test'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { WatchChange, type WatchRequest, WatchResponse } from '../../../src/base/gen/roundhouse/v1/watch.ts'
import { statusOf } from '../../../src/base/net/grpc/status.ts'
import type { Engine } from '../../../src/client/core/engine.ts'
import {
  CallError,
  type Client,
  CompactedError,
  type WatchEvent,
  type Watcher,
} from '../../../src/client/entry.ts'
import { WatchState } from '../../../src/client/watch/state.ts'
import { Watcher as WatcherOf, type WatcherOptions } from '../../../src/client/watch/watch.ts'
import type { WatchResult } from '../../../src/cluster/node/watch/ports.ts'
import type { Cluster } from '../../../src/testing.ts'
import { until } from '../../wire/grpc/harness.ts'
import { count, FakeNodes } from '../fake-nodes.ts'
import { connect, startCluster } from '../setup.ts'
import { changed, reported } from '../watch-messages.ts'

const text = ({ kind, key, value }: WatchEvent<string>) =>
  `${kind} ${key}${value === null ? '' : `=${value}`}`

/** Reads `count` events. */
async function take(watcher: Watcher<string>, count: number): Promise<string[]> {
  const found: string[] = []
  for await (const event of watcher) {
    found.push(text(event))
    if (found.length === count) break
  }
  return found
}

describe('the receive buffer of a watch', () => {
  const changes = (
    position: number,
    isPartial: boolean,
    ...indexes: readonly [index: number, number: number][]
  ) =>
    WatchResponse.fromPartial({
      news: {
        $case: 'changes',
        value: {
          shard: 1,
          place: BigInt(position),
          isCut: isPartial,
          changes: indexes.map(([index, number]) =>
            WatchChange.fromPartial({ index: BigInt(index), number }),
          ),
        },
      },
    })
  const shown = (state: WatchState, message: WatchResponse) =>
    state.take(message).map(({ index, number, position }) => `${index}.${number} ${position}`)

  it('yields whole entries, each with the position after it', () => {
    const state = new WatchState({ 1: 3, 2: 7 })
    assert.deepEqual(shown(state, changes(9, false, [4, 0], [4, 1], [5, 0])), ['4.0 null', '4.1 4', '5.0 9'])
    assert.deepEqual(state.cursor, { 1: 9, 2: 7 })
  })

  it('holds back an incomplete entry, and discards it if the call is interrupted', () => {
    const state = new WatchState({ 1: 3 })
    assert.deepEqual(shown(state, changes(4, true, [4, 0], [5, 0])), ['4.0 4'])
    assert.deepEqual(shown(state, changes(4, true, [5, 1])), [])
    assert.deepEqual(state.cursor, { 1: 4 })
    state.broken()
    assert.deepEqual(shown(state, changes(4, true, [5, 0])), [])
    assert.deepEqual(shown(state, changes(6, false, [5, 1])), ['5.0 null', '5.1 6'])
    assert.deepEqual(state.cursor, { 1: 6 })
  })
})

/** Scripts a sequence of calls, each of which delivers its messages and ends with its status. */
function scripted(calls: readonly (readonly [messages: readonly WatchResponse[], cause: RoundhouseError])[]) {
  const requests: WatchRequest[] = []
  const watch = (request: WatchRequest) => {
    const [messages, cause] = calls[requests.length]!
    requests.push(request)
    const call = new Readable({ objectMode: true, read: () => {} })
    // As in grpc-js, the status arrives while messages are still buffered.
    setImmediate(() => {
      for (const message of messages) call.push(message)
      call.push(null)
      call.emit('error', Object.assign(new Error(cause.message), statusOf(cause)))
    })
    return Object.assign(call, { cancel: () => call })
  }
  const open = (_service: unknown, _method: unknown, request: WatchRequest) => watch(request)
  const link = { address: 'node', open, suspect: () => {}, timedOut: () => {} }
  const engine = {
    watching: () => true,
    unwatch: () => {},
    nodes: { nodeFor: async () => link },
  } as unknown as Engine
  const watcher = (from: WatcherOptions<string>['from']) =>
    new WatcherOf<string>({
      engine,
      from,
      key: null,
      prefix: Buffer.alloc(0),
      hasValues: true,
      timeoutMs: 20_000,
      signal: null,
      decode: bytes => bytes.toString(),
    })
  return { requests, watcher }
}

describe('a watch that fell behind', () => {
  const change = (index: number) => changed(index, 'string')
  const compacted = new RoundhouseError('COMPACTED', { shard: 0, after: 5, start: 8, cursor: '0:9,1:4' })
  const stopped = new RoundhouseError('SHUTTING_DOWN', {})
  const requested = (requests: readonly WatchRequest[]) =>
    requests.map(({ cursor, revision }) => revision ?? cursor)
  /** Returns the events of the watch and the error that ended it. */
  const endOf = async (watcher: Watcher<string>) => {
    const given: string[] = []
    try {
      for await (const event of watcher) given.push(`${event.revision} ${text(event)}`)
      return { given }
    } catch (error) {
      assert.ok(error instanceof CompactedError, `${error}`)
      assert.match(error.message, /COMPACTED/)
      assert.deepEqual(watcher.cursor, error.cursor)
      return { given, cursor: error.cursor }
    }
  }

  it('ends with the cursor of its last message', async () => {
    const { requests, watcher } = scripted([
      [[reported('created', 3, 3), change(5), reported('compacted', 9, 4)], compacted],
    ])
    assert.deepEqual(await endOf(watcher(null)), { given: ['5 set a'], cursor: { 0: 9, 1: 4 } })
    assert.deepEqual(requested(requests), [{}])
  })

  it('requests a resume cursor if the last message was lost before the status', async () => {
    const { requests, watcher } = scripted([
      [[reported('created', 3, 3), change(5)], compacted],
      [[], stopped],
      [[reported('created', 11, 4)], stopped],
    ])
    assert.deepEqual(await endOf(watcher(null)), { given: ['5 set a'], cursor: { 0: 11, 1: 4 } })
    assert.deepEqual(requested(requests), [{}, {}, {}])
  })

  it('also requests one if its starting cursor or revision was already too old', async () => {
    for (const [from, first] of [
      [
        { 0: 1, 1: 2 },
        { 0: 1n, 1: 2n },
      ],
      [1, 1n],
    ] as const) {
      const { requests, watcher } = scripted([
        [[], compacted],
        [[reported('created', 11, 4), reported('progress', 12)], stopped],
      ])
      assert.deepEqual(await endOf(watcher(from)), { given: [], cursor: { 0: 11, 1: 4 } })
      assert.deepEqual(requested(requests), [first, {}])
    }
  })

  it('gets the error if its node fails between the message and the status', async () => {
    const { requests, watcher } = scripted([
      [[reported('created', 3, 3), change(5), reported('compacted', 9, 4)], stopped],
    ])
    assert.deepEqual(await endOf(watcher(null)), { given: ['5 set a'], cursor: { 0: 9, 1: 4 } })
    assert.deepEqual(requested(requests), [{}])
  })

  it('gets the error however many messages are buffered for its reader', async () => {
    const nodes = await FakeNodes.start(1)
    const [node] = nodes.nodes
    const { watches } = node!
    const client = await nodes.connect({ timeout: 20_000 })
    try {
      // This is more than grpc-js buffers for a paused reader, and less than the connection window.
      const last = 60
      let index = 7
      watches.onNext = (): WatchResult | Error | null => {
        if (watches.opened.length > 1) return null
        if (index === last) {
          watches.position = 100
          return compacted
        }
        const entry = { index: ++index, number: 0, key: 'a', kind: 'set', type: 'string', timeMs: 5 } as const
        return { kind: 'changes', shard: 0, position: index, changes: [{ ...entry, value: null }] }
      }
      const watcher = client.watch({ prefix: '' })
      await watcher.ready()
      await until('the node has ended it', () => index === last && watches.open_.size === 0)
      node!.onExecute = async () => count(0)
      // A round trip on the same connection ensures that the status has arrived.
      await client.exists('a')
      const { given, cursor } = await endOf(watcher)
      assert.deepEqual(
        given,
        given.map((_, i) => `${8 + i} set a`),
      )
      assert.deepEqual(cursor, { 0: 100 })
      assert.deepEqual(
        watches.opened.map(({ from }) => from),
        [null, null],
      )
    } finally {
      await client.destroy()
      await nodes.close()
    }
  })
})

describe('a watch in the client', () => {
  let cluster: Cluster
  let client: Client
  before(async () => {
    cluster = await startCluster({ nodes: 1 })
    client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
  })
  after(async () => {
    await client.destroy()
    await cluster.stop()
  })

  it('reports an expiry without waiting for the periodic sweep', { timeout: 30_000 }, async t => {
    const idle = await startCluster({ nodes: 2, settings: { cleanup_interval: '1h' } })
    const own = await connect({ addresses: idle.addresses, timeout: 20_000 })
    t.after(async () => {
      await own.destroy()
      await idle.stop()
    })
    const watcher = own.watch({ prefix: 'lease:' })
    await watcher.ready()
    for (let i = 0; i < 8; i++) await own.set(`lease:${i}`, 'v', { px: 100 })
    assert.equal((await take(watcher, 16)).filter(event => event.startsWith('expire')).length, 8)
  })

  it('delivers the writes acknowledged after it was ready, and resumes from its cursor', async () => {
    await client.set('a', 'before')
    const watcher = client.watch({ key: 'a' })
    await watcher.ready()
    await client.set('a', '1')
    await client.del('a')
    assert.deepEqual(await take(watcher, 1), ['set a=1'])
    const next = client.watch({ key: 'a', from: watcher.cursor })
    assert.deepEqual(await take(next, 1), ['delete a'])
    const written = JSON.stringify(next.cursor)
    await client.set('a', '2')
    const { revision } = await client.execute('SET', 'a', '3')
    assert.deepEqual(await take(client.watch({ key: 'a', from: JSON.parse(written) }), 2), [
      'set a=2',
      'set a=3',
    ])
    const [[shard, position]] = Object.entries(next.cursor) as [[string, number]]
    assert.deepEqual(await take(client.watch({ key: 'a', from: `${shard}:${position}` }), 1), ['set a=2'])
    await client.set('a', '4')
    assert.deepEqual(await take(client.watch({ key: 'a', from: revision }), 1), ['set a=4'])
  })

  it('reports the details of a change, as bytes on request', async () => {
    const watcher = client.buffers.watch({ prefix: '{bytes}' })
    const lean = client.watch({ prefix: '{bytes}', values: false })
    await Promise.all([watcher.ready(), lean.ready()])
    await client.mset({ '{bytes}a': Buffer.from([0xff]), '{bytes}b': 'x' })
    const events: WatchEvent<Buffer>[] = []
    for await (const event of watcher) if (events.push(event) === 2) break
    const [first, second] = events as [WatchEvent<Buffer>, WatchEvent<Buffer>]
    assert.deepEqual([first.key, first.value], [Buffer.from('{bytes}a'), Buffer.from([0xff])])
    assert.deepEqual([first.number, second.number], [0, 1])
    assert.equal(first.revision, second.revision)
    assert.ok(Math.abs(first.timestampMs - Date.now()) < 60_000)
    assert.deepEqual(await take(lean, 1), ['set {bytes}a'])
    // One change of the entry was not delivered, so the cursor is before the entry.
    const again = client.watch({ prefix: '{bytes}', from: lean.cursor, values: false })
    assert.deepEqual(await take(again, 2), ['set {bytes}a', 'set {bytes}b'])
  })

  it('ends when it is closed, when its client is, or with an AbortError', async () => {
    const ended = async (watcher: Watcher<string>, end: () => unknown) => {
      await watcher.ready()
      const all = take(watcher, 100)
      end()
      return all
    }
    const closing = client.watch({ prefix: 'end' })
    assert.deepEqual(await ended(closing, () => closing.close()), [])
    const other = await connect(cluster.addresses)
    assert.deepEqual(await ended(other.watch({ prefix: 'end' }), () => other.close()), [])
    await assert.rejects(take(other.watch({ prefix: 'end' }), 1), { code: 'CLOSED' })
    const controller = new AbortController()
    const aborting = ended(client.watch({ prefix: 'end', signal: controller.signal }), () =>
      controller.abort(),
    )
    await assert.rejects(aborting, { name: 'AbortError', code: 'ABORTED' })
  })

  it('rejects invalid options', async () => {
    assert.throws(() => client.watch({} as { key: string }), TypeError)
    assert.throws(() => client.watch({ key: 'a', from: 'yesterday' }), /the cursor of a watch/)
    assert.throws(() => client.watch({ prefix: 'a', from: 12 }), /the cursor of a watch/)
    await assert.rejects(client.watch({ key: 'a', from: { 99: 1 } }).ready(), (error: CallError) => {
      assert.ok(error instanceof CallError)
      return error.code === 'INVALID_ARGUMENT'
    })
  })

  it('continues after a restart of the only node, which was sweeping other keys', async t => {
    const alone = await startCluster({ nodes: 1 })
    const own = await connect({ addresses: alone.addresses, timeout: 20_000 })
    t.after(async () => {
      await own.destroy()
      await alone.stop()
    })
    const watcher = own.watch({ key: 'kept' })
    await watcher.ready()
    const seen = take(watcher, 1)
    const keys = Array.from({ length: 8_000 }, (_, i) => `{kept}other${i}`)
    const first = own.watch({ key: '{kept}first' })
    await first.ready()
    const script = "for _, key in ipairs(KEYS) do redis.call('set', key, '', 'px', 200) end"
    await own.eval(script, ['{kept}first', ...keys])
    // Keys expire in the order of their names, so the sweeps of the others have only begun.
    await take(first, 2)
    await alone.nodes[0]!.stop()
    await alone.nodes[0]!.start()
    await own.set('kept', 1)
    assert.deepEqual(await seen, ['set kept=1'])
  })

  it('resumes automatically after a node outage, and fails if the missed changes are gone', async () => {
    const old = client.watch({ prefix: 'on:' })
    await old.ready()
    const { cursor } = old
    const watcher = client.watch({ prefix: 'on:' })
    await watcher.ready()
    const seen = take(watcher, 20)
    for (let i = 0; i < 10; i++) await client.set(`on:${i}`, i)
    for (const node of cluster.nodes) {
      await node.stop()
      await node.start()
      // A restarted node has no changes from before its start, so the watch must get past that before it may need this node.
      const present = client.watch({ prefix: 'on:' })
      await present.ready()
      const positions = Object.entries(present.cursor)
      present.close()
      await until('the watch is current', () =>
        positions.every(([shard, position]) => watcher.cursor[Number(shard)]! >= position),
      )
    }
    for (let i = 10; i < 20; i++) await client.set(`on:${i}`, i)
    assert.deepEqual((await seen).sort(), Array.from({ length: 20 }, (_, i) => `set on:${i}=${i}`).sort())
    // Change rings do not survive a node restart.
    const late = client.watch({ prefix: 'on:', from: cursor })
    const error = await take(late, 100).catch((error: unknown) => error)
    assert.ok(error instanceof CompactedError)
    assert.deepEqual(Object.keys(error.cursor), Object.keys(cursor))
    const again = client.watch({ prefix: 'on:', from: error.cursor })
    await again.ready()
    await client.set('on:last', 1)
    assert.deepEqual(await take(again, 1), ['set on:last=1'])
    old.close()
  })
})
