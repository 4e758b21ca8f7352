import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { categoriesOf, redisInfo } from '../../../../src/core/commands/redis/facts.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { redisCommands } from '../../../wire/resp/redis-commands.ts'

/** The lines of redis-7.4-commands.txt that Redis 8.8.0 adds or changes: arity and key positions, and flags. */
const later = new Map<string, readonly string[]>([
  ['hgetdel', ['-5 1 1 1', 'fast write']],
  ['hgetex', ['-5 1 1 1', 'fast write']],
  ['hsetex', ['-6 1 1 1', 'denyoom fast write']],
  ...['hexpire', 'hexpireat', 'hpexpire', 'hpexpireat'].map(
    name => [name, ['-6 1 1 1', 'fast write']] as const,
  ),
])

/** Redis treats these as container commands and reports the keys per subcommand. */
const families = ['OBJECT', 'MEMORY', 'XGROUP', 'XINFO', 'SCRIPT']

describe('the output of COMMAND', () => {
  it('matches Redis', () => {
    for (const command of commands.values()) {
      const info = redisInfo(command)
      if (info === undefined || families.includes(command.name)) continue
      const { name, arity, firstKey, lastKey, keyStep, flags } = info
      const ours = [[arity, firstKey, lastKey, keyStep].join(' '), [...flags].sort().join(' ')]
      assert.deepEqual(ours, (later.get(name) ?? redisCommands.get(name))?.slice(0, 2), name)
    }
  })

  it('includes the ACL categories', () => {
    const info = redisInfo(commands.get('ZADD')!)!
    assert.deepEqual(categoriesOf(info), ['@sortedset', '@write', '@fast'])
  })
})
