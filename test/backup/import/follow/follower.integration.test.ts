import '../../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { Backlog } from '../../../../src/backup/import/follow/backlog.ts'
import type { Destination } from '../../../../src/backup/import/follow/copy-keys.ts'
import { Follower } from '../../../../src/backup/import/follow/follower.ts'
import type { Changes, KeyReader, Source } from '../../../../src/backup/import/source.ts'
import { deferred } from '../../../../src/base/lib/deferred.ts'
import { CallError } from '../../../../src/client/core/call-error.ts'
import { decodeWhole } from '../../../../src/core/keyspace/types/whole-value.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { memoryLedger } from './memory-ledger.ts'

class Temporary extends Error {}
class Rejected extends Error {}

/** A source that resumes at its position, and a destination. Both have only strings, and keys named `large…` are large. */
class World {
  readonly source = new Map<string, string>()
  readonly destination = new Map<string, string>()
  /** The keys of the destination that a client has written. */
  readonly unmarked = new Set<string>()
  readonly stop = new AbortController()
  readonly lines: string[] = []
  readonly positions: string[] = []
  readonly follower: Follower
  isDrained = false
  version = 0
  subscriptions = 0
  beforeLoad: (key: string) => unknown = () => {}
  beforeRead: (key: string) => void = () => {}
  beforeMissing: () => void = () => {}
  beforeSync: (isDraining: boolean) => unknown = () => {}
  changes: Changes | null = null

  constructor(backlog?: Backlog, retryMs = 60_000, quietMsMax = 0) {
    const temporary = (error: unknown) =>
      error instanceof Temporary || error instanceof CallError ? error.message : null
    const options = {
      stop: this.stop.signal,
      abort: new AbortController().signal,
      retryMs,
      follows: true,
      quietMs: 0,
      quietMsMax,
      vanished: 'stop' as const,
      rejection: (error: unknown) => (error instanceof Rejected ? 'that is rejected' : null),
      temporary,
      log: (line: string) => this.lines.push(line),
    }
    this.follower = new Follower(this.asSource(), this.asDestination(), options, backlog)
  }

  set(key: string, value: string | null): void {
    if (value === null) this.source.delete(key)
    else this.source.set(key, value)
    this.version++
    this.changes?.key(0, Buffer.from(key))
  }

  /** Resolves after the first copy, with a function that drains. */
  async start(): Promise<() => Promise<void>> {
    const running = this.follower.run(null)
    running.catch(() => {})
    await eventually('the first copy', 30_000, () => this.follower.progress.behindMs !== null)
    return () => {
      this.stop.abort()
      return running
    }
  }

  private asSource(): Source {
    const { source } = this
    const subscribe: Source['subscribe'] = async changes => {
      if (this.changes === null) changes.everything([0], null)
      this.changes = changes
      this.subscriptions++
      return {
        async *scan() {
          yield [...source.keys()].map(key => Buffer.from(key))
        },
        missing: async (_, names) => {
          await pause(5)
          this.beforeMissing()
          return names.filter(name => !source.has(String(name)))
        },
        read: async (_, names, sink) => {
          for (const key of names) {
            this.beforeRead(String(key))
            const value = source.get(String(key))
            const part = {
              key,
              type: 'string',
              expiresAtMs: null,
              bytes: 1,
              isFirst: true,
              isLast: true,
            } as const
            if (value === 'invalid') sink.leaveOut(key, 'that is invalid')
            else if (String(key).startsWith('large') && sink.defer) sink.defer(key)
            else if (value !== undefined) await sink.add({ ...part, elements: [Buffer.from(value)] })
          }
        },
        sync: async isDraining => {
          await this.beforeSync(isDraining)
          return String(this.version)
        },
        close: () => {},
      }
    }
    return { name: 'fake', clusterId: null, databases: [0], subscribe, open: () => assert.fail() }
  }

  private asDestination(): Destination {
    const ledger = memoryLedger(undefined, {
      get: async () => null,
      set: async (_, position) => void this.positions.push(position!),
      markDrained: async () => {
        this.isDrained = true
      },
    })
    const target: Awaited<ReturnType<Destination['targetOf']>> = {
      load: async keys => {
        const outcomes: ('keys' | 'kept')[] = []
        for (const [key, value] of keys) {
          await this.beforeLoad(String(key))
          const { how, expiresAtMs, elements } = decodeWhole(value)
          const isKept = this.destination.has(String(key)) ? this.unmarked.has(String(key)) : how === 'copied'
          outcomes.push(isKept ? 'kept' : 'keys')
          if (isKept) continue
          if (expiresAtMs !== null) this.destination.delete(String(key))
          else this.destination.set(String(key), String(Buffer.from(elements[0]!)))
        }
        return outcomes
      },
      client: {
        run: async (_, ...names) => names.filter(name => this.destination.has(String(name))).length,
        atomic: () => assert.fail(),
      },
      staging: { has: () => assert.fail(), publish: () => assert.fail(), remove: () => assert.fail() },
    }
    const read: KeyReader['read'] = async (_, names, sink) => {
      for (const key of names.filter(name => this.destination.has(String(name)))) {
        const elements = [Buffer.from(this.destination.get(String(key))!)]
        await sink.add({
          key,
          type: 'string',
          elements,
          expiresAtMs: null,
          bytes: 1,
          isFirst: true,
          isLast: true,
        })
      }
    }
    return {
      ledger,
      existing: 'marked',
      keys: { read } as KeyReader,
      targetOf: async () => target,
    }
  }
}

