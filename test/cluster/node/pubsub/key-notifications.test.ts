import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import type { Peers } from '../../../../src/cluster/node/ports.ts'
import { Channels } from '../../../../src/cluster/node/pubsub/channels.ts'
import { KeyNotifications } from '../../../../src/cluster/node/pubsub/key-notifications.ts'
import { Listeners } from '../../../../src/cluster/node/watch/listeners.ts'
import type { OpenWatch, WatchResult, WatchService } from '../../../../src/cluster/node/watch/ports.ts'
import type { Change } from '../../../../src/core/keyspace/watch/changes.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

/** One shard: all of its entries, and how many of them have reached this node. */
class Keys implements WatchService {
  readonly entries: string[] = []
  arrived = 0
  open_ = 0
  failure: RoundhouseError | null = null
  private readonly clock: ManualClock

  constructor(clock: ManualClock) {
    this.clock = clock
  }

  async open(): Promise<OpenWatch> {
    let position = this.entries.length
    this.open_++
    return {
      get cursor() {
        return new Map([[0, position]])
      },
      next: async (_, waitMs): Promise<WatchResult> => {
        const { failure } = this
        this.failure = null
        if (failure !== null) throw failure
        if (position < this.arrived) {
          const [key, ...events] = this.entries[position++]!.split(' ')
          const change = { key: key!, events: events.join(' ') } as Change
          return { kind: 'changes', shard: 0, changes: [change], position }
        }
        await new Promise<void>(resolve => void this.clock.after(Math.min(waitMs, 10), resolve))
        return { kind: 'idle' }
      },
      close: () => void this.open_--,
    }
  }
}

class Bench {
  readonly clock = new ManualClock()
  readonly keys = new Keys(this.clock)
  readonly channels = new Channels({
    clock: this.clock,
    others: () => [],
    peers: null as never,
    log: silentLogger,
  })
  readonly notifications = new KeyNotifications({
    watches: this.keys,
    clock: this.clock,
    channels: this.channels,
  })
  readonly received: string[] = []

  /** Resolves when the subscription is confirmed. */
  subscribe(kind: 'channel' | 'pattern', name: string, caller = name): Promise<void> {
    return this.notifications.join(() =>
      this.channels.subscribe(kind, name, deliveries => {
        for (const { channel, message } of deliveries)
          this.received.push(`${caller}: ${channel} ${toLatin1(message)}`)
      }),
    )
  }

  async passUntil(done: Promise<void>): Promise<void> {
    let isDone = false
    void done.then(() => {
      isDone = true
    })
    for (let i = 0; i < 100 && !isDone; i++) await this.clock.pass(10)
    assert.ok(isDone)
  }

  async write(entry: string): Promise<void> {
    this.keys.entries.push(entry)
    this.keys.arrived = this.keys.entries.length
    await this.clock.pass(10)
  }
}

describe('keyspace notifications', () => {
  it('publish the event on the key’s channel and the key on the event’s channel', async () => {
    const bench = new Bench()
    await bench.passUntil(bench.subscribe('channel', '__keyspace@0__:a', '1'))
    await bench.passUntil(bench.subscribe('pattern', '__keyevent@*__:expire*', '2'))
    bench.channels.subscribe('pattern', '*', () => assert.fail('nobody has published anything'))
    for (const entry of ['a set expire', 'b lpop del', 'b expired', 'c']) await bench.write(entry)
    assert.deepEqual(bench.received, [
      '1: __keyspace@0__:a set',
      '1: __keyspace@0__:a expire',
      '2: __keyevent@0__:expire a',
      '2: __keyevent@0__:expired b',
    ])
  })

  it('cover the changes after a subscription, even on a lagging node', async () => {
    const bench = new Bench()
    const { keys } = bench
    await bench.passUntil(bench.subscribe('channel', '__keyspace@0__:a', 'first'))
    keys.entries.push('a set')
    const second = bench.subscribe('channel', '__keyspace@0__:a', 'second')
    await bench.clock.pass(100)
    keys.arrived = 1
    await bench.passUntil(second)
    await bench.write('a del')
    assert.deepEqual(
      bench.received.map(line => line.replace(' __keyspace@0__:a', '')),
      ['first: set', 'first: del', 'second: del'],
    )
  })

  it('continue after changes were missed', async () => {
    const bench = new Bench()
    await bench.passUntil(bench.subscribe('channel', '__keyevent@0__:set'))
    bench.keys.failure = new RoundhouseError('COMPACTED', { shard: 0, after: 1, start: 5, cursor: '0:5' })
    await bench.clock.pass(100)
    assert.equal(bench.keys.failure, null)
    await bench.write('a set')
    assert.equal(bench.received.length, 1)
  })

  it('cost nothing without subscribers', async () => {
    const bench = new Bench()
    assert.equal(bench.keys.open_, 0)
    const listener = () => {}
    await bench.passUntil(
      bench.notifications.join(() => bench.channels.subscribe('pattern', '__key*', listener)),
    )
    assert.equal(bench.keys.open_, 1)
    bench.channels.unsubscribe('pattern', '__key*', listener)
    await bench.clock.pass(1_000)
    assert.equal(bench.keys.open_, 0)
    assert.equal(bench.clock.pending, 0)
  })
})

describe('expired keys', () => {
  it('are deleted promptly by all nodes while any node has subscribers', async () => {
    const clock = new ManualClock()
    const swept = { a: 0, b: 0 }
    let hasListeners = true
    const nodes = new Map<string, Listeners>()
    const peers: Pick<Peers, 'request'> = {
      request: async (address, method, body) => {
        assert.equal(method, 'KEYS.HEARD')
        nodes.get(address)!.receive(JSON.parse(body))
        return '{}'
      },
    }
    const node = (name: 'a' | 'b', others: string[], isResponsive: () => boolean) =>
      new Listeners({
        clock,
        peers,
        others: () => others,
        reportsExpiries: isResponsive,
        watchedShards: () => (isResponsive() ? [7] : []),
        sweep: () => void swept[name]++,
      })
    nodes.set(
      'a',
      node('a', ['b'], () => hasListeners),
    )
    nodes.set(
      'b',
      node('b', ['a'], () => false),
    )
    nodes.get('a')!.noteWatch([7], true)
    assert.ok(nodes.get('b')!.isWatched(7))
    await clock.pass(10_000)
    assert.ok(swept.a >= 50 && swept.b >= 50, JSON.stringify(swept))
    assert.deepEqual(
      [6, 7].map(shard => nodes.get('b')!.isWatched(shard)),
      [false, true],
    )
    hasListeners = false
    await clock.pass(5_000)
    assert.ok(!nodes.get('b')!.isWatched(7))
    const after = { ...swept }
    await clock.pass(5_000)
    assert.deepEqual(swept, after)
    assert.equal(clock.pending, 0)
  })
})
