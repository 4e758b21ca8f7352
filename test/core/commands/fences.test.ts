import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { toLatin1, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Shape } from '../../../src/core/geometry/area.ts'
import { checksumOf, type Fence, fenceLimits } from '../../../src/core/keyspace/geo/fences.ts'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import { decodeStored } from '../../../src/core/keyspace/streams/record.ts'
import { rejection, Shard } from './shard.ts'

const depot: Shape = { kind: 'circle', latitude: 0, longitude: 0, meters: 200_000 }
const strip: Shape = { kind: 'box', latitudes: [-10, 10], west: 170, east: -170 }
const yard: Shape = {
  kind: 'polygon',
  corners: [
    [0, 0],
    [0, 10],
    [10, 0],
  ].map(([latitude, longitude]) => ({ latitude: latitude!, longitude: longitude! })),
}

function fence(id: number, name: string, shape: Shape, more: Partial<Fence> = {}): Fence {
  const events = { stream: 1, partition: 0, key: 'events/0' }
  return {
    id,
    namespace: 'f',
    name,
    shape,
    detect: ['enter', 'exit', 'inside'],
    isInitial: false,
    events,
    ...more,
  }
}

class Fenced extends Shard {
  private seen = 0
  private version = 0

  set(...fences: Fence[]): void {
    this.call('FENCE.SET', String(++this.version), JSON.stringify(fences))
  }

  /** Returns the events since the last call as `fence event id lat lon`, with `at` in ms since the start. */
  update(): string[] {
    const keyspace = new Keyspace(this.rows)
    const { records, end } = keyspace.partitions.read({ stream: 1, partition: 0 }, this.seen, 100_000, 1e9)
    this.seen = end
    return records.views().map(bytes => {
      const { key, value } = decodeStored(bytes)
      const { fence, event, id, lat, lon, at } = JSON.parse(toUtf8(value)) as Record<string, unknown>
      assert.equal(id, toLatin1(key!))
      return `${fence} ${event} ${id} ${lat} ${lon} +${(at as number) - 1_700_000_000_000}`
    })
  }
}

