import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { parseCursor } from '../../../../src/base/api/watch-cursor.ts'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { turnLimits } from '../../../../src/base/lib/turn-budget.ts'
import { parsePeerRequest } from '../../../../src/cluster/node/peer-methods.ts'
import type { Call, CallResult } from '../../../../src/cluster/node/ports.ts'
import { WaitingPops } from '../../../../src/cluster/node/pubsub/waiting-pops.ts'
import type { OpenWatch, WatchOptions } from '../../../../src/cluster/node/watch/ports.ts'
import { patienceLimits } from '../../../../src/cluster/node/watch/watch.ts'
import { Watches, watchLimits } from '../../../../src/cluster/node/watch/watches.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import { MemoryRows } from '../../../../src/core/keyspace/rows/memory-rows.ts'
import { encodeHeader, prefixes } from '../../../../src/core/keyspace/rows/rows.ts'
import { type Change, ChangeRing, changeLimits } from '../../../../src/core/keyspace/watch/changes.ts'
import { targetOf } from '../../../support/call-target.ts'
import { fixedSharding } from '../../../support/fixed-sharding.ts'
import { ManualClock, settle } from '../../../support/manual-clock.ts'
import { WorkClock } from '../../../support/work-clock.ts'

const rows = new MemoryRows()
const shard = 0
const many = 1_000_000
/** In the log, a flush of database 2. */
const flushOfOther = 'flush'

interface Copy {
  readonly group: number
  readonly halted: null
  readonly changes: ChangeRing
  revision: number
}

/** Nodes that share one shard. The test writes the log and controls how far each replica has applied it. */
class Bench {
  readonly clock = Object.assign(new ManualClock(), { immediately: queueMicrotask })
  /** What each entry sets, from index 1 on. */
  readonly log: (readonly string[])[] = []
  readonly copies: (Copy | null)[] = [null, null, null]
  readonly isPartial = [false, false, false]
  readonly isSilent = [false, false, false]
  readonly contact: ('local' | 'bypassed' | 'lost')[] = ['local', 'local', 'local']
  touched = 0
  requested = 0
  hasLeader = true
  readonly nodes: readonly Watches[] = [0, 1, 2].map(
    self =>
      new Watches({
        host: {
          readable: () => (this.copies[self] as Replica | null) ?? null,
          all: () => this.copies.filter(each => each !== null) as unknown as Iterable<Replica>,
          touch: () => this.touched++,
        },
        contact: {
          check: () => (this.contact[self] === 'lost' ? new RoundhouseError('NO_LEADER', { shard }) : null),
          isBypassed: () => this.contact[self] === 'bypassed',
          isAvoided: () => false,
        },
        peers: {
          request: async (address, _method, body) => {
            this.requested++
            const other = Number(address)
            await settle()
            if (this.isPartial[other]) throw new Error('cut off')
            const response = await this.nodes[other]!.serveRead(
              parsePeerRequest('WATCH.READ', body),
              `${self}`,
            )
            if (this.isPartial[other]) throw new Error('cut off')
            return JSON.stringify(response)
          },
        },
        clock: this.clock,
        router: targetOf(async () => {
          if (!this.hasLeader) throw new RoundhouseError('NO_LEADER', { shard })
          const revision = Math.max(...this.copies.map(each => each?.revision ?? 0))
          return { reply: { kind: 'count', count: 0 }, revision, lagMs: 0 }
        }),
        sharding: fixedSharding(1),
        candidates: () => [0, 1, 2].filter(each => each !== self && this.copies[each] !== null).map(String),
        addressOf: node => node,
        isSilent: node => this.isSilent[Number(node)]!,
        timeoutMsMax: 1_000,
        ringsBytesMax: changeLimits.bytesMin,
      }),
  )

