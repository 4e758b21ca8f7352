import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { toUtf8 } from '../../../src/base/lib/bytes.ts'
import { argsOfPart, keysOf } from '../../../src/core/commands/shared/scatter.ts'
import { commands, parseCall } from '../../../src/core/commands/table.ts'
import { commandLimits } from '../../../src/core/keyspace/limits.ts'
import { assertShown } from '../../docs/tables.ts'
import { plain, rejection, Shard, toBytes } from './shard.ts'

const parse = (name: string, ...args: (string | Uint8Array)[]) => parseCall(name, args.map(toBytes))

describe('the command table', () => {
  it('lists each command under its uppercase name, with help text', () => {
    for (const [name, command] of commands) {
      assert.equal(command.name, name)
      assert.equal(name, name.toUpperCase())
      assert.ok(command.summary.length > 0 && !command.summary.endsWith('.'))
    }
  })

  it('matches docs/reference/commands.md', () => assertShown('commands'))

  it('defines how to gather each command that can be scattered', () => {
    for (const { name, keys, gather } of commands.values()) {
      if (keys === 'every-shard') assert.ok(gather !== undefined, name)
      if (gather !== undefined)
        assert.ok(['all', 'alternate', 'behind-first', 'streams', 'every-shard'].includes(keys), name)
    }
  })
})

describe('the call parser', () => {
  it('accepts names in any case', () => assert.equal(parse('gEt', 'k').command.name, 'GET'))

  it('rejects an unknown or internal command, and suggests the nearest one', () => {
    assert.throws(() => parse('hgetal', 'k'), {
      message: "ERR unknown command 'hgetal': did you mean HGETALL?",
    })
    assert.throws(() => parse('NONSENSE', 'k'), { message: "ERR unknown command 'NONSENSE'" })
    assert.throws(() => parse('SWEEP', '1'), rejection('UNKNOWN_COMMAND'))
    assert.throws(() => parse('constructor'), rejection('UNKNOWN_COMMAND'))
  })

  it('rejects a wrong number of arguments and shows the usage', () => {
    assert.throws(() => parse('GET'), /ERR wrong number of arguments for 'get' command: usage GET key/)
    assert.throws(() => parse('GET', 'a', 'b'), rejection('WRONG_ARITY'))
    assert.throws(() => parse('MSET', 'a', 'b', 'c'), rejection('WRONG_ARITY'))
    const many = new Array<Uint8Array>(commandLimits.argumentsMax + 1).fill(Uint8Array.of(107))
    assert.throws(() => parseCall('DEL', many), /number of arguments 1048577: expected at most 1048576/)
  })

  it('rejects an empty key in any position, but no other empty argument', () => {
    assert.throws(() => parse('GET', ''), rejection('EMPTY_KEY'))
    assert.throws(() => parse('DEL', 'a', ''), rejection('EMPTY_KEY'))
    assert.throws(() => parse('MSET', 'a', '1', '', '2'), rejection('EMPTY_KEY'))
    assert.equal(parse('MSET', 'a', '').command.name, 'MSET')
    assert.equal(parse('ECHO', '').command.name, 'ECHO')
    assert.equal(parse('HSET', 'h', '', '').command.name, 'HSET')
  })

  it('rejects keys over 1,024 bytes, values over 8 MiB, and calls over 65 MiB', () => {
    const sized = (bytes: number) => new Uint8Array(bytes)
    const tooLarge = rejection('TOO_LARGE')
    assert.equal(parse('SET', sized(1024), sized(8 * 1024 * 1024), 'PX', '1000').args.length, 4)
    assert.throws(() => parse('SET', sized(1025), 'v'), tooLarge)
    assert.throws(() => parse('MSET', 'a', 'v', sized(1025), 'v'), tooLarge)
    assert.throws(() => parse('SET', 'k', sized(8 * 1024 * 1024 + 1)), tooLarge)
    const mebibytes = Array.from({ length: 65 }, (_, i) => [`k${i}`, sized(1024 * 1024)]).flat()
    assert.equal(parse('MSET', ...mebibytes.slice(2)).keys.length, 64)
    assert.throws(() => parse('MSET', ...mebibytes), tooLarge)
  })
})

describe('a scattered call', () => {
  /** Distributes the keys round-robin over separate shards, runs the parts, and gathers the replies. */
  function scattered(shards: readonly Shard[], name: string, ...args: string[]) {
    const { command, args: parsed } = parse(name, ...args)
    const keys = keysOf(command, parsed)
    const parts = shards.map((shard, turn) => {
      const positions = keys.map((_, i) => i).filter(i => i % shards.length === turn)
      const partArgs = command.keys === 'every-shard' ? parsed : argsOfPart(command, parsed, positions)
      if (command.access === 'read') {
        const result = shard.machine.read(command, partArgs, { wallNowMs: null })
        assert.ok(result.kind === 'reply')
        return { positions, reply: result.reply }
      }
      const applied = shard.applyOperations([shard.operation(name, ...partArgs)])
      assert.ok(applied.kind === 'replies')
      return { positions, reply: applied.replies[0]! }
    })
    return plain(command.gather!(parts, parsed))
  }

  it('returns the same reply as a single shard', () => {
    const shards = [new Shard(), new Shard()]
    assert.equal(scattered(shards, 'MSET', 'a', '1', 'b', '2', 'c', '3'), true)
    assert.deepEqual(scattered(shards, 'MGET', 'a', 'b', 'c', 'd'), ['1', '2', '3', null])
    assert.equal(scattered(shards, 'DBSIZE'), 3)
    assert.equal(scattered(shards, 'EXISTS', 'a', 'b', 'x', 'y'), 2)
    assert.equal(scattered(shards, 'DEL', 'a', 'x', 'c', 'y'), 2)
    assert.deepEqual(scattered(shards, 'MGET', 'a', 'b', 'c', 'b'), [null, '2', null, '2'])
  })

  it('identifies its keys by position', () => {
    const keys = (name: string, ...args: string[]) => {
      const { command, args: parsed } = parse(name, ...args)
      return keysOf(command, parsed).map(toUtf8)
    }
    assert.deepEqual(keys('HSET', 'h', 'f', 'v'), ['h'])
    assert.deepEqual(keys('DEL', 'a', 'b'), ['a', 'b'])
    assert.deepEqual(keys('MSET', 'a', '1', 'b', '2'), ['a', 'b'])
    assert.deepEqual([keys('PING', 'x'), keys('DBSIZE')], [[], []])
  })
})
