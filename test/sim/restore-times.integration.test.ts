/** The time that an event gives for `restore --at`, compared with the log, in a cluster whose clocks differ. */
import assert from 'node:assert/strict'
import { after, before, describe, it, mock } from 'node:test'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { NodeService } from '../../src/cluster/node/node-service.ts'
import { type Call, execute, plainCall } from '../../src/cluster/node/ports.ts'
import { isEffectsEntry } from '../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../src/core/commands/machine/machine.ts'
import { atomicArgs } from '../../src/core/commands/server/atomic.ts'
import { maySpanShards } from '../../src/core/commands/shared/one-slot.ts'
import { commands } from '../../src/core/commands/table.ts'
import { argsOf } from '../../src/core/metadata/partition-slots.ts'
import { attributedService, descriptions } from '../../src/wire/auth/attributed-service.ts'
import { loggedEvents } from './event-log.ts'
import { SimCluster } from './sim-cluster.ts'

const shardCount = 4
const bytesOf = (words: readonly (string | Uint8Array)[]) =>
  words.map(each => (typeof each === 'string' ? fromUtf8(each) : each))
const callOf = (command: string, ...words: (string | Uint8Array)[]) =>
  plainCall(command, bytesOf(words), 5_000)
const transaction = (name: string, ...statements: (string | Uint8Array)[][]) => {
  const operations = statements.map(([command, ...words]) => ({
    command: command as string,
    args: bytesOf(words),
  }))
  return plainCall(name, atomicArgs(operations[0]!.args[0]!, operations), 5_000)
}

