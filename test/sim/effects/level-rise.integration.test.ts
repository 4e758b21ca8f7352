import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { sessionId } from '../../../src/base/api/sessions.ts'
import { featureLevels, levelMin, supportedLevel } from '../../../src/base/feature-levels.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Call } from '../../../src/cluster/node/ports.ts'
import { callOf, type Sent, send, settle } from '../scripted-calls.ts'
import { SimCluster } from '../sim-cluster.ts'
import { evalOf } from './scene.ts'

/**
 * Returns the position of its argument in the string, so a second run would give another result. The position is negative
 * below `featureLevels.repeatedOptions`, so the result also shows the level of the run.
 */
const append = `
  local position = redis.call('append', KEYS[1], ARGV[1]) / #ARGV[1]
  return redis.pcall('set', KEYS[1], '', 'NX', 'NX') and -position or position`
const seed = 1
const nameChars = 4
const intervalMs = 20
/** A copy follows in the same turn, while the first is in the log, and long after it. */
const retryDelaysMs = [0, 1, 600]

interface Script {
  readonly name: string
  readonly call: Call
  readonly copies: Sent[]
  readonly levels: Set<number>
}

describe('scripts that are retried while the feature level rises', () => {
  it('are applied once, in the same way on every replica', async context => {
    // A script can observe this feature, so it stands in for one of the newest level.
    const { repeatedOptions } = featureLevels
    Object.assign(featureLevels, { repeatedOptions: supportedLevel })
    context.after(() => Object.assign(featureLevels, { repeatedOptions }))
    const cluster = new SimCluster(seed, { isWatched: true, shardCount: 1 })
    const { world, machines, network } = cluster
    const random = new Prng(seed)
    // The bootstrap node sets the first level, and one member is enough to hold it.
    const hold = (machine: { featureLevelMax: number }, i: number) => {
      if (i === 0) machine.featureLevelMax = levelMin
    }
    assert.ok(await cluster.boot(3, hold))
    assert.equal(cluster.level, levelMin)

    const scripts: Script[] = []
    const [holder, ...others] = machines
    const sendCopy = (script: Script) => {
      script.levels.add(cluster.levelEverywhere)
      script.copies.push(send(others[random.below(others.length)]!, script.call))
    }
    const load = async (ms: number, isDone = () => false) => {
      for (const untilMs = world.nowMs + ms; world.nowMs < untilMs && !isDone(); ) {
        const name = String(scripts.length).padStart(nameChars, '0')
        const id = sessionId(Math.floor(world.wallMs), random.bytes(10))
        const call = { ...evalOf(append, 'names', name), session: { id, sequence: 1, ackedBelow: 1 } }
        const script: Script = { name, call, copies: [], levels: new Set() }
        scripts.push(script)
        sendCopy(script)
        for (const delayMs of retryDelaysMs) others[0]!.clock.soon(delayMs, () => sendCopy(script))
        await world.run(world.nowMs + intervalMs)
      }
    }
    // Slow links keep several entries in flight at any moment.
    network.faults.delayMeanMs = intervalMs / 2
    await load(300)
    holder!.crash()
    holder!.featureLevelMax = supportedLevel
    void holder!.start({ seeds: machines.map(({ address }) => address) })
    await load(30_000, () => cluster.levelEverywhere === supportedLevel)
    await load(300)
    await world.run(world.nowMs + 1_000)
    await settle(
      cluster,
      scripts.flatMap(({ copies }) => copies),
    )

    assert.ok(scripts.some(({ levels }) => levels.has(levelMin) && levels.has(supportedLevel)))
    const read = send(holder!, callOf('GET', 'names'))
    await settle(cluster, [read])
    const applied = read.text.match(new RegExp(`.{${nameChars}}`, 'g'))!
    assert.deepEqual(
      applied.toSorted(),
      scripts.map(({ name }) => name),
    )
    const signs = new Set<number>()
    for (const { name, copies } of scripts) {
      const results = copies.filter(({ outcome }) => outcome === 'done').map(({ text }) => Number(text))
      assert.deepEqual(
        [...new Set(results)].map(Math.abs),
        [applied.indexOf(name) + 1],
        `the results of ${name}`,
      )
      signs.add(Math.sign(results[0]!))
    }
    assert.deepEqual([...signs], [-1, 1])

    const leader = machines.find(({ node }) => node!.host.group(0)!.isLeader)!
    const index = leader.node!.host.group(0)!.proposeVerify()
    const digests = () => machines.map(({ node }) => node!.host.group(0)!.marks.verified)
    assert.ok(await world.run(world.nowMs + 10_000, () => digests().every(each => each?.index === index)))
    assert.deepEqual(digests(), Array(3).fill(digests()[0]))
    assert.deepEqual([...cluster.invariants!.violations, ...cluster.violations], [])
  })
})
