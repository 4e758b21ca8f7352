import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { parsePeerRequest, type WaitRequest } from '../../../../src/cluster/node/peer-methods.ts'
import { StreamTails, tailLimits } from '../../../../src/cluster/node/streams/tails.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import type { Command } from '../../../../src/core/commands/command.ts'
import type { Keyspace } from '../../../../src/core/keyspace/keyspace.ts'
import { partitionRow } from '../../../../src/core/keyspace/streams/partitions.ts'
import { ManualClock, settle } from '../../../support/manual-clock.ts'

/** A node whose replica end offsets and peer responses the test controls. */
class Bench {
  readonly clock = new ManualClock()
  /** The end offset by shard. A shard without an entry has no local replica. */
  readonly ends = new Map<number, number>()
  readonly requested: { readonly address: string; readonly request: WaitRequest }[] = []
  onRequest: (request: WaitRequest) => Promise<{ end: number }> = () => new Promise(() => {})
  /** The rows that the replicas report as changed. Null means all. */
  changed: string[] | null = null
  hidden: { visibleEnd: number; stable: number } | null = null
  peeks = 0
  candidates: string[] = ['n2', 'n3']
  readonly silent = new Set<string>()
  contact: 'local' | 'bypassed' | 'lost' = 'local'
  readonly tails = new StreamTails({
    contact: {
      check: shard => (this.contact === 'lost' ? new RoundhouseError('NO_LEADER', { shard }) : null),
      isBypassed: () => this.contact === 'bypassed',
      isAvoided: () => false,
    },
    host: { readable: shard => (this.ends.has(shard) ? this.replica(shard) : null) },
    peers: {
      request: async (address, method, body) => {
        assert.equal(method, 'STREAM.WAIT')
        const request = parsePeerRequest(method, body)
        this.requested.push({ address, request })
        return JSON.stringify(await this.onRequest(request))
      },
    },
    clock: this.clock,
    candidates: () => this.candidates,
    addressOf: node => `${node}:1`,
    isSilent: node => this.silent.has(node),
  })

  replica(shard: number): Replica {
    const rangeOf = () => {
      this.peeks++
      const end = this.ends.get(shard)
      return { start: 0, visibleEnd: end, stable: end, end, ...this.hidden }
    }
    const partitions = { rangeOf, changed: { take: () => this.changed } }
    const peek = (command: Command) => command.run({ partitions } as unknown as Keyspace, [])
    return {
      group: shard,
      halted: null,
      peek,
    } as unknown as Replica
  }

  /** Advances the replica's end offset. */
  apply(shard: number, end: number): void {
    this.ends.set(shard, end)
    this.tails.progressed(this.replica(shard))
  }

  wait(
    offset: number,
    timeoutMs = 60_000,
    signal?: AbortSignal,
    shard = 1,
  ): { respond: () => boolean | null } {
    let response: boolean | null = null
    void this.tails.wait({ shard, id: 7, partition: 0 }, offset, timeoutMs, signal).then(
      isMore => (response = isMore),
      () => {},
    )
    return { respond: () => response }
  }
}

