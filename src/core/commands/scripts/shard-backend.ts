/** Runs a script's commands in the shard that applies its entry. */

import { oneShard, type Sharding, shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import type { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import type { Command, CommandTable, InnerRunner, Plan, Reply } from '../command.ts'
import { Withdrawal } from '../machine/inner-calls.ts'
import { rejectedReply } from '../server/exec.ts'
import { type CursorSearch, shardOfPage } from '../shared/numeric-cursors.ts'
import { keysOf } from '../shared/scatter.ts'
import { isRejection } from '../transactions/piece.ts'
import type { Backend } from './calls.ts'
import { computationOf, rowMeterOf } from './computation.ts'
import { deciderOf, type ScriptNeed } from './grants.ts'
import { type RetryRequest, retryRequestReply } from './outcome.ts'
import { receiversOf } from './receivers.ts'
import type { Meter } from './redis-library.ts'
import { cursorAttemptsMax, type ScriptRequest } from './request.ts'

/** The command table and its validation. They are passed in, because the table contains the script commands. */
export interface Commands {
  readonly table: () => CommandTable
  /** Throws RoundhouseError if the call is invalid. Its keys are known to be in one shard. */
  readonly check: (command: Command, args: readonly Bytes[], database: number, level: number) => void
}

export function abortForRetry(retryRequest: RetryRequest): never {
  throw new Withdrawal(retryRequestReply(retryRequest))
}

export class ShardBackend implements Backend {
  readonly table: CommandTable
  readonly level: number
  readonly database: number
  readonly isDatabaseFull: boolean
  readonly sharding: Sharding
  readonly hasShortCursors: boolean
  readonly may: Backend['may']
  readonly declaredKeys: Backend['declaredKeys']
  private readonly keyspace: Keyspace
  private readonly inner: InnerRunner
  private readonly commands: Commands
  private readonly shard: number
  private readonly positions: ScriptRequest['positions']
  private meter: Meter | null = null
  /** True until the script sees something that could differ in another attempt. */
  private isPure = true

  constructor(keyspace: Keyspace, inner: InnerRunner, commands: Commands, request: ScriptRequest) {
    this.keyspace = keyspace
    this.inner = inner
    this.commands = commands
    this.table = commands.table()
    this.level = keyspace.level
    this.database = keyspace.database
    this.isDatabaseFull = inner.isDatabaseFull
    const { shardCount, shardEpoch = 0 } = request
    this.sharding = keyspace.database === 0 ? { shardCount, shardEpoch } : oneShard
    this.hasShortCursors = request.hasShortCursors === true && this.level >= featureLevels.effects
    this.positions = request.positions
    this.declaredKeys = request.reportsReads === true ? request.keys : null
    this.shard = this.shardOf(request.routingKey)
    const decide = request.grants === null ? null : deciderOf(request.grants)
    this.may = decide && ((need: ScriptNeed) => decide(need) ?? abortForRetry({ kind: 'right', need }))
  }

  nowMs(): number {
    this.isPure = false
    return this.keyspace.nowMs
  }

  seed(): number {
    this.isPure = false
    return this.keyspace.random.below(2 ** 32)
  }

  receivers(channel: string, isSharded: boolean): number {
    const { subscribers } = this.inner
    if (subscribers === undefined) return 0
    this.isPure = false
    return receiversOf(subscribers, channel, isSharded)
  }

  run(command: Command, args: readonly Bytes[], meter: Meter): Reply | RoundhouseError {
    this.meter = meter
    try {
      this.commands.check(command, args, this.database, this.level)
      if (this.sharding.shardCount > 1) this.checkShard(command, args)
      if (command.keys !== 'none') this.isPure = false
      if (command.plan === undefined) return this.runLocally(command, args)
      return this.follow(command, command.plan(args, this.sharding, this.keyspace.random, this.level))
    } catch (error) {
      if (!isRejection(error)) throw error
      return error
    }
  }

  findPosition({ command: name, id, key, pages }: CursorSearch, meter: Meter): Bytes {
    this.meter = meter
    let next = pages.next()
    // After a doubling, the search covers several shards.
    if (
      key === null &&
      (this.sharding.shardEpoch > 0 || shardOfPage(next.value as readonly Bytes[]) !== this.shard)
    )
      abortForRetry({ kind: 'across' })
    const { positions } = this
    const given = positions?.get(id)
    if (given !== undefined && given.length > 0) return given
    if (positions?.has(id) === false && positions.size < cursorAttemptsMax)
      abortForRetry({ kind: 'cursor', id })
    const command = this.table.get(name)!
    while (next.done !== true) {
      const page = key === null ? this.runLocally(command, next.value) : this.run(command, next.value, meter)
      next = pages.next(page instanceof Error ? rejectedReply(page) : page)
    }
    return next.value
  }

  private shardOf(key: Bytes): number {
    return this.sharding.shardCount === 1 ? 0 : shardOfSlot(slotOf(key), this.sharding.shardCount)
  }

  private checkShard(command: Command, args: readonly Bytes[]): void {
    if (command.keys === 'every-shard') abortForRetry({ kind: 'across' })
    const keys = keysOf(command, args)
    if (keys.every(key => this.shardOf(key) === this.shard)) return
    abortForRetry(this.isPure ? { kind: 'moved', key: keys[0]! } : { kind: 'across' })
  }

  private follow(command: Command, plan: Plan): Reply {
    let step: Plan | Reply = plan
    while ('request' in step) {
      if (step.request.some(({ shard }) => shard !== this.shard)) abortForRetry({ kind: 'across' })
      step = step.next(
        step.request.map(part => this.runLocally(this.table.get(part.command ?? command.name)!, part.args)),
      )
    }
    return step
  }

  private runLocally(command: Command, given: readonly Bytes[]): Reply {
    const { keyspace } = this
    const args =
      command.prepare?.(given, { wallMs: keyspace.nowMs, random: keyspace.random, level: this.level }) ??
      given
    const supervisor = this.inner.budget?.supervisor ?? null
    if (supervisor !== null) {
      supervisor.check(0)
      return this.inner.run(keyspace, command, args, null)
    }
    const lengthOf = (key: Bytes) => keyspace.getIfString(key)?.length ?? 0
    const { steps, stepsPerByte } = computationOf(command.name, args, lengthOf)
    this.meter!.spend(steps)
    return this.inner.run(keyspace, command, args, rowMeterOf(this.meter!, stepsPerByte))
  }
}
