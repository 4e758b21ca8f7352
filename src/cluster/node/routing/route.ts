/** Decides where a call runs: key → slot → shard. `router.ts` has one function for each kind of route. */

import { shardOfDatabase } from '../../../base/api/databases.ts'
import { oneShard, type Sharding, shardOfSlot, slotCount, slotsOfShard } from '../../../base/api/slot.ts'
import { invalid } from '../../../base/errors.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import type { Command, Plan } from '../../../core/commands/command.ts'
import { keyList } from '../../../core/commands/keys/list.ts'
import { planList } from '../../../core/commands/keys/list-plan.ts'
import { filteredScan } from '../../../core/commands/server/filtered-scan.ts'
import { planAcross } from '../../../core/commands/shared/across.ts'
import type { ResolvedCall } from '../../../core/commands/shared/resolved-call.ts'
import { argsOfPart } from '../../../core/commands/shared/scatter.ts'
import { checkSlots } from '../../../core/commands/table.ts'
import { keysByShard, Split } from '../../../core/commands/transactions/split.ts'
import { rejectAbove } from '../../../core/metadata/feature-level.ts'
import { Component } from '../part.ts'
import type { Call } from '../ports.ts'
import { requireSharding } from '../require.ts'
import { partCommandOf } from './inherited-parts.ts'
import type { Part } from './located-call.ts'
import { needsPacking, needsPauses } from './packed-writes.ts'
import type { ReplicaCallsOptions } from './replica-calls.ts'

/** `positions` are those of the part's keys among the keys of the call. */
export type ScatteredPart = Part & { readonly positions: readonly number[] }

export type Route =
  /** The command has no state, or its state is in the cluster's catalog. */
  | { readonly kind: 'stateless' | 'catalog' }
  /** One shard runs the call, as it is or packed (packed-writes.ts). */
  | { readonly kind: 'shard' | 'packed'; readonly shard: number }
  | { readonly kind: 'transaction'; readonly split: Split }
  /** Each shard runs its part independently, and the replies are gathered. */
  | { readonly kind: 'scatter'; readonly parts: readonly ScatteredPart[] }
  /** Each step depends on the replies to the one before. An ordered plan holds up the later calls of its client in all shards. */
  | { readonly kind: 'plan' | 'orderedPlan'; readonly plan: Plan }
  /** The call has so many keys that the decision takes several increments. */
  | { readonly kind: 'pending'; readonly deciding: Pausable<Route> }

/** Whether a large call may pause. An ordered call may not, because it could be overtaken before it has taken its position. */
export const mayPause = ({ args, order, isAlone }: Call) =>
  needsPauses(args) && (order === undefined || isAlone === true)

export class Routes extends Component<ReplicaCallsOptions> {
  /** Counts the accesses to each slot. */
  readonly slotCalls = new Uint32Array(slotCount)

  /** Throws if the call has no route. */
  of(parsed: ResolvedCall, call: Call): Route {
    const { command, args } = parsed
    const { database = 0 } = call
    if (database !== 0) return this.inDatabase(parsed, call, database)
    if (command.keys === 'catalogue') return { kind: 'catalog' }
    if (command.keys === 'none') return { kind: 'stateless' }
    const sharding = requireSharding(this.options)
    const { shardCount } = sharding
    if (call.shard !== null) {
      if (call.shard >= shardCount) throw invalid(`shard ${call.shard}`, `0 to ${shardCount - 1}`)
      return { kind: 'shard', shard: call.shard }
    }
    if (command.keys === 'every-shard') {
      const parts = [...Array(shardCount).keys()].map(shard => ({ shard, command, args, positions: [] }))
      return { kind: 'scatter', parts }
    }
    if (command.plan !== undefined) {
      // A read reaches some shards only in its later steps, so the calls behind it must wait in all of them.
      const isOrdered = call.order !== undefined && call.isAlone !== true && command.access === 'read'
      const plan = this.planOf(parsed, call, sharding)
      return { kind: isOrdered ? 'orderedPlan' : 'plan', plan }
    }
    return this.byKeys(parsed, call, shardCount)
  }

