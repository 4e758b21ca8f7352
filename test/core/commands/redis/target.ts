import { shardingOf, shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { isError } from '../../../../src/base/errors.ts'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import type { Command, Plan, Reply } from '../../../../src/core/commands/command.ts'
import { encodeEnvelope, prepareOperation } from '../../../../src/core/commands/machine/envelope.ts'
import { clockEnvelope } from '../../../../src/core/commands/machine/machine.ts'
import { redisCommand } from '../../../../src/core/commands/redis/call.ts'
import { redisError, unknownCommandError } from '../../../../src/core/commands/redis/error.ts'
import { redisValue } from '../../../../src/core/commands/redis/reply.ts'
import type { RedisValue } from '../../../../src/core/commands/redis/value.ts'
import { planAcross } from '../../../../src/core/commands/shared/across.ts'
import { argsOfPart, keysOf } from '../../../../src/core/commands/shared/scatter.ts'
import { commands, parseCall } from '../../../../src/core/commands/table.ts'
import { Shard } from '../shard.ts'

/**
 * A reply as a RESP2 client sees it: a Latin-1 string, an integer, null or an array. An error is its text prefixed by
 * `-`.
 */
export type Seen = null | string | number | readonly Seen[]

/** A target for Redis commands: either the pure state machine or a connection. */
export interface RedisTarget {
  call(words: readonly string[]): Promise<Seen> | Seen
}

/**
 * Runs calls on the state machines of one or more shards, routing them and merging their replies as the RESP server and
 * the node's router do.
 */
export class PureRedis implements RedisTarget {
  readonly shards: readonly Shard[]
  /** The feature level that its writes record. */
  level: number = supportedLevel
  private readonly random = new Prng(7)

  constructor(shardCount = 1) {
    this.shards = Array.from({ length: shardCount }, () => new Shard())
  }

  set nowMs(ms: number) {
    for (const shard of this.shards) shard.nowMs = ms
  }

  call([name, ...words]: readonly string[]): Seen {
    const args = words.map(fromLatin1)
    try {
      const command = redisCommand(name!, args)
      parseCall(name!, args)
      return seen(redisValue(command, args, this.routed(command, args)))
    } catch (error) {
      if (!isError(error)) throw error
      if (error.code === 'UNKNOWN_COMMAND') return `-${unknownCommandError(name!, args)}`
      return `-${redisError(error)}`
    }
  }

  private routed(command: Command, args: readonly Bytes[]): Reply {
    const { length } = this.shards
    if (command.plan !== undefined)
      return this.follow(command, command.plan(args, shardingOf({ shardCount: length }), this.random))
    const keys = keysOf(command, args)
    const shardIndexes = keys.map(key => shardOfSlot(slotOf(key), length))
    const shards =
      command.keys === 'every-shard' ? this.shards.map((_, shard) => shard) : [...new Set(shardIndexes)]
    if (shards.length <= 1) return this.runOn(shards[0] ?? 0, command, args)
    if (command.across !== undefined) return this.follow(command, planAcross(command, args, length))
    const parts = shards.map(shard => {
      const positions = keys.flatMap((_, i) => (shardIndexes[i] === shard ? [i] : []))
      const part = command.keys === 'every-shard' ? args : argsOfPart(command, args, positions)
      return { positions, reply: this.runOn(shard, command, part) }
    })
    return command.gather!(parts, args)
  }

  private follow(command: Command, plan: Plan): Reply {
    let step: Plan | Reply = plan
    while ('request' in step) {
      const replies = step.request.map(({ shard, command: name, args }) => {
        const part = name === undefined ? { command, args } : parseCall(name, args)
        return this.runOn(shard, part.command, part.args)
      })
      step = step.next(replies)
    }
    return step
  }

  private runOn(number: number, command: Command, args: readonly Bytes[]): Reply {
    const shard = this.shards[number]!
    if (command.access === 'write') {
      const context = { wallMs: shard.nowMs, random: this.random }
      const operations = command.operations?.(args) ?? [{ command: command.name, args }]
      const prepared = operations.map(each =>
        prepareOperation(commands.get(each.command)!, each.args, context),
      )
      const envelope = {
        timestampMs: shard.nowMs,
        session: null,
        operations: prepared,
        level: this.level,
      }
      const applied = shard.apply(encodeEnvelope(envelope))
      if (applied.kind === 'rejected') throw applied.error
      return applied.replies[0]!
    }
    const result = shard.machine.read(command, args, { wallNowMs: shard.nowMs })
    if (result.kind === 'rejected') throw result.error
    if (result.kind === 'reply') return result.reply
    shard.apply(encodeEnvelope(clockEnvelope(shard.nowMs)))
    return this.runOn(number, command, args)
  }
}

/** Converts a value to its RESP2 form. */
export function seen(value: RedisValue): Seen {
  switch (value.kind) {
    case 'null':
    case 'null-array':
      return null
    case 'status':
      return value.text
    case 'error':
      return `-${value.text}`
    case 'integer':
      return Number(value.value)
    case 'bulk':
    case 'double':
    case 'big-number':
      return toLatin1(value.value)
    case 'verbatim':
      return toLatin1(value.value).slice('txt:'.length)
    case 'true':
    case 'false':
      return value.kind === 'true' ? 1 : 0
    case 'array':
    case 'set':
    case 'map':
    case 'pairs':
      return value.items.map(seen)
    case 'pair-map':
      return value.items.flatMap((item, i) => (i % 2 === 0 ? [[seen(item), seen(value.items[i + 1]!)]] : []))
  }
}
