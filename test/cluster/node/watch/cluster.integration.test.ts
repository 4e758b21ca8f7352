import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createConnection } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { type ClientReadableStream, credentials, type ServiceError, status } from '@grpc/grpc-js'
import {
  type WatchChange,
  WatchChange_Kind,
  WatchClient,
  WatchRequest,
  type WatchResponse,
} from '../../../../src/base/gen/roundhouse/v1/watch.ts'
import { errorInfoOf } from '../../../../src/base/net/grpc/error-info.ts'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { changeLimits } from '../../../../src/core/keyspace/watch/changes.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'

type Request = Parameters<typeof WatchRequest.fromPartial>[0]
const names = {
  [WatchChange_Kind.SET]: 'set',
  [WatchChange_Kind.DELETE]: 'delete',
  [WatchChange_Kind.EXPIRE]: 'expire',
}
const bytes = (text: string) => Buffer.from(text)
const key = (text: string): Request => ({ target: { $case: 'key', value: bytes(text) } })
const prefix = (text: string): Request => ({ target: { $case: 'prefix', value: bytes(text) } })

/** A watch on one node, as the protocol delivers it. */
class Watching {
  readonly changes: string[] = []
  readonly raw: (WatchChange & { readonly shard: number })[] = []
  readonly cursor = new Map<number, bigint>()
  readonly ended: Promise<ServiceError>
  readonly created: Promise<void>
  compacted = false
  /** Whether everything that arrived has been consumed. */
  isRead = false
  error: ServiceError | null = null
  progressed = 0
  private readonly client: WatchClient
  readonly call: ClientReadableStream<WatchResponse>
  private wake = () => {}

  constructor(address: string, request: Request) {
    this.client = new WatchClient(address, credentials.createInsecure())
    this.call = this.client.watch(WatchRequest.fromPartial({ values: true, ...request }))
    let isCreated = () => {}
    this.created = new Promise(resolve => {
      isCreated = resolve
    })
    this.call.on('data', ({ news: update }: WatchResponse) => {
      if (update?.$case === 'created') isCreated()
      if (update?.$case === 'progress') this.progressed++
      if (update?.$case === 'compacted') this.compacted = true
      if (update?.$case === 'changes') {
        const { shard, changes, place: position } = update.value
        for (const change of changes) {
          const { kind, key, value, type } = change
          const description = value === undefined ? (type === 'string' ? '' : ` ${type}`) : `=${value}`
          this.changes.push(`${names[kind]} ${key}${description}`)
          this.raw.push({ shard, ...change })
        }
        assert.ok(position >= (this.cursor.get(shard) ?? 0n))
        this.cursor.set(shard, position)
      } else if (typeof update?.value === 'object')
        for (const [shard, position] of Object.entries(update.value.places))
          this.cursor.set(Number(shard), position)
      this.wake()
    })
    this.call.on('end', () => {
      this.isRead = true
      this.wake()
    })
    this.ended = new Promise(resolve => {
      this.call.on('error', (error: ServiceError) => {
        this.error = error
        isCreated()
        this.wake()
        resolve(error)
      })
    })
  }

  get from(): { cursor: Record<number, bigint> } {
    return { cursor: Object.fromEntries(this.cursor) }
  }

  /**
   * The cursor for a client that must reread the keys. If grpc-js dropped the message with it, starting now is
   * equivalent.
   */
  get goOn(): { cursor: Record<number, bigint> } {
    return this.compacted ? this.from : { cursor: {} }
  }

  /** Whether the status has arrived, along with everything that precedes it. */
  get isOvertaken(): boolean {
    return this.isRead && this.error !== null && errorInfoOf(this.error.metadata)?.reason === 'COMPACTED'
  }

  async until(isDone: () => boolean, ms = 20_000): Promise<void> {
    const deadline = Date.now() + ms
    while (!isDone()) {
      if (Date.now() > deadline)
        assert.fail(
          `it saw ${JSON.stringify(this.changes.slice(-20))} of ${this.changes.length}, ${this.error}`,
        )
      await new Promise<void>(resolve => {
        this.wake = resolve
        setTimeout(resolve, 50)
      })
    }
  }