describe('an import that follows its source', () => {
  it('copies small keys while large ones are stuck, and stores no position beyond them', async () => {
    const world = new World()
    const drain = await world.start()
    const gate = deferred<void>()
    world.beforeLoad = key => key.startsWith('large') && gate.promise
    for (const key of ['large1', 'large2', 'large3', 'large4', 'small']) world.set(key, '1')
    await eventually('the small key', 30_000, () => world.destination.has('small'))
    world.set('small', '2')
    const draining = drain()
    await eventually('its change', 30_000, () => world.destination.get('small') === '2')
    assert.deepEqual([world.isDrained, world.positions.filter(each => each !== '0')], [false, []])
    gate.resolve()
    await draining
    assert.deepEqual([world.destination, world.positions.at(-1)], [world.source, '6'])
  })

  it('ends its drain although a key changes whenever it is read, and names that key', async () => {
    const world = new World()
    const drain = await world.start()
    let reads = 0
    // The change follows the read, as that of a busy writer does.
    world.beforeRead = key => setImmediate(() => world.set(key, `${reads++}`))
    // Otherwise both syncs could end before the change, in the same turn of the event loop as the read.
    world.beforeSync = () => new Promise(resolve => setImmediate(resolve))
    world.set('large', 'first')
    await drain()
    world.beforeRead = () => {}
    assert.deepEqual([world.follower.lateChange, world.isDrained], ['key "large"', false])
  })

  for (const [what, change, expected] of [
    ['a write', world => world.set('a', '2'), 'key "a"'],
    ['a deletion', world => world.set('a', null), 'key "a"'],
    ['a copy that the source reports', world => world.changes!.copied('partition p/0'), 'partition p/0'],
    ['a key that is only named', world => world.set('a', '1'), null],
  ] as [string, (world: World) => void, string | null][])
    it(`${expected === null ? 'is' : 'is not'} complete after ${what} in the second wave of the drain`, async () => {
      const world = new World()
      world.set('a', '1')
      const drain = await world.start()
      let syncs = 0
      world.beforeSync = isDraining => isDraining && ++syncs === 2 && change(world)
      await drain()
      assert.deepEqual([world.follower.lateChange, world.isDrained], [expected, expected === null])
    })

  it('waits for the next write of a slow writer, also if a busy one has hidden its pauses', async t => {
    const world = new World(undefined, undefined, 60_000)
    const drain = await world.start()
    const busy = setInterval(() => world.set('busy', `${world.version}`), 20)
    const slow = setInterval(() => world.set('slow', `${Number(world.source.get('slow') ?? 0) + 1}`), 1_200)
    t.after(() => [busy, slow].forEach(clearInterval))
    await eventually('two slow writes', 30_000, () => world.source.get('slow') === '2')
    clearInterval(busy)
    await drain()
    assert.deepEqual([world.follower.lateChange, world.isDrained], ['key "slow"', false])
  })

  it('keeps the keys that a client has written, and reports those for which the source has other contents', async () => {
    const world = new World()
    const keys = ['changed', 'deleted', 'same']
    for (const key of keys) world.set(key, '1')
    const drain = await world.start()
    for (const key of keys) world.destination.set(key, 'own') && world.unmarked.add(key)
    for (const [i, value] of ['2', null, 'own'].entries()) world.set(keys[i]!, value)
    await drain()
    assert.deepEqual([...world.destination.values()], ['own', 'own', 'own'])
    assert.deepEqual(
      [...world.follower.leftOutByReason().values()],
      [{ keys: 1, example: Buffer.from('changed') }],
    )
  })

  it('does not bring back a key that a client has deleted, until the source has deleted it too', async () => {
    const world = new World()
    for (const key of ['changed', 'recreated']) world.set(key, '1')
    const drain = await world.start()
    world.destination.clear()
    world.set('recreated', null)
    await eventually('the deletion', 30_000, () => world.follower.progress.deleted === 1)
    for (const key of ['changed', 'recreated']) world.set(key, '2')
    await drain()
    assert.deepEqual(
      [[...world.destination.keys()], [...world.follower.leftOutByReason().values()]],
      [['recreated'], [{ keys: 1, example: Buffer.from('changed') }]],
    )
  })

  it('copies a database again instead of queuing too many keys', async () => {
    const world = new World(new Backlog(500))
    world.set('old', '1')
    world.destination.set('foreign', '1')
    const drain = await world.start()
    for (let i = 0; i < 50; i++) world.set(`key${i}`, '1')
    world.set('old', null)
    await drain()
    assert.deepEqual(world.destination, new Map([...world.source, ['foreign', '1']]))
    assert.deepEqual(world.lines, ['copying again: database 0 changes faster than it can be copied'])
  })

  it('keeps writing while it drops changes', async () => {
    const world = new World(new Backlog(500))
    world.set('old', '1')
    const drain = await world.start()
    world.beforeMissing = () => {
      for (let i = 0; i < 50; i++) world.set(`key${world.version}`, '1')
    }
    world.beforeMissing()
    await eventually('the last key', 30_000, () => world.destination.has('key49')).finally(() => {
      world.beforeMissing = () => {}
    })
    await drain()
    assert.deepEqual(world.destination, world.source)
  })

  it('follows any number of deletions, although it has dropped most of those changes', async () => {
    const world = new World(new Backlog(20_000))
    for (let i = 0; i < 1_000; i++) world.set(`key${i}`, '1')
    const drain = await world.start()
    for (let i = 0; i < 900; i++) world.set(`key${i}`, null)
    await drain()
    assert.deepEqual(world.destination, world.source)
  })

  it('repeats a write that has failed temporarily', async () => {
    const world = new World()
    const drain = await world.start()
    world.beforeLoad = () => {
      world.beforeLoad = () => {}
      throw new Temporary('no leader')
    }
    world.set('key', '1')
    await drain()
    assert.deepEqual(
      [world.destination, world.lines, world.subscriptions],
      [world.source, ['retrying: no leader'], 1],
    )
  })

  it('keeps its subscription while the destination is unavailable', async () => {
    const world = new World()
    const drain = await world.start()
    let failures = 2
    world.beforeLoad = () => {
      if (failures-- > 0) throw new CallError({ code: 'DEADLINE', message: 'late', outcome: 'unknown' })
    }
    world.set('a', '1')
    await drain()
    assert.deepEqual([[...world.destination], world.subscriptions], [[['a', '1']], 1])
    assert.deepEqual(new Set(world.lines), new Set(['retrying: late']))
  })

  it('retries for longer than its time limit while it makes progress', async () => {
    const world = new World(undefined, 100)
    const drain = await world.start()
    let failures = 3
    world.beforeSync = isDraining => {
      if (!isDraining || failures-- <= 0) return
      world.changes!.copied('partition p/0')
      throw new Temporary('closed')
    }
    await drain()
    assert.equal(world.isDrained, true)
  })

  it('fails a drain that cannot write', async () => {
    const world = new World(undefined, 0)
    const drain = await world.start()
    world.beforeLoad = () => Promise.reject(new Temporary('no leader'))
    world.set('key', '1')
    await assert.rejects(drain(), Temporary)
    assert.equal(world.isDrained, false)
  })

  it('reports a key that it cannot copy only as long as that is so', async () => {
    const world = new World()
    for (const key of ['a', 'b', 'c']) world.set(key, 'invalid')
    const drain = await world.start()
    world.set('a', '1')
    world.set('b', null)
    await drain()
    assert.deepEqual(
      [[...world.follower.leftOutByReason()], world.positions],
      [[['that is invalid', { keys: 1, example: Buffer.from('c') }]], []],
    )
  })

  it('leaves out a key that the destination rejects, and copies the others of its batch', async () => {
    const world = new World()
    for (const key of ['a', 'b', 'secret', 'c', 'd']) world.set(key, '1')
    world.beforeLoad = key => key === 'secret' && Promise.reject(new Rejected())
    await (await world.start())()
    assert.deepEqual([...world.destination.keys()].sort(), ['a', 'b', 'c', 'd'])
    assert.deepEqual([...world.follower.leftOutByReason().keys()], ['that is rejected'])
  })

  it('writes only what differs when it copies everything again', async () => {
    const world = new World()
    for (const key of ['a', 'b', 'c']) world.set(key, '1')
    const drain = await world.start()
    const written: string[] = []
    world.beforeLoad = key => written.push(key)
    world.source.set('b', '2')
    world.changes!.everything([0], 'messages were lost')
    await drain()
    assert.deepEqual([written, world.destination], [['b'], world.source])
  })
})
