import type { Prng } from '../../../../src/base/lib/prng.ts'
import { randomParse } from '../../../fuzz/script-families.ts'
import type { RedisTarget } from '../redis/target.ts'
import { scriptCases } from './cases.ts'
import { ScriptedNode } from './harness.ts'

/** Runs the fixed scripts and some random inputs for the libraries here and in Redis, and describes each difference. */
export async function scriptDifferences(
  redis: RedisTarget,
  random: Prng,
  inputs: number,
  isSkipped = (_call: readonly string[]) => false,
): Promise<string[]> {
  const node = new ScriptedNode()
  const fixed = scriptCases.flatMap(words => [['FLUSHALL'], words])
  const differences: string[] = []
  for (const words of [...fixed, ...Array.from({ length: inputs }, () => randomParse(random))]) {
    if (isSkipped(words)) continue
    const [ours, theirs] = [JSON.stringify(await node.call(words)), JSON.stringify(await redis.call(words))]
    if (ours !== theirs)
      differences.push(`${JSON.stringify(words)}\n  Redis: ${theirs}\n  Roundhouse: ${ours}`)
  }
  return differences
}