  /** A database other than 0 has one shard, which runs the whole call. */
  private inDatabase(parsed: ResolvedCall, call: Call, database: number): Route {
    const { command } = parsed
    const sharding = requireSharding(this.options)
    const shard = shardOfDatabase(database, sharding)
    this.slotCalls[slotsOfShard(shard, sharding.shardCount).from]!++
    if (command.plan === undefined || call.shard !== null) return toShard(shard, parsed, call)
    // A list or a filtered scan reads the shard several times, and must not see the writes of the calls behind it.
    const kind = call.keyFilter === undefined && command.name !== keyList.name ? 'plan' : 'orderedPlan'
    return { kind, plan: inShard(this.planOf(parsed, call, oneShard), shard) }
  }

  private planOf({ command, args }: ResolvedCall, { keyFilter }: Call, sharding: Sharding): Plan {
    const { random, metadata, commands } = this.options
    if (command.name === keyList.name) {
      rejectAbove(metadata(), [{ command: command.name }], commands)
      return planList(args, sharding.shardCount, random, keyFilter)
    }
    return keyFilter === undefined
      ? command.plan!(args, sharding, random)
      : filteredScan(args, sharding, random, keyFilter)
  }

  private byKeys(parsed: ResolvedCall, call: Call, shardCount: number): Route {
    const { command, args, slots } = parsed
    if (slots.length > 1 || command.operations !== undefined) {
      if (isTransactional(command, call))
        return mayPause(call)
          ? { kind: 'pending', deciding: this.splitWithPauses(parsed, call, shardCount) }
          : this.bySplit(new Split(parsed.statements, shardCount), parsed, call, shardCount)
      checkSlots(parsed)
    }
    for (const slot of slots) this.slotCalls[slot]!++
    const first = shardOfSlot(slots[0]!, shardCount)
    if (slots.every(slot => shardOfSlot(slot, shardCount) === first)) return toShard(first, parsed, call)
    if (command.across !== undefined) return { kind: 'plan', plan: planAcross(command, args, shardCount) }
    const parts = [...keysByShard(parsed, shardCount)].map(([shard, positions]) => ({
      shard,
      command: partCommandOf(command, this.options.sharding().shardEpoch),
      args: argsOfPart(command, args, positions),
      positions,
    }))
    return { kind: 'scatter', parts }
  }

  private *splitWithPauses(parsed: ResolvedCall, call: Call, shardCount: number): Pausable<Route> {
    const split = yield* Split.of(parsed.statements, shardCount)
    return this.bySplit(split, parsed, call, shardCount)
  }

  private bySplit(split: Split, parsed: ResolvedCall, call: Call, shardCount: number): Route {
    for (const { slots } of split.statements) for (const slot of slots) this.slotCalls[slot]!++
    if (split.pieces.size > 1) return { kind: 'transaction', split }
    const [shard = shardOfSlot(parsed.slots[0]!, shardCount)] = split.pieces.keys()
    return toShard(shard, parsed, call)
  }
}

/** Geo objects and restores are written shard by shard, and a stale read promises no single instant. */
function isTransactional(command: Command, call: Call): boolean {
  if (command.access === 'read' && (call.read === 'stale' || call.shards !== undefined)) return false
  return command.redis !== undefined || command.operations !== undefined
}

function toShard(shard: number, parsed: ResolvedCall, call: Call): Route {
  return { kind: needsPacking(parsed, call) ? 'packed' : 'shard', shard }
}

/** Sends every step of a plan that was made for a single shard to `shard`. */
function inShard({ request, next }: Plan, shard: number): Plan {
  return {
    request: request.map(part => ({ ...part, shard })),
    next(replies) {
      const step = next(replies)
      return 'request' in step ? inShard(step, shard) : step
    },
  }
}
