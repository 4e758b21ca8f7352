import assert from 'node:assert/strict'
import { it } from 'node:test'
import { featureLevels } from '../../../../src/base/feature-levels.ts'
import { ScriptedNode } from './harness.ts'

const calls: readonly (readonly [call: string, before: RegExp, after: RegExp])[] = [
  ['XREAD BLOCK 5 STREAMS s 0', /not allowed with BLOCK/, /^s,1-1,a,b$/],
  ['XREAD BLOCK 0 STREAMS s $', /not allowed with BLOCK/, /^null$/],
  ['XREAD STREAMS s +', /Invalid stream ID/, /^s,1-1,a,b$/],
  ['XREADGROUP GROUP g c STREAMS s +', /Invalid stream ID/, /The \+ ID is meaningless/],
  ['XREADGROUP GROUP g c STREAMS s t >', /Unbalanced XREAD .* '\$'/, /Unbalanced 'xreadgroup' .* '>'/],
  ['HEXPIRE h 1 FIELDS 1 a b', /unknown argument: b/, /`numfields` parameter must match/],
  ['BITCOUNT k 0 1 BIT more', /Wrong number of args/, /syntax error/],
  ['SET k v PX 9007199254740991', /invalid expire time/, /^OK$/],
]

for (const level of [featureLevels.transactions, featureLevels.redis74Forms])
  it(`a script at feature level ${level} gets the replies of that level`, async () => {
    const node = Object.assign(new ScriptedNode(), { level })
    await node.call(['XADD', 's', '1-1', 'a', 'b'])
    for (const [call, before, after] of calls) {
      const reply = await node.eval('return redis.pcall(unpack(ARGV))', ['s'], ...call.split(' '))
      assert.match(String(reply), level < featureLevels.redis74Forms ? before : after, call)
    }
  })