  /** Creates a replica that starts at `revision`. */
  createReplica(node: number, revision: number): void {
    const changes = new ChangeRing()
    changes.reset(revision)
    this.copies[node] = { group: shard, halted: null, changes, revision }
    this.nodes[node]!.progressed(this.copies[node] as unknown as Replica)
  }

  write(...keys: string[]): number {
    this.log.push(keys)
    return this.log.length
  }

  /** Makes the replica apply up to `count` of its missing entries. Like a real one, it waits while its ring is full. */
  apply(node: number, count = many): void {
    const copy = this.copies[node]
    if (copy == null) return
    for (; count > 0 && copy.revision < this.log.length && !copy.changes.isFull; count--) {
      const index = copy.revision + 1
      copy.changes.startOperation(index, index, false)
      for (const key of this.log[index - 1]!) {
        if (key === flushOfOther) {
          copy.changes.noteGap(2, index)
          continue
        }
        const header = encodeHeader({
          type: 'string',
          revision: index,
          expiresAtMs: null,
          value: fromUtf8(key),
        })
        copy.changes.note(prefixes.header + key, header, rows)
      }
      copy.revision = index
    }
    this.nodes[node]!.progressed(copy as unknown as Replica)
  }

  open(
    node: number,
    request: Partial<WatchOptions> | string,
    from: WatchOptions['from'] = null,
  ): Promise<OpenWatch> {
    const target = typeof request === 'string' ? { prefix: fromUtf8(request) } : request
    return this.nodes[node]!.open({ key: null, prefix: null, from, ...target })
  }

  /** Waits until the long polls of the mirrors have arrived. */
  async connect(): Promise<void> {
    for (let i = 0; i < 5; i++) await settle()
  }

  async all(watch: OpenWatch): Promise<string[]> {
    const found: string[] = []
    for (;;) {
      const update = await watch.next(many, 0)
      if (update.kind === 'idle') return found
      found.push(...update.changes.map(text))
    }
  }
}

const text = ({ index, number, key }: Change) => `${index}.${number} ${key}`