describe('fences', () => {
  it('report objects that enter, move within and leave, in the same entry as the write', () => {
    const shard = new Fenced()
    shard.set(fence(1, 'depot', depot), fence(2, 'yard', yard), fence(3, 'other', depot, { namespace: 'g' }))
    shard.call('GEO.SAVE', 'f', 'truck', '50', '0')
    assert.deepEqual(shard.update(), [])
    shard.nowMs += 5
    shard.call('GEO.SAVE', 'f', 'truck', '1', '1')
    assert.deepEqual(shard.update(), ['depot enter truck 1 1 +5', 'yard enter truck 1 1 +5'])
    shard.call('GEO.SAVE', 'f', 'truck', '5', '5')
    assert.deepEqual(shard.update(), ['depot exit truck 5 5 +5', 'yard inside truck 5 5 +5'])
    shard.call('GEO.DELETE', 'f', 'truck', 'none')
    shard.call('GEO.DELETE', 'f', 'truck')
    assert.deepEqual(shard.update(), ['yard exit truck 5 5 +5'])
  })

  it('behave the same whether a shard receives changes or whole lists', () => {
    const random = new Prng(3)
    const [whole, changed] = [new Fenced(), new Fenced()]
    let fences: Fence[] = []
    for (let version = 1; version <= 60; version++) {
      const removed = fences.filter(() => random.below(5) === 0)
      const added: Fence[] =
        random.below(4) === 0
          ? []
          : [
              fence(version, `f${version}`, version % 2 === 0 ? depot : yard, {
                isInitial: version % 3 === 0,
              }),
            ]
      fences = [...fences.filter(each => !removed.includes(each)), ...added]
      const list = [JSON.stringify(fences)]
      const changes = [JSON.stringify(added), checksumOf(fences), ...removed.map(({ id }) => id)].map(String)
      whole.call('FENCE.SET', `${version}`, ...list)
      assert.equal(
        changed.call('FENCE.SET', `${version}`, ...(random.below(6) === 0 ? list : changes)),
        version,
      )
      const object = ['f', `o${random.below(4)}`, `${random.below(8)}`, `${random.below(3)}`]
      for (const shard of [whole, changed]) shard.call('GEO.SAVE', ...object)
      assert.deepEqual(changed.update(), whole.update())
      const stored = new Keyspace(changed.rows).fences.all()
      assert.deepEqual(
        stored.map(each => ({ ...each, area: null })),
        fences.map(each => ({ ...each, area: null })),
      )
    }
  })

  it('ignore changes that are late, or that follow one which the shard has missed', () => {
    const shard = new Fenced()
    const [first, second] = [fence(1, 'depot', depot), fence(2, 'yard', yard)]
    const add = (version: number, added: Fence, ...all: Fence[]) =>
      shard.call('FENCE.SET', `${version}`, JSON.stringify([added]), `${checksumOf(all)}`)
    assert.deepEqual(
      [
        add(2, second, first, second),
        add(1, first, first),
        add(2, second, first, second),
        add(1, first, first),
      ],
      [0, 1, 2, 2],
    )
  })

  it('are added with the same writes beside any number of others', () => {
    const writtenBeside = (count: number) => {
      const shard = new Fenced()
      const all = Array.from({ length: count + 1 }, (_, i) => fence(1_000 + i, 'depot', depot))
      shard.call('FENCE.SET', '1', JSON.stringify(all.slice(0, -1)), `${checksumOf(all.slice(0, -1))}`)
      const before = shard.dump()
      assert.equal(shard.call('FENCE.SET', '2', JSON.stringify(all.slice(-1)), `${checksumOf(all)}`), 2)
      return Object.entries(shard.dump()).flatMap(([row, value]) =>
        before[row] === value ? [] : [value.length],
      )
    }
    assert.deepEqual(writtenBeside(500), writtenBeside(5))
  })

  it('report only the selected events, and nothing after they are deleted', () => {
    const shard = new Fenced()
    shard.set(fence(1, 'strip', strip, { detect: ['exit'] }))
    for (const longitude of ['180', '-175', '175', '0']) shard.call('GEO.SAVE', 'f', 'ship', '0', longitude)
    assert.deepEqual(shard.update(), ['strip exit ship 0 0 +0'])
    shard.call('GEO.SAVE', 'f', 'ship', '0', '180')
    shard.set()
    shard.call('GEO.DELETE', 'f', 'ship')
    assert.deepEqual(shard.update(), [])
  })

  it('date the exit of an expired object at its expiry time, whichever command finds it first', () => {
    const shard = new Fenced()
    shard.set(fence(1, 'depot', depot))
    for (const id of ['swept', 'saved', 'deleted']) shard.call('GEO.SAVE', 'f', id, '0', '0', 'PX', '100')
    shard.update()
    shard.nowMs += 500
    shard.call('GEO.SAVE', 'f', 'saved', '1', '0')
    shard.call('GEO.DELETE', 'f', 'deleted')
    shard.sweep()
    assert.deepEqual(shard.update(), [
      ...['depot exit saved 0 0 +100', 'depot enter saved 1 0 +500'],
      ...['depot exit deleted 0 0 +100', 'depot exit swept 0 0 +100'],
    ])
  })

  it('report existing objects as inside, or as entered on request', () => {
    const shard = new Fenced()
    for (const id of ['a', 'b', 'c']) shard.call('GEO.SAVE', 'f', id, '0', '0')
    shard.call('GEO.SAVE', 'f', 'gone', '0', '0', 'PX', '100')
    shard.nowMs += 100
    shard.set(fence(1, 'late', depot), fence(2, 'all', depot, { isInitial: true }))
    assert.deepEqual(
      shard.update(),
      ['a', 'b', 'c'].map(id => `all enter ${id} 0 0 +100`),
    )
    shard.sweep()
    shard.call('GEO.SAVE', 'f', 'b', '1', '0')
    assert.deepEqual(shard.update(), ['late inside b 1 0 +100', 'all inside b 1 0 +100'])
  })

  it('report many existing objects in steps, each once and before its other events', () => {
    const shard = new Fenced()
    const count = 2 * fenceLimits.initialObjectsMax + 10
    for (let i = 0; i < count; i++) shard.call('GEO.SAVE', 'f', `t${i}`, '0', '0')
    shard.set(fence(1, 'all', depot, { isInitial: true }))
    // This ID sorts after those of the first step.
    shard.call('GEO.SAVE', 'f', 't999', '50', '0')
    shard.call('GEO.DELETE', 'f', 't998')
    shard.call('GEO.SAVE', 'f', 't9999', '0', '0')
    while (shard.machine.nextExpiry() !== null) shard.sweep()
    const events = new Map<string, string[]>()
    for (const line of shard.update()) {
      const [, event, id] = line.split(' ')
      events.set(id!, [...(events.get(id!) ?? []), event!])
    }
    assert.equal(events.size, count + 1)
    for (const [id, all] of events)
      assert.deepEqual(all, ['t999', 't998'].includes(id) ? ['enter', 'exit'] : ['enter'], id)
  })

  it('reject an entire entry with too many events, and spread sweeps and drops over several entries', () => {
    const shard = new Fenced()
    const all = Array.from({ length: 200 }, (_, i) => fence(i + 1, `f${i}`, depot, { detect: ['exit'] }))
    for (let i = 0; i < 60; i++) shard.call('GEO.SAVE', 'f', `t${i}`, '0', '0')
    for (let i = 0; i < 60; i++) shard.call('GEO.SAVE', 'f', `x${i}`, '0', '0', 'PX', '1')
    shard.set(...all)
    const ids = Array.from({ length: 60 }, (_, i) => `t${i}`)
    assert.throws(() => shard.call('GEO.DELETE', 'f', ...ids), rejection('OVERLOADED'))
    assert.deepEqual([shard.update(), shard.call('GEO.GET', 'f', 't59')], [[], '0 0'])
    shard.nowMs += 10
    let sweeps = 0
    for (; shard.machine.nextExpiry() !== null; sweeps++) shard.sweep()
    assert.deepEqual([shard.update().length, sweeps > 1], [60 * 200, true])
  })

  it('ignore an older version, and emit nothing if their stream is deleted', () => {
    const shard = new Fenced()
    shard.set(fence(1, 'depot', depot))
    shard.set()
    assert.equal(shard.call('FENCE.SET', '1', JSON.stringify([fence(1, 'depot', depot)])), 2)
    shard.call('GEO.SAVE', 'f', 'a', '0', '0')
    assert.deepEqual(shard.update(), [])
    shard.set(fence(2, 'depot', depot))
    shard.call('STREAM.DROP', '5')
    shard.call('GEO.SAVE', 'f', 'a', '1', '0')
    assert.deepEqual(shard.update(), [])
    assert.throws(() => shard.call('FENCE.SET', '9', '[{"id":1}]'), rejection('INVALID_ARGUMENT'))
  })

  it('report events that match the position of each object after any history', () => {
    const random = new Prng(5)
    const shard = new Fenced()
    const shapes: readonly Shape[] = [depot, yard, strip]
    const isIn = [
      (lat: number, lon: number) => Math.hypot(lat, lon) < 1.7,
      (lat: number, lon: number) => lat >= 0 && lon >= 0 && lat + lon <= 10,
      (lat: number, lon: number) => Math.abs(lat) <= 10 && Math.abs(lon) >= 170,
    ]
    for (let i = 0; i < 20; i++) shard.call('GEO.SAVE', 'f', `t${i}`, '1', '1')
    shard.set(...shapes.map((shape, i) => fence(i + 1, String(i), shape, { isInitial: true })))
    /** The positions of the objects, and the objects that are inside according to the events. */
    const objects = new Map<string, readonly [number, number, number]>()
    for (let i = 0; i < 20; i++) objects.set(`t${i}`, [1, 1, 0])
    const inside = new Set<string>()
    const check = () => {
      for (const line of shard.update()) {
        const [name, event, id] = line.split(' ')
        const location = `${name} ${id}`
        assert.equal(inside.has(location), event !== 'enter', line)
        if (event === 'exit') inside.delete(location)
        else inside.add(location)
      }
      const wanted = [...objects].flatMap(([id, [lat, lon]]) =>
        isIn.flatMap((is, i) => (is(lat, lon) ? [`${i} ${id}`] : [])),
      )
      assert.deepEqual([...inside].sort(), wanted.sort())
    }
    check()
    for (let i = 0; i < 1_500; i++) {
      const id = `t${random.below(25)}`
      shard.nowMs += random.below(50)
      if (random.below(5) === 0) {
        shard.call('GEO.DELETE', 'f', id)
        objects.delete(id)
      } else {
        const [lat, lon] = [random.below(13) - 1, [0, 1, 5, 9, 11, 175, -175][random.below(7)]!]
        const ms = random.below(3) === 0 ? 1 + random.below(300) : 0
        shard.call('GEO.SAVE', 'f', id, String(lat), String(lon), ...(ms === 0 ? [] : ['PX', String(ms)]))
        objects.set(id, [lat, lon, ms === 0 ? 0 : shard.nowMs + ms])
      }
      if (random.below(10) !== 0) continue
      while ((shard.machine.nextExpiry() ?? Number.POSITIVE_INFINITY) <= shard.nowMs) shard.sweep()
      for (const [id, [, , dueMs]] of objects) if (dueMs !== 0 && dueMs <= shard.nowMs) objects.delete(id)
      check()
    }
  })
})