describe('the time just before a deletion', () => {
  const cluster = new SimCluster(7, { shardCount })
  const { world } = cluster
  let applied: { readonly data: Buffer; readonly stampMs: number }[] = []
  let services: NodeService[]
  let lastId = 0

  before(async () => {
    const { applyEntry } = StateMachine.prototype
    mock.method(
      StateMachine.prototype,
      'applyEntry',
      function (this: StateMachine, ...args: Parameters<typeof applyEntry>) {
        const results = applyEntry.apply(this, args)
        applied.push({ data: Buffer.from(args[1]), stampMs: this.logClockMs })
        return results
      },
    )
    assert.ok(await cluster.boot(3))
    for (const [i, machine] of cluster.machines.entries()) machine.setWall(200 * (i - 1))
    await world.run(world.nowMs + 20_000)
    services = cluster.machines.map(({ node }) => attributedService(node!, 'ada'))
  })
  after(() => mock.restoreAll())

  /** Returns the events that `work` has caused. */
  async function eventsOf(work: () => Promise<unknown>) {
    applied = []
    const running = work()
    running.catch(() => {})
    await world.run(world.nowMs + 3_000)
    await running
    const events = await loggedEvents(cluster.machines[0]!, { after: lastId, kinds: ['flush', 'stream'] })
    lastId = Math.max(lastId, ...events.map(({ id }) => id!))
    return events
  }

  const stampsOf = (command: string) =>
    applied
      .filter(({ data }) => (command === 'a script' ? isEffectsEntry(data) : data.includes(command)))
      .map(({ stampMs }) => stampMs)

  async function check(work: () => Promise<unknown>, message: string, command: string) {
    const events = await eventsOf(work)
    assert.deepEqual(
      events.map(({ message, actor, restoreMs }) => ({ message, actor, restoreMs })),
      [{ message, actor: 'ada', restoreMs: Math.min(...stampsOf(command)) - 1 }],
    )
  }

  const createStream = (service: NodeService) =>
    eventsOf(async () => {
      await service.streams.create({
        name: 's',
        partitions: 1,
        retentionMs: null,
        retentionBytes: null,
        ifMissing: true,
      })
    })
  const createGroup = (service: NodeService) =>
    eventsOf(() =>
      execute(service, callOf('GROUP.RESET', 'g', String(service.streams.known('s')!.id), '0', '0')),
    )

  it('has a description for each command that destroys data', () => {
    const names = [...commands.values()].filter(({ destroys }) => destroys).map(({ name }) => name)
    assert.deepEqual(names.sort(), Object.keys(descriptions).sort())
  })

  it('precedes the earliest entry of a flush, whichever node is called', async () => {
    for (const service of services) {
      await check(() => execute(service, callOf('flushall')), 'all databases were flushed', 'FLUSHALL')
      assert.ok(
        Math.max(...stampsOf('FLUSHALL')) - Math.min(...stampsOf('FLUSHALL')) > 100,
        'the clocks differ',
      )
      await check(
        () => execute(service, { ...callOf('FLUSHDB'), database: 3 }),
        'database 3 was flushed',
        'FLUSHDB',
      )
    }
  })

  it('precedes a script that flushes, even if the script then fails', async () => {
    for (const service of services) {
      const inDatabase = (call: Call) => execute(service, { ...call, database: 2 })
      const message = 'database 2 was flushed by a script'
      for (const run of [
        () =>
          inDatabase(
            callOf('EVAL', 'redis.call("publish", "c", "m") return redis.call(ARGV[1])', '0', 'flushdb'),
          ),
        () => assert.rejects(inDatabase(callOf('EVAL', 'redis.call("flushdb") error("late")', '0')), /late/),
      ]) {
        await eventsOf(() => inDatabase(callOf('SET', 'k', 'v')))
        await check(run, message, 'a script')
      }
      await check(
        () => inDatabase(transaction('KEY.EXEC', ['SET', 'k', 'v'], ['EVAL', 'redis.call("flushdb")', '0'])),
        'database 2 was flushed in a transaction',
        'a script',
      )
      const undone = transaction(
        'ATOMIC',
        ['SET', 'k', 'v'],
        ['EVAL', 'redis.call("flushdb") error("late")', '0'],
      )
      assert.deepEqual(await eventsOf(() => assert.rejects(inDatabase(undone), /late/)), [])
    }
  })

  it('precedes the deletion or truncation of a stream, and the deletion of a group', async () => {
    for (const service of services) {
      await createStream(service)
      await createGroup(service)
      const deleteGroup = () => execute(service, callOf('GROUP.DELETE', 'g'))
      await check(deleteGroup, 'the consumer group g was deleted', 'GROUP.DELETE')
      assert.deepEqual(await eventsOf(deleteGroup), [])
      const truncated = 'the stream s was truncated before offset 0 of partition 0'
      await check(() => service.streams.truncate('s', 0, 0), truncated, 'STREAM.TRIM')
      const trim = async () =>
        execute(service, callOf('STREAM.TRIM', ...argsOf(await service.streams.find('s', 0)), '0'))
      await check(trim, truncated, 'STREAM.TRIM')
      await check(() => service.streams.delete('s'), 'the stream s was deleted', 'META.STREAM.DELETE')
    }
  })

  it('precedes a transaction that deletes, which cannot span shards', async () => {
    await createStream(services[0]!)
    for (const service of services) {
      for (const name of ['KEY.EXEC', 'ATOMIC']) {
        await createGroup(service)
        const call = transaction(name, ['SET', '{g}k', 'v'], ['GROUP.DELETE', 'g'])
        await check(() => execute(service, call), 'the consumer group g was deleted', 'GROUP.DELETE')
      }
      const ordinary = transaction('ATOMIC', ['SET', '{g}k', 'v'], ['SET', 'k2', 'v'])
      assert.deepEqual(await eventsOf(() => execute(service, ordinary)), [])
    }
    for (const command of commands.values())
      if (command.destroys) assert.ok(command.mayBeAtomic === false || !maySpanShards(command), command.name)
  })

  it('is absent if only a retry is seen, because the retry came later', async () => {
    const [service, node] = [services[0]!, cluster.machines[1]!.node!]
    await createGroup(service)
    const id = Buffer.alloc(16, 1)
    id.writeUIntBE(node.status().timeMs, 0, 6)
    const call = { ...callOf('GROUP.DELETE', 'g'), session: { id, sequence: 1, ackedBelow: 0 } }
    const events = await eventsOf(() => execute(node, call).then(() => execute(service, call)))
    assert.deepEqual(
      events.map(({ restoreMs }) => restoreMs),
      [undefined],
    )
  })

  it('is that of the first flush if many share an event', async () => {
    const events = await eventsOf(async () => {
      for (let i = 0; i < 100; i++) await execute(services[0]!, callOf('FLUSHALL'))
    })
    const counts = events.map(({ message }) => Number(/(\d+) times/.exec(message)?.[1] ?? 1))
    assert.equal(
      counts.reduce((sum, each) => sum + each),
      100,
    )
    assert.ok(events.length <= 15, `${events.length} events`)
    assert.equal(events[0]!.restoreMs, Math.min(...stampsOf('FLUSHALL')) - 1)
  })
})