describe('watches of a node', () => {
  it('take turns after a write that wakes them all, and share its changes', async () => {
    const bench = new Bench()
    const clock = new WorkClock()
    Object.assign(bench.clock, { now: clock.now, idleMs: clock.idleMs, immediately: clock.immediately })
    bench.createReplica(0, 0)
    const received: (readonly Change[])[] = []
    for (let i = 0; i < 300; i++)
      void (await bench.open(0, '')).next(many, many).then(update => {
        if (update.kind === 'changes') received.push(update.changes)
        clock.work(0.25)
      })
    await clock.runTurns()
    bench.write(...Array.from({ length: 1_000 }, (_, i) => `${i}`))
    bench.apply(0)
    const turns = await clock.runTurns()
    assert.ok(clock.now() - turns.reduce((sum, ms) => sum + ms, 0) < turnLimits.ms)
    assert.ok(turns.length > 5 && Math.max(...turns) < 1.2 * turnLimits.ms, turns.join())
    assert.deepEqual([received.length, new Set(received).size, received[0]!.length], [300, 1, 1_000])
  })

  it('receive matching changes when they are applied', async () => {
    const bench = new Bench()
    bench.createReplica(0, 0)
    bench.write('a')
    bench.apply(0)
    const ofKey = await bench.open(0, { key: fromUtf8('a') })
    const ofPrefix = await bench.open(0, 'a')
    const next = ofPrefix.next(many, many)
    bench.write('b')
    bench.write('ab', 'b')
    bench.apply(0)
    const update = await next
    assert.ok(update.kind === 'changes')
    assert.deepEqual([update.changes.map(text), update.position], [['3.0 ab'], 3])
    bench.write('a', 'ab')
    bench.apply(0)
    assert.deepEqual(await bench.all(ofPrefix), ['4.0 a', '4.1 ab'])
    assert.deepEqual(await bench.all(ofKey), ['4.0 a'])
    bench.write('b')
    bench.apply(0)
    assert.deepEqual([...ofKey.cursor], [[0, 5]])
    assert.equal(bench.requested, 0)
    ofKey.close()
    ofPrefix.close()
    assert.equal(bench.nodes[0]!.size, 0)
  })

  it('start after all acknowledged writes, even if their replica lags', async () => {
    const bench = new Bench()
    bench.createReplica(0, 0)
    bench.createReplica(1, 0)
    bench.write('old')
    bench.apply(1)
    const watch = await bench.open(0, '')
    bench.write('new')
    bench.apply(0)
    assert.deepEqual(await bench.all(watch), ['2.0 new'])
  })

  it('report idleness after the requested time', async () => {
    const bench = new Bench()
    bench.createReplica(0, 0)
    const watch = await bench.open(0, '')
    const next = watch.next(many, 100)
    await bench.clock.pass(100)
    assert.deepEqual(await next, { kind: 'idle' })
  })

  it('fetch changes older than their ring from other nodes, and fail with COMPACTED if no node has them', async () => {
    const bench = new Bench()
    bench.createReplica(1, 0)
    bench.write('a')
    bench.write('b')
    bench.apply(1)
    bench.createReplica(0, 2)
    bench.write('c')
    bench.apply(0)
    const watch = await bench.open(0, '', new Map([[0, 0]]))
    const all = bench.all(watch)
    await bench.clock.pass(10)
    assert.deepEqual(await all, ['1.0 a', '2.0 b', '3.0 c'])
    bench.createReplica(1, 3)
    const late = await bench.open(0, '', new Map([[0, 1]]))
    const error = await late.next(many, 0).catch(error => error)
    assert.equal(error.code, 'COMPACTED')
    assert.deepEqual(error.facts, { shard: 0, after: 1, start: 2, cursor: '0:3' })
    assert.deepEqual([...late.cursor], [[0, 3]])
    assert.deepEqual(parseCursor(error.facts.cursor), { 0: 3 })
  })

  it('do not report changes as lost when they are only unreachable', async () => {
    const bench = new Bench()
    bench.createReplica(1, 0)
    bench.write('a')
    bench.apply(1)
    bench.createReplica(0, 1)
    bench.isPartial[1] = true
    const watch = await bench.open(0, '', new Map([[0, 0]]))
    const all = bench.all(watch)
    await bench.clock.pass(100)
    bench.isPartial[1] = false
    await bench.clock.pass(10_000)
    assert.deepEqual(await all, ['1.0 a'])
  })

  it('switch to another node’s replica when the one that they follow is partitioned', async () => {
    const bench = new Bench()
    bench.createReplica(1, 0)
    bench.createReplica(2, 0)
    const watch = await bench.open(0, 'a')
    const next = watch.next(many, many)
    await bench.clock.pass(100)
    bench.write('a')
    bench.apply(2)
    bench.isSilent[1] = true
    await bench.clock.pass(watchLimits.pollMs + watchLimits.retryMs.min)
    assert.equal((await next).kind, 'changes')
  })

  it('follow a remote replica if there is no local one, with one request for all watches', async () => {
    const bench = new Bench()
    bench.createReplica(1, 0)
    const watches = await Promise.all([bench.open(0, 'a'), bench.open(0, 'a'), bench.open(0, 'b')])
    const next = watches.map(each => each.next(many, many))
    await settle()
    await bench.clock.pass(100)
    const before = bench.requested
    assert.ok(before <= 3, `${before} questions`)
    bench.write('a', 'b')
    bench.apply(1)
    for (const each of await Promise.all(next)) assert.equal(each.kind, 'changes')
    await bench.clock.pass(60_000)
    assert.ok(bench.requested - before <= 5, `${bench.requested - before} questions in a minute`)
    // The node gets its own replica.
    bench.createReplica(0, 1)
    await bench.clock.pass(60_000)
    const requested = bench.requested
    bench.write('a')
    bench.apply(0)
    assert.deepEqual(await bench.all(watches[0]!), ['2.0 a'])
    assert.equal(bench.requested, requested)
  })

  it('advance their cursor past remote entries without changes if they are prompt', async () => {
    for (const isPrompt of [false, true]) {
      const bench = new Bench()
      bench.createReplica(1, 0)
      const watch = await bench.open(0, { prefix: fromUtf8(''), isPrompt })
      void watch.next(many, many)
      await bench.connect()
      bench.write()
      bench.apply(1)
      for (let poll = 0; poll < 3; poll++) await bench.clock.pass(watchLimits.promptPollMs)
      assert.equal(watch.cursor.get(shard), isPrompt ? 1 : 0)
    }
  })

  it('open without a leader if they are lenient, and start from what a replica has', async () => {
    const bench = new Bench()
    bench.createReplica(1, 0)
    bench.write('a')
    bench.apply(1)
    bench.hasLeader = false
    await assert.rejects(bench.open(1, ''))
    const lenient = { prefix: fromUtf8(''), isLenient: true } as const
    const watches = [await bench.open(1, lenient), await bench.open(0, lenient)]
    const next = watches.map(each => each.next(many, many))
    await settle()
    await bench.clock.pass(100)
    bench.write('b')
    bench.apply(1)
    for (const found of await Promise.all(next))
      assert.deepEqual(found.kind === 'changes' && found.changes.map(text), ['2.0 b'])
  })

  for (const [where, node] of [
    ['a replica', 0],
    ['a node without one', 1],
  ] as const) {
    const keys = (entry: number) => Array.from({ length: 100 }, (_, i) => `${entry}:${i}`.padEnd(400))
    const entries = 80

    /** Applies whatever the replica may, and lets the watch read a little in between. Returns the number of its changes. */
    const load = async (bench: Bench, read: (() => Promise<number>) | null) => {
      for (let i = 0; i < entries; i++) bench.write(...keys(i))
      bench.copies[0]!.changes.limit(0)
      let count = 0
      let isReading = false
      for (
        let turn = 0;
        read === null ? bench.copies[0]!.revision < entries : count < 100 * entries;
        turn++
      ) {
        assert.ok(turn < 2_000, `${count} changes`)
        bench.apply(0, 10)
        assert.ok(bench.copies[0]!.changes.byteSize < 3 * changeLimits.bytesMin)
        if (!isReading && read !== null) {
          isReading = true
          void read().then(more => {
            count += more
            isReading = false
          })
        }
        await bench.clock.pass(patienceLimits.sampleMs)
        await settle()
      }
    }

    it(`lose no change and no value on ${where} that delivers more slowly than the shard writes`, async () => {
      const bench = new Bench()
      bench.createReplica(0, 0)
      const watch = await bench.open(node, { prefix: fromUtf8(''), isBlocked: () => false })
      await bench.all(watch)
      await bench.connect()
      await load(bench, async () => {
        const update = await watch.next(100_000, 0)
        return update.kind === 'idle' ? 0 : update.changes.filter(({ value }) => value !== null).length
      })
      assert.ok(bench.touched > 0)
    })

    it(`hold up the shard only briefly if their client on ${where} does not read`, async () => {
      const bench = new Bench()
      bench.createReplica(0, 0)
      const watch = await bench.open(node, { prefix: fromUtf8(''), isBlocked: () => true })
      await bench.all(watch)
      await bench.connect()
      await load(bench, null)
      assert.ok(bench.clock.now() < 3 * patienceLimits.blockedMs, `${bench.clock.now()} ms`)
      const ended = assert.rejects(watch.next(many, 0), { code: 'COMPACTED' })
      await bench.clock.pass(100)
      await ended
    })

    it(`end on ${where} at a gap in their own database only`, async () => {
      const bench = new Bench()
      bench.createReplica(0, 0)
      const open = (database: number | 'all') => bench.open(node, { prefix: fromUtf8(''), database })
      const [own, flushed, all] = [await open(0), await open(2), await open('all')]
      for (const watch of [own, flushed, all]) await bench.all(watch)
      await bench.connect()
      for (const key of ['a', flushOfOther, 'b']) bench.write(key)
      bench.apply(0)
      await bench.clock.pass(100)
      assert.deepEqual(await bench.all(own), ['1.0 a', '3.0 b'])
      const update = await all.next(many, 0)
      assert.ok(update.kind === 'changes' && update.hasGap)
      assert.deepEqual(update.changes.map(text), ['1.0 a', '3.0 b'])
      await assert.rejects(flushed.next(many, 0), { code: 'COMPACTED' })
      // An earlier release could not tell that a response has passed a gap.
      const target = { kind: 'prefix', prefix: '', database: 'all' } as const
      const old = await bench.nodes[0]!.serveRead(
        { shard, after: 0, target, bytesMax: many, waitMs: 0 },
        'old',
      )
      assert.deepEqual([old.start, old.changes], [2, []])
    })
  }

  it('end with their cursor when the shard has no leader, unless they are lenient', async () => {
    const bench = new Bench()
    bench.createReplica(0, 0)
    const watch = await bench.open(0, 'a')
    const lenient = await bench.open(0, { prefix: fromUtf8(''), isLenient: true })
    const ended = assert.rejects(watch.next(many, many), { code: 'NO_LEADER' })
    await settle()
    bench.write('b')
    bench.apply(0)
    bench.contact[0] = 'lost'
    await bench.clock.pass(watchLimits.pollMs)
    await ended
    watch.close()
    bench.write('a')
    bench.apply(0)
    assert.deepEqual([...watch.cursor], [[shard, 1]])
    assert.deepEqual(await bench.all(lenient), ['1.0 b', '2.0 a'])
  })

  it('continue through another node while their replica has stalled', async () => {
    const bench = new Bench()
    bench.createReplica(0, 0)
    bench.createReplica(1, 0)
    const watch = await bench.open(0, '')
    await bench.all(watch)
    bench.write('a')
    bench.apply(1)
    bench.contact[0] = 'bypassed'
    for (let i = 0; i < 3; i++) await bench.clock.pass(watchLimits.pollMs)
    assert.deepEqual(await bench.all(watch), ['1.0 a'])
    bench.contact[0] = 'local'
    await bench.clock.pass(watchLimits.pollMs)
    bench.write('b')
    bench.apply(0)
    assert.deepEqual(await bench.all(watch), ['2.0 b'])
  })

  it('end when the node stops, and are bounded', async () => {
    const bench = new Bench()
    bench.createReplica(0, 0)
    const watch = await bench.open(0, '')
    const next = watch.next(many, many)
    await assert.rejects(bench.open(0, '', new Map([[0, 9]])), /from another cluster/)
    await assert.rejects(bench.open(0, { key: new Uint8Array(2_000) }), { code: 'TOO_LARGE' })
    const open: OpenWatch[] = []
    while (bench.nodes[0]!.size < watchLimits.watchesMax) open.push(await bench.open(0, 'x'))
    await assert.rejects(bench.open(0, ''), { code: 'OVERLOADED' })
    await bench.open(0, { key: fromUtf8('internal'), isInternal: true })
    open.pop()!.close()
    open.push(await bench.open(0, ''))
    void bench.nodes[0]!.stop()
    await assert.rejects(next, { code: 'SHUTTING_DOWN' })
    await assert.rejects(bench.open(0, ''), { code: 'SHUTTING_DOWN' })
  })

  it('of blocking pops take none from clients, and cost nothing until their key changes', async t => {
    const bench = new Bench()
    bench.createReplica(0, 0)
    const [watches, clock] = [bench.nodes[0]!, bench.clock]
    const counted: string[] = []
    let count = 0
    const execute = async ({ args }: Call): Promise<CallResult> => {
      counted.push(toUtf8(args[0]!))
      return { reply: { kind: 'count', count }, revision: 0, lagMs: 0 }
    }
    const pops = new WaitingPops({ execute, watches, clock, timeoutMs: 1_000 })
    const keys = Array.from({ length: watchLimits.watchesMax + 1 }, (_, i) => fromUtf8(`list${i}`))
    const pop = { type: 'list', keys, pop: async () => count-- } as const
    const taken = pops.take(pop, 0, new AbortController().signal)
    while (watches.size < keys.length || counted.length < 2 * keys.length) await settle()
    await settle()
    const own = await bench.open(0, 'settings')
    own.close()

    assert.equal(clock.pending, 1, 'only the periodic check has a timer')
    counted.length = 0
    const timers = t.mock.method(clock, 'after')
    await clock.pass(60_000)
    assert.deepEqual(counted, [])
    assert.equal(timers.mock.callCount(), 60_000 / watchLimits.pollMs)

    count = 1
    bench.write('list7')
    bench.apply(0)
    assert.equal(await taken, 1)
    assert.deepEqual(counted, ['list7'])
    await clock.pass(60_000)
    assert.equal(watches.size, 0)
  })

  it('spare a blocking pop a second count of its keys, unless one has changed since the first', async () => {
    const bench = new Bench()
    bench.createReplica(0, 0)
    const counted: string[] = []
    const filled = new Set<string>()
    const execute = async ({ args }: Call): Promise<CallResult> => {
      counted.push(toUtf8(args[0]!))
      return { reply: { kind: 'count', count: Number(filled.has(counted.at(-1)!)) }, revision: 0, lagMs: 0 }
    }
    const pops = new WaitingPops({ execute, watches: bench.nodes[0]!, clock: bench.clock, timeoutMs: 1_000 })
    const keys = ['a', 'b'].map(fromUtf8)
    const pop = async (last = keys[1]!) => (filled.delete(toUtf8(last)) ? toUtf8(last) : null)
    const take = (find: () => Promise<Uint8Array | null>) =>
      pops.take({ type: 'list', keys, find, pop }, 0, new AbortController().signal)
    const rest = async () => {
      for (let i = 0; i < 5; i++) await settle()
    }
    const push = async (key: string) => {
      await rest()
      filled.add(key)
      bench.write(key)
      bench.apply(0)
      await rest()
      return null
    }
    assert.equal((await Promise.all([take(async () => null), push('a')]))[0], 'a')
    counted.length = 0
    assert.equal((await Promise.all([take(async () => null), push('b')]))[0], 'b')
    assert.deepEqual(counted, ['b'])
    assert.equal(await take(() => push('a')), 'a')
    // Another client takes the element that was found.
    filled.add('b')
    counted.length = 0
    assert.deepEqual([await take(async () => keys[0]!), counted], ['b', []])
  })

  it('show each entry once and in order under any replica failure, except for ranges reported as COMPACTED', async () => {
    const node = fc.integer({ min: 0, max: 2 })
    const event = fc.oneof(
      {
        weight: 6,
        arbitrary: fc.record({ write: fc.array(fc.constantFrom('a', 'b', 'ab'), { maxLength: 2 }) }),
      },
      { weight: 6, arbitrary: fc.record({ apply: node, count: fc.integer({ min: 1, max: 5 }) }) },
      { weight: 2, arbitrary: fc.record({ read: fc.constantFrom(1, 200, many) }) },
      { weight: 2, arbitrary: fc.record({ pass: fc.constantFrom(1, 100, 5_000, 30_000) }) },
      { weight: 2, arbitrary: fc.record({ restart: fc.uniqueArray(node), back: fc.nat(4) }) },
      { weight: 2, arbitrary: fc.record({ leave: node }) },
      { weight: 1, arbitrary: fc.record({ join: node, lag: fc.nat(4) }) },
      { weight: 1, arbitrary: fc.record({ truncated: node, isPartial: fc.boolean() }) },
      { weight: 1, arbitrary: fc.record({ reopen: node }) },
    )
    let compactions = 0
    const property = fc.asyncProperty(
      fc.constantFrom('', 'a', 'ab'),
      fc.array(event, { maxLength: 120, size: 'max' }),
      async (prefix, events) => {
        const bench = new Bench()
        for (const each of [0, 1, 2]) bench.createReplica(each, 0)
        let at = 0
        let furthest = 0
        let watch = await bench.open(at, prefix)
        const seen: string[] = []
        const gaps: { readonly after: number; readonly to: number }[] = []
        let reading: Promise<void> | null = null
        const positionOf = () => watch.cursor.get(shard)!
        const read = (bytesMax: number) => {
          if (reading !== null) return
          const own = watch
          const before = positionOf()
          reading = own
            .next(bytesMax, 0)
            .then(
              update => {
                if (update.kind === 'changes') seen.push(...update.changes.map(text))
              },
              async (error: { code: string; facts: { after: number } }) => {
                assert.equal(error.code, 'COMPACTED')
                compactions++
                assert.ok(error.facts.after >= before)
                gaps.push({ after: error.facts.after, to: positionOf() })
                own.close()
                watch = await bench.open(at, prefix, own.cursor)
              },
            )
            .finally(() => {
              reading = null
            })
        }
        const reopen = async (node: number) => {
          at = node
          while (reading !== null) {
            await bench.clock.pass(1_000)
          }
          const { cursor } = watch
          watch.close()
          watch = await bench.open(at, prefix, cursor)
        }
        for (const event of events) {
          if ('write' in event) bench.write(...new Set(event.write))
          else if ('apply' in event) bench.apply(event.apply, event.count)
          else if ('read' in event) read(event.read)
          else if ('pass' in event) await bench.clock.pass(event.pass)
          else if ('restart' in event) {
            // The replica restarts from a checkpoint and replays the journal.
            for (const each of event.restart) {
              const copy = bench.copies[each]
              if (copy == null) continue
              bench.createReplica(each, Math.max(0, copy.revision - event.back))
              bench.apply(each, event.back)
            }
          } else if ('leave' in event) {
            // An applied entry is never lost: other replicas get it before one that has it is removed.
            const others = bench.copies.filter((copy, each) => copy !== null && each !== event.leave)
            if (others.some(copy => copy!.revision >= (bench.copies[event.leave]?.revision ?? 0)))
              bench.copies[event.leave] = null
          } else if ('join' in event) {
            const newest = Math.max(...bench.copies.map(each => each?.revision ?? 0))
            if (bench.copies[event.join] === null)
              bench.createReplica(event.join, Math.max(0, newest - event.lag))
          } else if ('truncated' in event) bench.isPartial[event.truncated] = event.isPartial
          else await reopen(event.reopen)
          await settle()
          assert.ok(positionOf() >= furthest, 'a cursor went back')
          furthest = positionOf()
        }
        bench.isPartial.fill(false)
        for (let i = 0; i < 40 && (positionOf() < bench.log.length || i < 3); i++) {
          for (const each of [0, 1, 2]) bench.apply(each)
          read(many)
          await bench.clock.pass(10_000)
        }
        assert.equal(positionOf(), bench.log.length)
        const wanted = bench.log.flatMap((keys, i) =>
          keys.flatMap((key, number) =>
            key.startsWith(prefix) && !gaps.some(gap => i + 1 > gap.after && i + 1 <= gap.to)
              ? [`${i + 1}.${number} ${key}`]
              : [],
          ),
        )
        // The watch may have shown part of a gap before it detected the gap.
        assert.deepEqual(seen, wanted)
      },
    )
    await fc.assert(property, { numRuns: 150 })
    assert.ok(compactions > 0)
  })
})
