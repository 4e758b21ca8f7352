/** A quick subset of `npm run fuzz`. The seed is fixed, so that failures are reproducible. */
import assert from 'node:assert/strict'
import { after, describe, it } from 'node:test'
import { Prng } from '../../src/base/lib/prng.ts'
import { scale } from '../support/scale.ts'
import { families } from './families.ts'
import { decodes, type Family, runFamily } from './family.ts'
import { Mutator } from './mutate.ts'
import { Heartbeat } from './watchdog.ts'

const seed = 20_260_720
/**
 * The count for a decoder that takes microseconds. A whole recovery gets only its share, of which a small run leaves enough that
 * some inputs are taken and some are rejected.
 */
const inputsOf = ({ share }: Family) => scale(Math.min(4_000, Math.max(500, 30 / share)), 4_000)

describe('bad input', () => {
  const heartbeat = new Heartbeat()
  after(() => heartbeat.stop())

  for (const family of families) {
    const known = family.awaits === undefined ? {} : { skip: family.awaits }
    it(`of the kind ${family.name} is decoded or rejected: ${family.rejects}`, known, async t => {
      const stats = await runFamily(family, { seed, inputs: inputsOf(family), heartbeat })
      assert.deepEqual(stats.findings, [])
      // Inputs that all fail the first check would prove nothing.
      assert.ok(stats.taken > 0 && stats.rejected > 0, JSON.stringify(stats))
      t.diagnostic(`${stats.inputs} inputs, ${stats.rejected} rejected, ${stats.seconds.toFixed(1)} s`)
    })
  }
})

/** Burns a few milliseconds of user CPU time. A loop that only reads the clock would spend most of it in the kernel. */
function computeMore(): void {
  for (let i = 0, hash = 0; i < 3_000_000; i++) hash = Math.imul(hash ^ i, 0x01000193)
}

describe('the harness', () => {
  const family = (run: (random: Prng) => 'taken' | 'rejected') => ({
    name: 'none',
    rejects: '',
    share: 1,
    open: async () => ({ run }),
  })
  const of = (run: (random: Prng) => 'taken' | 'rejected') => runFamily(family(run), { seed, inputs: 2_000 })

  it('finds an undocumented exception and reproduces it by its number', async () => {
    const run = (random: Prng) =>
      decodes(['CORRUPT'], () => {
        if (random.below(500) === 0) throw new TypeError('not documented')
      })
    const { findings } = await of(run)
    assert.ok(findings.length > 0)
    const only = Number(/--only (\d+): TypeError/.exec(findings[0]!)![1])
    const again = await runFamily(family(run), { seed, inputs: 1, only })
    assert.equal(again.findings.length, 1)
  })

  it('finds an input that takes too long', async () => {
    let left = 3
    const { findings } = await of(random => {
      if (random.below(1_900) === 0 && left-- > 0)
        for (const from = process.cpuUsage(); process.cpuUsage(from).user < 350_000; ) computeMore()
      return 'taken'
    })
    assert.deepEqual([left <= 0, findings.length], [true, 1])
  })

  it('finds excessive allocation for one input, and leaked memory', async () => {
    const retained: Uint8Array[] = []
    const { findings } = await of(random => {
      retained.push(new Uint8Array(32 * 1024))
      if (random.below(1_900) === 0) new Uint8Array(400 * 1024 * 1024).fill(1)
      return 'taken'
    })
    assert.equal(findings.filter(each => /the process grew/.test(each)).length, 1)
    assert.equal(findings.filter(each => /are held/.test(each)).length, 1)
  })

  it('eventually mutates every byte of its input, and is deterministic for a seed', () => {
    const whole = new Uint8Array(40).map((_, i) => i + 100)
    const mutator = new Mutator([whole])
    const draw = () => {
      const random = new Prng(seed)
      return Array.from({ length: 2_000 }, () => mutator.next(random))
    }
    const all = draw()
    assert.deepEqual(draw(), all)
    for (let at = 0; at < whole.length; at++)
      assert.ok(all.some(each => each.byteLength === whole.length && each[at] !== whole[at]))
    assert.ok(all.some(each => each.byteLength < 20) && all.some(each => each.byteLength > 60))
  })
})
