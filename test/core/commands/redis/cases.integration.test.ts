import { describe, it } from 'node:test'
import { commands } from '../../../../src/core/commands/table.ts'
import { ScriptedNode } from '../scripts/harness.ts'
import { inOneSlot, redisCases, runCase, wordsOf } from './cases.ts'
import { PureRedis } from './target.ts'

/** Commands that a connection or a node handles, rather than a shard, need a real server. */
const isLocal = (line: string) => commands.get(wordsOf(line)[0]!.toUpperCase())?.redis !== undefined

const isMove = (line: string) => inOneSlot.includes(wordsOf(line)[0]!.toUpperCase())
const isScript = (line: string) => /^(eval|script)/i.test(line)

for (const [mode, shardCount] of [
  ['cluster', 1],
  ['standalone', 64],
] as const)
  describe(`the cases of resp-compatibility, ${mode}`, () => {
    const cases = redisCases(mode)
    if (cases === null) {
      it('are not on this machine', { skip: 'set ROUNDHOUSE_REFERENCE to their folder' }, () => {})
      return
    }
    for (const each of cases.filter(({ command }) => command.every(isLocal)))
      if (mode === 'cluster' || !(each.tags === mode && each.command.some(isMove)))
        it(each.name, () =>
          runCase(new (each.command.some(isScript) ? ScriptedNode : PureRedis)(shardCount), each),
        )
  })