describe('waiting at the tail with a local replica', () => {
  it('returns at once if the records exist', async () => {
    const bench = new Bench()
    bench.ends.set(1, 5)
    const wait = bench.wait(4)
    await settle()
    assert.equal(wait.respond(), true)
    assert.deepEqual([bench.tails.size, bench.clock.pending], [0, 0])
  })

  it('wakes only the affected waiters when the replica applies entries', async () => {
    const bench = new Bench()
    bench.ends.set(1, 5)
    const [near, far, elsewhere] = [bench.wait(5), bench.wait(6), bench.wait(5, 60_000, undefined, 2)]
    bench.ends.set(2, 5)
    await settle()
    bench.apply(1, 5)
    await settle()
    assert.deepEqual([near.respond(), far.respond()], [null, null])
    bench.apply(1, 6)
    await settle()
    assert.deepEqual([near.respond(), far.respond(), elsewhere.respond()], [true, null, null])
    bench.apply(1, 7)
    await settle()
    assert.equal(far.respond(), true)
  })

  it('reads only the partitions that have changed', async () => {
    const bench = new Bench()
    bench.ends.set(1, 0)
    const woken: number[] = []
    for (let partition = 0; partition < 100; partition++)
      void bench.tails.wait({ shard: 1, id: 7, partition }, 0, 60_000).then(() => woken.push(partition))
    bench.changed = []
    bench.peeks = 0
    await bench.clock.pass(3 * tailLimits.pollMs)
    bench.changed = [partitionRow({ stream: 7, partition: 42 }), partitionRow({ stream: 8, partition: 0 })]
    bench.apply(1, 1)
    await settle()
    assert.deepEqual([woken, bench.peeks], [[42], 1])
  })

  it('ends at the timeout and when the caller disconnects', async () => {
    const bench = new Bench()
    bench.ends.set(1, 0)
    const abort = new AbortController()
    const [short, gone] = [bench.wait(0, 500), bench.wait(0, 60_000, abort.signal)]
    await bench.clock.pass(501)
    assert.deepEqual([short.respond(), gone.respond()], [false, null])
    abort.abort()
    await settle()
    assert.deepEqual([gone.respond(), bench.tails.size], [false, 0])
  })

  it('leaves nothing behind', async () => {
    const bench = new Bench()
    bench.ends.set(1, 0)
    const waits = Array.from({ length: 50 }, () => bench.wait(0))
    bench.apply(1, 1)
    await settle()
    assert.ok(waits.every(each => each.respond() === true))
    await bench.clock.pass(tailLimits.pollMs)
    assert.equal(bench.clock.pending, 0)
  })

  it('rejects waiters beyond the node’s limit', async () => {
    const bench = new Bench()
    bench.ends.set(1, 0)
    for (let i = 0; i < tailLimits.waitersMax; i++) bench.wait(0)
    await assert.rejects(
      bench.tails.wait({ shard: 1, id: 7, partition: 0 }, 0, 1_000),
      (error: RoundhouseError) => error.code === 'OVERLOADED',
    )
    bench.tails.stop()
    assert.equal(bench.tails.size, 0)
  })

  it('wakes up when the stream is deleted', async () => {
    const bench = new Bench()
    bench.ends.set(1, 0)
    const wait = bench.wait(0)
    bench.tails.dropped(new Map([[8, 'other']]))
    await settle()
    assert.equal(wait.respond(), null)
    bench.tails.dropped(new Map([[7, 'orders']]))
    await settle()
    assert.equal(wait.respond(), true)
  })

  it('detects that a replica was added or removed', async () => {
    const bench = new Bench()
    bench.ends.set(1, 3)
    const wait = bench.wait(3)
    await settle()
    bench.ends.delete(1)
    await bench.clock.pass(tailLimits.pollMs)
    assert.deepEqual(
      bench.requested.map(({ address, request }) => [address, request.offset]),
      [['n2:1', 3]],
    )
    bench.ends.set(1, 4)
    await bench.clock.pass(tailLimits.pollMs)
    assert.equal(wait.respond(), true)
  })
})

