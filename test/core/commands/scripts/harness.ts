/** A node's script service on top of pure state machines, without Raft or a network. */

import { shardOfDatabase } from '../../../../src/base/api/databases.ts'
import { oneShard, shardingOf, shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { isError } from '../../../../src/base/errors.ts'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../../src/base/lib/bytes.ts'
import type { Clock } from '../../../../src/base/lib/clock.ts'
import { systemClock } from '../../../../src/base/lib/clock.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { type Call, type CallResult, plainCall } from '../../../../src/cluster/node/ports.ts'
import { CallGate } from '../../../../src/cluster/node/routing/call-gate.ts'
import { Scripts, type ScriptsOptions } from '../../../../src/cluster/node/scripts/scripts.ts'
import type { Interaction } from '../../../../src/cluster/node/transactions/transactions.ts'
import type { Command, Plan, Reply } from '../../../../src/core/commands/command.ts'
import { encodeEnvelope, prepareOperation } from '../../../../src/core/commands/machine/envelope.ts'
import { clockEnvelope } from '../../../../src/core/commands/machine/machine.ts'
import { redisCommand } from '../../../../src/core/commands/redis/call.ts'
import { redisError } from '../../../../src/core/commands/redis/error.ts'
import { redisValue } from '../../../../src/core/commands/redis/reply.ts'
import { scriptError } from '../../../../src/core/commands/scripts/engine.ts'
import { atomicArgs, atomicReply, repliesOf } from '../../../../src/core/commands/server/atomic.ts'
import { rejectionIn } from '../../../../src/core/commands/server/exec.ts'
import { keysOf } from '../../../../src/core/commands/shared/scatter.ts'
import { commands, parseCall } from '../../../../src/core/commands/table.ts'
import type { ClusterMetadata } from '../../../../src/core/metadata/metadata.ts'
import { idleSlowLog } from '../../../cluster/node/idle-slow-log.ts'
import { type RedisTarget, type Seen, seen } from '../redis/target.ts'
import { Shard } from '../shard.ts'

export class ScriptedNode implements RedisTarget {
  readonly shards: readonly Shard[]
  /** Each as `channel message`. */
  readonly published: string[] = []
  /** Applies to the following calls. */
  options: Partial<Call> = {}
  level = supportedLevel
  /** The positions of cursors that other nodes have, by ID. */
  peerPositions = new Map<string, Bytes>()
  private readonly random: Prng
  private readonly scripts: Scripts

  /** Pass the shards of another node to get a second node of its cluster. */
  constructor(shards: number | readonly Shard[] = 1) {
    this.shards = typeof shards === 'number' ? Array.from({ length: shards }, () => new Shard()) : shards
    this.random = new Prng(typeof shards === 'number' ? 1 : 2)
    this.scripts = new Scripts({
      commands,
      slowLog: idleSlowLog(),
      subscribers: { channel: new Map(), pattern: new Map(), sharded: new Map() },
      random: this.random,
      clock: { now: () => 0, after: (_: number, run: () => void) => run() } as Clock,
      sharding: () => shardingOf({ shardCount: this.shards.length }),
      gate: new CallGate(systemClock, () => oneShard),
      metadata: () => ({ level: this.level, nodes: [] }) as unknown as ClusterMetadata,
      execute: async (call, run) => run?.() ?? this.route(call),
      interact: interaction => this.interact(interaction),
      recallPosition: async id => this.peerPositions.get(id) ?? null,
      noteBusy: () => {},
      kill: () => Promise.reject(scriptError('NOTBUSY No scripts in execution right now.')),
      channels: {
        send: async messages => [
          messages.map(({ channel, message }) =>
            this.published.push(`${toLatin1(channel)} ${toLatin1(message)}`),
          ),
        ],
      },
    } as ScriptsOptions)
  }

  get entryCount(): number {
    return this.shards.reduce((sum, { entries }) => sum + entries.length, 0)
  }

  eval(script: string, keys: readonly string[] = [], ...args: string[]): Promise<Seen> {
    return this.call(['EVAL', script, String(keys.length), ...keys, ...args])
  }

  call([name, ...words]: readonly string[]): Promise<Seen> {
    return orError(async () => {
      const args = words.map(fromLatin1)
      const command = commands.get(name!)?.isRouted ? commands.get(name!)! : redisCommand(name!, args)
      return seen(redisValue(command, args, await this.execute(command.name, args)))
    })
  }

  /** Runs the commands as one KEY.EXEC or ATOMIC. */
  transaction(name: 'KEY.EXEC' | 'ATOMIC', ...lines: (readonly string[])[]): Promise<Seen> {
    const operations = lines.map(([command, ...words]) => ({
      command: command!,
      args: words.map(fromLatin1),
    }))
    return orError(async () => {
      const reply = await this.execute(name, atomicArgs(fromLatin1('any'), operations))
      return repliesOf(reply).map((each, i) => {
        const { command, args } = operations[i]!
        const error = rejectionIn(each)
        return error === undefined
          ? seen(redisValue(commands.get(command)!, args, each))
          : `-${redisError(error)}`
      })
    })
  }

  private async execute(name: string, args: readonly Bytes[]): Promise<Reply> {
    const call = { ...plainCall(name, args, 1_000), ...this.options }
    return (await (this.scripts.execute(call) ?? this.route(call))).reply
  }

  private route(call: Call): CallResult {
    const { length } = this.shards
    const { database = 0 } = call
    const { command, args } = parseCall(call.command, call.args, commands, false, database)
    if (command.plan === undefined || call.shard !== null) {
      const [key] = keysOf(command, args)
      const byKey = key === undefined ? 0 : shardOfSlot(slotOf(key), length)
      const shard =
        call.shard ?? (database === 0 ? byKey : shardOfDatabase(database, shardingOf({ shardCount: length })))
      return { reply: this.runOn(this.shards[shard]!, command, call), revision: 0, lagMs: 0 }
    }
    let step: Plan | Reply = command.plan(args, shardingOf({ shardCount: length }), this.random)
    while ('request' in step)
      step = step.next(
        step.request.map(
          part =>
            this.route({ ...plainCall(part.command ?? command.name, part.args, 0), shard: part.shard }).reply,
        ),
      )
    return { reply: step, revision: 0, lagMs: 0 }
  }

  /** test/cluster/node/scripts/coordinating-node.ts has transactions. */
  protected interact(_: Interaction): Promise<CallResult> {
    return Promise.reject(scriptError('ACROSS shards'))
  }

  protected runOn(shard: Shard, command: Command, call: Call): Reply {
    const { args, session, database = 0 } = call
    if (command.access === 'read') {
      const result = shard.machine.read(command, args, { wallNowMs: shard.nowMs, database })
      if (result.kind === 'rejected') throw result.error
      if (result.kind === 'reply') return result.reply
      shard.apply(encodeEnvelope(clockEnvelope(shard.nowMs)))
      return this.runOn(shard, command, call)
    }
    const operations = (command.operations?.(args) ?? [{ command: command.name, args }]).map(each =>
      prepareOperation(commands.get(each.command)!, each.args, { wallMs: shard.nowMs, random: this.random }),
    )
    const isIndependent = command.isIndependent === true
    const applied = shard.apply(
      encodeEnvelope({
        timestampMs: shard.nowMs,
        session,
        operations,
        level: this.level,
        database,
        isIndependent,
      }),
    )
    if (applied.kind === 'rejected') throw applied.error
    return command.operations === undefined ? applied.replies[0]! : atomicReply(applied.replies)
  }
}

async function orError(run: () => Promise<Seen>): Promise<Seen> {
  try {
    return await run()
  } catch (error) {
    if (!isError(error)) throw error
    return `-${redisError(error)}`
  }
}
