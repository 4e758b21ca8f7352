import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { systemClock } from '../../../../src/base/lib/clock.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { GeoWatches } from '../../../../src/cluster/node/geo/watches.ts'
import type { Call } from '../../../../src/cluster/node/ports.ts'
import type { WatchResult } from '../../../../src/cluster/node/watch/ports.ts'
import { encodeEnvelope, prepareOperation } from '../../../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../../../src/core/commands/machine/machine.ts'
import { commands, parseCall } from '../../../../src/core/commands/table.ts'
import { MovementRing, movementsOf } from '../../../../src/core/keyspace/geo/movements.ts'
import { MemoryRows } from '../../../../src/core/keyspace/rows/memory-rows.ts'
import { ChangeRing } from '../../../../src/core/keyspace/watch/changes.ts'
import { targetOf } from '../../../support/call-target.ts'
import { fixedSharding } from '../../../support/fixed-sharding.ts'

/** One shard, its change ring, and a watch that reads the whole ring from a given position. */
class Bench {
  readonly rows = new MemoryRows()
  readonly movements = new MovementRing()
  readonly machine = new StateMachine(this.rows, commands, new ChangeRing(), this.movements)
  nowMs = 1
  /** Runs while the initial objects are being delivered. */
  meanwhile = () => {}

  write(line: string): void {
    const [name, ...args] = line.split(' ')
    const { command, args: parsed } = parseCall(name!, args.map(fromUtf8))
    const operation = prepareOperation(command, parsed, { wallMs: this.nowMs, random: new Prng(1) })
    const entry = encodeEnvelope({ timestampMs: this.nowMs, session: null, operations: [operation] })
    this.machine.apply(this.machine.revision + 1, entry)
  }

  async seen(area: string): Promise<string[]> {
    const seen: string[] = []
    const geoWatches = new GeoWatches({
      clock: systemClock,
      sharding: fixedSharding(1),
      timeoutMsMax: 1_000,
      router: targetOf(async ({ command, args }: Call) => {
        const found = this.machine.read(commands.get(command)!, args, { wallNowMs: null })
        assert.ok(found.kind === 'reply')
        return { reply: found.reply, revision: found.revision, lagMs: 0 }
      }),
      watches: {
        open: async ({ prefix, from }) => {
          const position = (from as ReadonlyMap<number, number>).get(0)!
          const target = { kind: 'prefix', prefix: toLatin1(prefix!) } as const
          assert.equal(target.prefix, movementsOf('n'))
          const { changes } = this.movements.read(position, this.machine.revision, target, 1e9)
          const update: WatchResult[] = [
            { kind: 'changes', shard: 0, changes, position: this.machine.revision },
          ]
          return {
            cursor: new Map([[0, position]]),
            close: () => {},
            next: async () => update.shift() ?? { kind: 'idle' },
          }
        },
      },
    })
    const watch = await geoWatches.open({
      namespace: fromUtf8('n'),
      area: area.split(' ').map(fromUtf8),
      from: null,
      onObjects: async given => {
        for (const { key, value } of given) seen.push(`${toLatin1(key)} ${toLatin1(value)}`)
        this.meanwhile()
      },
    })
    const update = await watch.next(1e9, 0)
    if (update.kind === 'changes')
      for (const { key, type, value } of update.changes) seen.push(`${type} ${key} ${toLatin1(value!)}`)
    return seen
  }
}

describe('a watch of geo objects', () => {
  it('continues exactly after its initial objects, despite concurrent writes', async () => {
    const bench = new Bench()
    for (const line of ['a 1 1', 'b 2 2', 'far 50 50']) bench.write(`GEO.SAVE n ${line}`)
    bench.write('GEO.SAVE other a 1 1')
    bench.meanwhile = () => {
      for (const line of ['a 1 3', 'b 60 60', 'far 1 1', 'off 70 70']) bench.write(`GEO.SAVE n ${line}`)
      bench.write('GEO.DELETE n a')
    }
    assert.deepEqual(await bench.seen('BOX 0 0 9 9'), [
      ...['a 1 1', 'b 2 2'],
      ...['inside a 1 3', 'exit b 60 60', 'enter far 1 1', 'exit a 1 3'],
    ])
  })

  it('does not repeat what a later page already showed if the view of the first page expired', async () => {
    const bench = new Bench()
    for (let i = 0; i < 10_001; i++) bench.write(`GEO.SAVE n t${String(i).padStart(5, '0')} 1 1`)
    let pages = 0
    bench.meanwhile = () => {
      if (pages++ > 0) return
      // Views expire sooner than this.
      bench.nowMs += 60_000
      bench.write('GEO.SAVE n t00000 2 2')
      bench.write('GEO.SAVE n t10000 2 2')
    }
    const seen = await bench.seen('BOX 0 0 9 9')
    assert.deepEqual(seen.slice(10_000), ['t10000 2 2', 'inside t00000 2 2'])
  })
})
