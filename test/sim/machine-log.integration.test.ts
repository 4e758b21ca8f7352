import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { silentLogger } from '../../src/base/lib/logger.ts'
import { MachineLog } from './machine-log.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'
import { ProcessClock, World } from './world.ts'

describe('the log of a simulated machine', () => {
  it('has every line or the number of missing ones, whatever happens to its disk', async () => {
    const world = new World(1)
    const wrong: string[] = []
    let gaps = 0
    const log = new MachineLog(
      description => wrong.push(description),
      () => gaps++,
    )
    const logger = log.start(new ProcessClock(world), silentLogger)
    for (const how of ['full', 'hung'] as const) {
      log.fail(how)
      for (let i = 0; i < 40; i++) logger.info('event')
      log.repair()
      await world.run(world.nowMs + 2_000)
      logger.warn('after')
    }
    log.check()
    assert.deepEqual(wrong, [])
    assert.equal(gaps, 2)
  })

  it('accounts for every line under any sequence of faults, restarts and lines', async () => {
    const world = new World(2)
    const { random } = world
    const wrong: string[] = []
    const log = new MachineLog(
      description => wrong.push(description),
      () => {},
    )
    for (let incarnation = 0; incarnation < 40; incarnation++) {
      const clock = new ProcessClock(world)
      const logger = log.start(clock, silentLogger)
      for (let step = 0; step < 60; step++) {
        const draw = random.below(8)
        if (draw === 0) log.fail(random.below(2) === 0 ? 'full' : 'hung')
        else if (draw === 1) log.repair()
        else if (draw === 2) await world.run(world.nowMs + random.below(1_500))
        else logger.info('x'.repeat(random.below(60)))
      }
      if (random.below(2) === 0) {
        log.repair()
        await world.run(world.nowMs + 2_500)
        log.check()
      }
      clock.isAlive = false
    }
    assert.deepEqual(wrong, [])
  })

  it('blocks neither the nodes of a cluster nor their restart', async () => {
    const cluster = new SimCluster(3, { isWatched: true })
    const { world, machines, violations } = cluster
    assert.ok(await cluster.boot(3))
    for (const machine of machines) machine.log.fail(machine === machines[0] ? 'hung' : 'full')
    const [, second] = machines as [SimMachine, SimMachine]
    second.crash()
    void second.start().catch(() => {})
    assert.ok(
      await world.run(world.nowMs + 30_000, () => second.node?.isServing() === true && cluster.isSettled(3)),
    )
    for (const machine of machines) machine.log.repair()
    await world.run(world.nowMs + 5_000)
    cluster.compareReplicas()
    assert.deepEqual(violations, [])
  })
})
