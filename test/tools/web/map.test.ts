import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { land } from '../../../src/tools/web/land.ts'
import { markersOf } from '../../../src/tools/web/markers.ts'

describe('the map', () => {
  it('has no coastline that jumps across the antimeridian', () => {
    const rings = land.split('M').slice(1)
    assert.ok(rings.length > 100)
    for (const ring of rings) {
      const points = [...ring.matchAll(/(-?[\d.]+),(-?[\d.]+)/g)].map(
        ([, x, y]) => [Number(x), Number(y)] as const,
      )
      for (const [i, [x, y]] of points.entries()) {
        // Antarctica is closed along the bottom edge.
        if (y < 89) assert.ok(Math.abs(x - points.at(i - 1)![0]) < 90, `a line jumps to ${x}, ${y}`)
      }
    }
  })

  it('groups dense objects into markers that are at an object and do not overlap, and loses none', () => {
    const dense = Array.from({ length: 5_000 }, (_, i) => ({
      id: `p${i}`,
      x: (i % 100) / 4,
      y: Math.floor(i / 100) / 4,
    }))
    const markers = markersOf([...dense, { id: 'alone', x: -71.5, y: 3.25 }], 10)
    assert.equal(new Set(markers.flatMap(({ objects }) => objects)).size, 5_001)
    for (const a of markers) {
      assert.ok(a.objects.some(({ x, y }) => x === a.x && y === a.y))
      assert.ok(a.objects.every(({ x, y }) => Math.hypot(x - a.x, y - a.y) < 10))
      for (const b of markers) assert.ok(a === b || Math.hypot(a.x - b.x, a.y - b.y) >= 10)
    }
  })
})