  async sees(...expected: string[]): Promise<void> {
    await this.until(() => this.changes.length >= expected.length)
    assert.deepEqual(this.changes, expected)
  }

  close(): void {
    setImmediate(() => {
      this.call.cancel()
      this.client.close()
    })
  }
}

function countBy<Item, Name>(items: readonly Item[], nameOf: (item: Item) => Name): Map<Name, number> {
  const counts = new Map<Name, number>()
  for (const item of items) counts.set(nameOf(item), (counts.get(nameOf(item)) ?? 0) + 1)
  return counts
}

/** Checks that each shard's indexes increase and that the numbers within an entry are consecutive. */
function checkOrder(raw: Watching['raw']): void {
  const last = new Map<number, { readonly index: bigint; readonly number: number }>()
  for (const { shard, index, number } of raw) {
    const before = last.get(shard)
    assert.ok(
      before === undefined || index > before.index || (index === before.index && number > before.number),
      `shard ${shard}: ${index}.${number} after ${before?.index}.${before?.number}`,
    )
    last.set(shard, { index, number })
  }
}

describe('watches on a cluster', () => {
  let cluster: Cluster
  let client: Client
  const open = new Set<Watching>()
  const watch = async (node: number, request: Request) => {
    const created = new Watching(cluster.addresses[node]!, request)
    open.add(created)
    await created.created
    return created
  }
  before(async () => {
    cluster = await startCluster({ nodes: 4, shardCount: 8, settings: { cleanup_interval: '500ms' } })
    client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
  })
  after(async () => {
    for (const each of open) each.close()
    await client.destroy()
    await cluster.stop()
  })

  it('show later changes through every node, whichever node holds the key', async () => {
    await client.set('{k}one', 'before')
    const all = await Promise.all([0, 1, 2, 3].map(node => watch(node, key('{k}one'))))
    const ofPrefix = await Promise.all([0, 1, 2, 3].map(node => watch(node, prefix('{k}'))))
    await client.set('{k}one', '1')
    await client.set('{k}two', 'x')
    await client.hset('{k}hash', { f: 1 })
    await client.del('{k}one')
    await client.set('{k}one', '2', { px: 20 })
    for (const each of all) await each.sees('set {k}one=1', 'delete {k}one', 'set {k}one=2', 'expire {k}one')
    for (const each of ofPrefix) {
      await each.sees(
        ...[
          'set {k}one=1',
          'set {k}two=x',
          'set {k}hash hash',
          'delete {k}one',
          'set {k}one=2',
          'expire {k}one',
        ],
      )
      checkOrder(each.raw)
      assert.equal(each.cursor.size, 1)
    }
  })

  it('show each shard in order, and resume from a cursor on any node without duplicates or gaps', async () => {
    const start = await watch(0, prefix('many:'))
    assert.equal(start.cursor.size, 8)
    const written: string[] = []
    const write = async (from: number, to: number) => {
      await Promise.all(
        Array.from({ length: to - from }, async (_, i) => {
          await client.set(`many:${from + i}`, `${from + i}`)
          written.push(`set many:${from + i}=${from + i}`)
        }),
      )
    }
    const seen: string[] = []
    let at = start
    for (let round = 0; round < 6; round++) {
      const writing = write(round * 100, round * 100 + 100)
      await at.until(() => at.changes.length >= 20)
      at.close()
      await new Promise(resolve => setImmediate(resolve))
      seen.push(...at.changes)
      checkOrder(at.raw)
      at = await watch((round + 1) % 4, { ...prefix('many:'), ...at.from })
      await writing
    }
    await at.until(() => seen.length + at.changes.length >= 600)
    seen.push(...at.changes)
    assert.deepEqual(seen.sort(), written.sort())
  })

  it('resume from the revision in a reply', async () => {
    await client.set('rev', '1')
    const { revision } = await client.execute('GET', 'rev')
    await client.set('rev', '2')
    const after = await watch(1, { ...key('rev'), revision: BigInt(revision) })
    await after.sees('set rev=2')
    const ofPrefix = await watch(1, { ...prefix('rev'), revision: BigInt(revision) })
    assert.equal((await ofPrefix.ended).code, status.INVALID_ARGUMENT)
  })

  it('report their position while idle', async () => {
    const idle = await watch(2, { ...key('idle'), progressMs: 100 })
    const [[shard, position]] = [...idle.cursor] as [[number, bigint]]
    const other = `idle{idle}`
    for (let i = 0; i < 5; i++) await client.set(other, i)
    await idle.until(() => idle.progressed >= 2 && idle.cursor.get(shard)! >= position + 5n)
    assert.deepEqual(idle.changes, [])
  })

  it('reject a cursor that has the wrong shards or is ahead of them', async () => {
    const rejection = async (request: Request, text: RegExp) => {
      const { code, details } = await (await watch(0, request)).ended
      assert.equal(code, status.INVALID_ARGUMENT)
      assert.match(details, text)
    }
    await rejection({}, /a key or a prefix/)
    await rejection({ ...prefix('x'), cursor: { 0: 1n } }, /cursor without shard 1/)
    await rejection({ ...key('x'), cursor: { 9: 1n } }, /shards 0 to 7/)
    await rejection({ ...prefix('{x}'), revision: 10n ** 9n }, /from another cluster/)
    await rejection(key(''), /empty key/)
    await rejection({ ...key('x'), progressMs: 3 }, /100 to 600000/)
  })

  it('deliver long entries in parts that end at the entry boundary', async () => {
    const whole = await watch(3, prefix('{long}'))
    const value = 'v'.repeat(4_000)
    const fields = Object.fromEntries(Array.from({ length: 400 }, (_, i) => [`{long}${i}`, value]))
    const parts: boolean[] = []
    whole.call.on('data', ({ news: update }: WatchResponse) => {
      if (update?.$case === 'changes') parts.push(update.value.isCut)
    })
    await client.mset(fields)
    await whole.until(() => whole.changes.length >= 400)
    assert.equal(new Set(whole.raw.map(each => each.index)).size, 1)
    assert.ok(parts.length > 2, `${parts.length} parts`)
    assert.deepEqual(parts, [...parts.slice(1).map(() => true), false])
    checkOrder(whole.raw)
  })

  it('notify a reader that fell too far behind, and say where to resume', { timeout: 180_000 }, async t => {
    // The nodes are in this process.
    const { changesMax, scaleMax } = changeLimits
    Object.assign(changeLimits, { changesMax: 1_600, scaleMax: 1 })
    t.after(() => Object.assign(changeLimits, { changesMax, scaleMax }))
    const slow = await watch(0, prefix('{slow}'))
    const ofEntry = 500
    const write = (entry: number) =>
      client.mset(
        Object.fromEntries(
          Array.from({ length: ofEntry }, (_, i) => [`{slow}${'x'.repeat(200)}${i}`, entry] as const),
        ),
      )
    // Buffers between the ring and the reader absorb some lag, so the pause doubles until the reader is overtaken.
    for (let entries = 0, paused = 12; !slow.isOvertaken; paused *= 2) {
      slow.call.pause()
      for (let i = 0; i < paused; i++) await write(++entries)
      slow.call.resume()
      const hasAll = () => slow.changes.length === entries * ofEntry
      await slow.until(() => slow.isOvertaken || hasAll(), 60_000)
    }
    assert.equal(slow.error!.code, status.OUT_OF_RANGE)
    checkOrder(slow.raw)
    // Entries are whole. Only the last may be incomplete, if grpc-js dropped its end along with the final message.
    const whole = [...countBy(slow.raw, each => each.index).values()].slice(
      0,
      slow.compacted ? undefined : -1,
    )
    assert.ok(
      whole.every(count => count === ofEntry),
      `${whole}`,
    )
    // Another node may retain fewer changes than the one that gave the cursor. It then returns a new cursor.
    let again = await watch(1, { ...prefix('{slow}'), ...slow.goOn })
    for (let last = 1; ; last++) {
      const { changes } = again
      const isSeen = () => changes.at(-1) === `set {slow}last=${last}`
      await client.set('{slow}last', last)
      await again.until(() => isSeen() || again.isOvertaken)
      if (isSeen()) break
      assert.ok(last < 10, 'it is overtaken again and again, and nobody writes')
      again = await watch(1, { ...prefix('{slow}'), ...again.goOn })
    }
  })

  it('outlast a flush of another database on every node', async () => {
    const other = await connect({ addresses: cluster.addresses, database: 2, timeout: 20_000 })
    await other.mset(Object.fromEntries(Array.from({ length: 300 }, (_, i) => [`cache:${i}`, i])))
    const nodes = [0, 1, 2, 3]
    const own = await Promise.all(nodes.map(node => watch(node, prefix('config:'))))
    const flushed = await Promise.all(nodes.map(node => watch(node, { ...prefix(''), database: 2 })))
    await other.execute('FLUSHDB')
    await other.close()
    for (const each of flushed) assert.equal((await each.ended).code, status.OUT_OF_RANGE)
    await client.set('config:a', 1)
    for (const each of own) await each.sees('set config:a=1')
  })

  it('resume on a restarted node with the changes that other nodes retain', async () => {
    const first = await watch(0, prefix('kept:'))
    const { from } = first
    for (let i = 0; i < 50; i++) await client.set(`kept:${i}`, i)
    await first.until(() => first.changes.length >= 50)
    const quiet = await watch(0, { ...key('{quiet}'), progressMs: 600_000 })
    await Promise.all([client.set('{quiet}other', 1), client.set('{quiet}other', 2)])
    const { revision } = await client.execute('GET', '{quiet}other')
    const sibling = await watch(0, prefix('{quiet}'))
    await client.set('{quiet}other', 3)
    await sibling.sees('set {quiet}other=3')
    await cluster.nodes[0]!.stop()
    assert.equal((await first.ended).code, status.UNAVAILABLE)
    // A stopping node sends the cursor that a quiet watch has reached.
    await quiet.until(() => [...quiet.cursor.values()][0]! > BigInt(revision))
    await cluster.nodes[0]!.start()
    await cluster.settled()
    // The restarted node's rings are empty at startup, but the others still have the changes.
    const second = await watch(0, { ...prefix('kept:'), ...from })
    await second.until(() => second.changes.length >= 50)
    assert.deepEqual(second.changes.sort(), first.changes.sort())
    checkOrder(second.raw)
  })

  it('end with a retryable error on a node that has lost its leaders, as all other waits for data do', async () => {
    const address = cluster.addresses[0]!
    const [host, port] = address.split(':')
    const events = async (path: string) => {
      const response = await fetch(`http://${address}${path}`, { headers: { accept: 'text/event-stream' } })
      return { text: response.text() }
    }
    const blocked = (line: string) => {
      const socket = createConnection(Number(port), host).setEncoding('latin1')
      socket.write(`${line}\r\n`)
      return once(socket, 'data').finally(() => socket.destroy())
    }
    await client.streams.create('quiet')
    const streams = [await events('/watch?prefix=quiet'), await events('/streams/quiet/records')]
    const replies = [blocked('BLPOP quiet:list 0'), blocked('XREAD BLOCK 0 STREAMS quiet:stream 0')]
    const watches = await Promise.all([0, 1, 2, 3, 4, 5, 6, 7].map(i => watch(0, key(`quiet:${i}`))))
    await Promise.all(cluster.nodes.slice(1).map(node => node.stop()))
    for (const each of watches) assert.equal(errorInfoOf((await each.ended).metadata)?.reason, 'NO_LEADER')
    for (const { text } of streams)
      assert.match(await text, /event: unavailable\ndata: {"code":"NO_LEADER".*\nid: \d/)
    for (const reply of replies) assert.match(String(await reply), /^-CLUSTERDOWN/)
  })
})
