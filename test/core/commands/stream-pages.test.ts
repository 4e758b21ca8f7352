import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { Reply } from '../../../src/core/commands/command.ts'
import { array, bulk } from '../../../src/core/commands/redis-streams/replies.ts'
import { done } from '../../../src/core/commands/shared/replies.ts'
import { commands, parseSpanningCall } from '../../../src/core/commands/table.ts'
import { sequenceOf } from '../../../src/core/commands/transactions/spanning.ts'

describe('XREADGROUP across shards', () => {
  it('reads every stream in turn, although each has a backlog that fills a page', () => {
    const args = 'GROUP g c STREAMS a b c > > >'.split(' ').map(word => Buffer.from(word))
    const backlog = array([bulk(Buffer.alloc(2_000_000))])
    const read: string[] = []
    for (let turn = 0; turn < 3; turn++) {
      const sequence = sequenceOf(parseSpanningCall('XREADGROUP', args, commands), 16, null, turn)
      for (let next = sequence.next([]); next.done !== true; )
        next = sequence.next(
          next.value.map(({ command, args }): Reply => {
            if (command !== 'XREADGROUP') return done
            read.push(String(args[4]))
            return { kind: 'nested', value: { kind: 'pair-map', items: [bulk(args[4]!), backlog] } }
          }),
        )
    }
    assert.deepEqual(read, ['a', 'b', 'c'])
  })
})