describe('waiting at the tail without a local replica', () => {
  it('sends one remote request for all waiters, and repeats it while any remain', async () => {
    const bench = new Bench()
    let respond: (end: { end: number }) => void = () => {}
    bench.onRequest = () => new Promise(resolve => (respond = resolve))
    const waits = [bench.wait(5), bench.wait(5), bench.wait(5)]
    await settle()
    assert.equal(bench.requested.length, 1)
    respond({ end: 5 })
    await settle()
    assert.deepEqual([bench.requested.length, waits[0]!.respond()], [2, null])
    respond({ end: 6 })
    await settle()
    assert.ok(waits.every(each => each.respond() === true))
    assert.deepEqual([bench.requested.length, bench.tails.size], [2, 0])
  })

  it('releases a waiter at once if it is behind the known end', async () => {
    const bench = new Bench()
    const ahead = bench.wait(9)
    const behind = bench.wait(5)
    await settle()
    assert.deepEqual([ahead.respond(), behind.respond()], [null, true])
  })

  it('sleeps through open and aborted records without polling in a loop, and wakes at a commit', async () => {
    const [bench, remote] = [new Bench(), new Bench()]
    bench.onRequest = request => remote.tails.handle(request)
    const reach = async (visibleEnd: number, stable: number) => {
      remote.hidden = { visibleEnd, stable }
      remote.apply(1, 9)
      await settle()
    }
    await reach(5, 5)
    const ahead = bench.wait(9)
    await settle()
    const behind = bench.wait(5)
    await reach(5, 7)
    assert.deepEqual([behind.respond(), bench.requested.length], [null, 3])
    await reach(8, 9)
    assert.deepEqual([behind.respond(), ahead.respond(), bench.requested.length], [true, null, 4])
  })

  it('tries the next node after a delay if one does not respond', async () => {
    const bench = new Bench()
    bench.onRequest = async () => {
      throw new RoundhouseError('UNREACHABLE', { address: 'n2:1', why: 'for the test' })
    }
    const wait = bench.wait(0, 10_000)
    await settle()
    await bench.clock.pass(3_000)
    const addresses = bench.requested.map(each => each.address)
    assert.deepEqual(addresses.slice(0, 3), ['n2:1', 'n3:1', 'n2:1'])
    assert.ok(addresses.length < 12, `${addresses.length} questions in 3 s`)
    bench.onRequest = async () => ({ end: 1 })
    await bench.clock.pass(1_100)
    assert.equal(wait.respond(), true)
  })

  it('switches to another node when the current one goes silent or loses leadership', async () => {
    const bench = new Bench()
    const wait = bench.wait(5)
    await settle()
    bench.silent.add('n2')
    await bench.clock.pass(tailLimits.pollMs + tailLimits.retryMs.min)
    bench.candidates = ['n4', 'n2', 'n3']
    await bench.clock.pass(tailLimits.pollMs + 2 * tailLimits.retryMs.min)
    assert.deepEqual(
      bench.requested.map(({ address }) => address),
      ['n2:1', 'n3:1', 'n4:1'],
    )
    bench.onRequest = async () => ({ end: 6 })
    bench.silent.add('n4')
    await bench.clock.pass(tailLimits.pollMs + 4 * tailLimits.retryMs.min)
    assert.equal(wait.respond(), true)
  })

  it('responds to other nodes as soon as its own replica advances, or at their timeout', async () => {
    const bench = new Bench()
    const query = { shard: 1, id: 7, partition: 0, offset: 5, timeoutMs: 400 }
    await assert.rejects(bench.tails.handle(query), (error: RoundhouseError) => error.code === 'NOT_READY')
    bench.ends.set(1, 5)
    const responded = bench.tails.handle(query)
    await settle()
    bench.apply(1, 8)
    assert.deepEqual(await responded, { end: 8 })
    const late = bench.tails.handle({ ...query, offset: 8 })
    await settle()
    await bench.clock.pass(401)
    assert.deepEqual(await late, { end: 8 })
  })

  it('fails all waiters when its node stops, and accepts no more', async () => {
    const bench = new Bench()
    bench.ends.set(1, 5)
    const query = { shard: 1, id: 7, partition: 0, offset: 5, timeoutMs: 400 }
    const waiting = assert.rejects(bench.tails.wait(query, 5, 400), { code: 'SHUTTING_DOWN' })
    bench.tails.stop()
    await waiting
    await assert.rejects(bench.tails.wait(query, 5, 400), { code: 'SHUTTING_DOWN' })
    assert.equal(bench.tails.size, 0)
  })

  it('rejects a malformed request', () => {
    for (const wrong of [{}, { shard: 1, id: 7, partition: 0, offset: -1, timeoutMs: 1 }, { shard: '1' }])
      assert.throws(
        () => parsePeerRequest('STREAM.WAIT', JSON.stringify(wrong)),
        (error: RoundhouseError) => error.code === 'INVALID_ARGUMENT',
      )
  })
})

describe('waiting at the tail of a replica that hears no leader', () => {
  const location = { shard: 1, id: 7, partition: 0 }

  it('fails readers and listeners with NO_LEADER', async () => {
    const bench = new Bench()
    bench.ends.set(1, 5)
    const codes: string[] = []
    bench.tails.listen(location, {
      reached: () => {},
      doubled: () => {},
      failed: ({ code }) => codes.push(code),
    })
    const ended = assert.rejects(bench.tails.wait(location, 5, 60_000), { code: 'NO_LEADER' })
    bench.contact = 'lost'
    await bench.clock.pass(tailLimits.pollMs)
    await ended
    assert.deepEqual([codes, bench.tails.size], [['NO_LEADER'], 0])
  })

  it('continues through another node that does', async () => {
    const bench = new Bench()
    bench.ends.set(1, 5)
    const wait = bench.wait(5)
    bench.onRequest = async () => ({ end: 6 })
    bench.contact = 'bypassed'
    await bench.clock.pass(tailLimits.pollMs)
    await settle()
    assert.equal(wait.respond(), true)
  })
})
