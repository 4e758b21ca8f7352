import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { boxArea, circleArea, polygonArea, unorderedBoxArea } from '../../../src/core/geometry/area.ts'
import { cellNumberOf, rangesOver } from '../../../src/core/geometry/cover.ts'
import { scale } from '../../support/scale.ts'

const at = (latitude: number, longitude: number) => ({ latitude, longitude })

describe('an area', () => {
  it('includes its edges and corners', () => {
    const box = boxArea([0, 11.25], 0, 11.25)
    for (const corner of [at(0, 0), at(0, 11.25), at(11.25, 0), at(11.25, 11.25), at(5, 0)])
      assert.ok(box.contains(corner))
    assert.ok(!box.contains(at(-1e-9, 5)) && !box.contains(at(5, 11.250000001)))
    const triangle = polygonArea([at(0, 0), at(0, 10), at(10, 0)])
    for (const edge of [at(0, 0), at(0, 5), at(5, 5), at(5, 0), at(10, 0)]) assert.ok(triangle.contains(edge))
    assert.ok(!triangle.contains(at(5.01, 5)))
  })

  it('runs eastward across the antimeridian, where 180 and -180 are the same', () => {
    const box = boxArea([10, -10], 170, -170)
    assert.deepEqual(
      [175, 180, -180, -175, 0].map(longitude => box.contains(at(0, longitude))),
      [true, true, true, true, false],
    )
    assert.ok(boxArea([0, 0], 180, 180).contains(at(0, -180)))
    assert.ok(boxArea([0, 0], -180, 0).contains(at(0, 180)))
  })

  it('extends past 180 with longitudes in either order', () => {
    const box = unorderedBoxArea([-10, 10], [190, 170])
    assert.deepEqual(
      [175, 180, -180, -175, 0].map(longitude => box.contains(at(0, longitude))),
      [true, true, true, true, false],
    )
    assert.ok(unorderedBoxArea([90, -90], [180, -180]).contains(at(12, 34)))
  })

  it('that touches a pole contains it at any longitude', () => {
    for (const area of [
      boxArea([80, 90], 0, 1),
      circleArea(at(90, 12), 0),
      polygonArea([at(80, 0), at(80, 1), at(90, 0)]),
    ]) {
      assert.ok(area.contains(at(90, -77)))
      assert.ok(!area.contains(at(-90, 0)))
    }
  })

  it('is fully covered by its cell ranges, which do not overlap', () => {
    const random = new Prng(16)
    const draw = (max: number) =>
      random.below(2) === 0 ? (random.below(17) - 8) * (max / 8) : random.next() * 2 * max - max
    for (let i = 0; i < scale(300, 2_000); i++) {
      const center = at(draw(90), draw(180))
      const area =
        i % 2 === 0
          ? boxArea([draw(90), center.latitude], draw(180), center.longitude)
          : circleArea(center, 10 ** random.below(8))
      const ranges = rangesOver(area.boxes, i % 3 === 0 ? 12 : 96)
      for (const [j, [from, to]] of ranges.entries())
        assert.ok(from < to && (j === 0 || ranges[j - 1]![1] < from))
      for (let j = 0; j < 50; j++) {
        const near = random.next() * 10 ** -random.below(6)
        const point =
          j % 2 === 0
            ? at(draw(90), draw(180))
            : at(center.latitude * (1 - near), center.longitude * (1 - near))
        if (!area.contains(point)) continue
        const cell = cellNumberOf(point)
        assert.ok(ranges.some(([from, to]) => cell >= from && cell < to))
      }
    }
  })
})
