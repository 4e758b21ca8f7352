import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Pace } from '../../src/shard/pace.ts'
import { ProcessClock, World } from '../sim/world.ts'

function start() {
  const world = new World(1)
  const wakes: number[] = []
  const pace = new Pace(new ProcessClock(world), () => wakes.push(world.nowMs), 2, 5)
  const fly = () => {
    const flight = { isOver: false, isDone: () => flight.isOver }
    assert.ok(pace.mayStart())
    pace.started(flight)
    return flight
  }
  return { world, wakes, pace, fly }
}

describe('the pace of a node', () => {
  it('never delays work that follows finished work', async () => {
    const { world, wakes, fly } = start()
    for (let i = 0; i < 10; i++) fly().isOver = true
    await world.run(100)
    assert.deepEqual(wakes, [])
  })

  it('holds work at the limit until any flight is done', async () => {
    const { world, wakes, pace, fly } = start()
    const [, second] = [fly(), fly()]
    assert.equal(pace.mayStart(), false)
    pace.wakeLater()
    second.isOver = true
    fly()
    await world.run(100)
    assert.deepEqual(wakes, [])
  })

  it('stops counting a flight that never ends, and wakes the loop for the held work', async () => {
    const { world, wakes, pace, fly } = start()
    fly()
    fly()
    assert.equal(pace.mayStart(), false)
    pace.wakeLater()
    pace.wakeLater()
    await world.run(100, () => wakes.length > 0)
    assert.deepEqual(wakes, [5])
    assert.ok(pace.mayStart())
  })
})
