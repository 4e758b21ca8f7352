import type { CallSize, PlannedCall } from '../../../base/api/batch-planner.ts'
import { type Sharding, shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Command } from '../../../core/commands/command.ts'
import { isEvaluation } from '../../../core/commands/scripts/scripts.ts'
import { exec } from '../../../core/commands/server/exec.ts'
import type { ResolvedCall } from '../../../core/commands/shared/resolved-call.ts'
import { keysOf } from '../../../core/commands/shared/scatter.ts'
import { unitsOf } from '../../../core/commands/shared/work.ts'
import type { Call, CallReceiver, OrderHost } from '../ports.ts'
import { mayTouchAnyKey } from '../transactions/lock-gate.ts'

/** A call that waits in a total order, or runs. */
export interface Member extends PlannedCall {
  readonly kind: 'call'
  readonly call: Call
  readonly receiver: CallReceiver
  /** Computed on demand. A client that waits for each reply never needs it. */
  shape: Shape | null
  /** Null until the call first joins a batch. */
  parsed: ResolvedCall | null
  /** It is a read whose result was out of order (reads.ts). */
  isRepeated: boolean
  /** The sharding under which `shape` was found. */
  sharding: Sharding | null
}

/** The properties that decide with which other calls a call can run. Its `units` are those of commands/shared/work.ts. */
export interface Shape extends CallSize {
  /** The shard of each key. It is empty if the call is malformed, which it reports when it runs. */
  readonly shards: readonly number[]
  /** The shard whose order gives the call its position among others, or null if none does. */
  readonly onlyShard: number | null
  /** It has a script that may publish a message. */
  readonly mayPublish: boolean
  /** It is one command that needs no trial, so each of its pieces is one step of a stepwise batch. */
  readonly isPlain: boolean
  /** The keys of a plain read in one shard that uses no others, and otherwise null. */
  readonly readKeys: readonly Bytes[] | null
}

/** The work of a script is unknown. This lets about a hundred share a batch. */
const unitsPerScript = 64

const unknownShape: Shape = {
  shards: [],
  onlyShard: null,
  mayJoinBatch: false,
  mayPublish: false,
  isPlain: false,
  readKeys: null,
  units: 0,
  bytes: 0,
}

export function shapeOf(member: Member, host: OrderHost): Shape {
  if (member.sharding !== host.sharding()) member.shape = null
  member.sharding = host.sharding()
  try {
    member.shape ??= findShape(member.call, host)
  } catch {
    member.shape = unknownShape
  }
  return member.shape
}

function findShape(call: Call, host: OrderHost): Shape {
  const { shardCount } = host.sharding()
  const outer = host.commands.get(call.command)
  if (shardCount === 0 || outer === undefined) return unknownShape
  const shards: number[] = []
  let mayJoinBatch = outer.operations === undefined || outer === exec
  let hasScript = false
  let mayLeaveShard = false
  let mayPublish = false
  let units = 0
  let keys: readonly Bytes[] = []
  for (const { command: name, args } of outer.operations?.(call.args) ?? [call]) {
    const command = host.commands.get(name)!
    keys = keysOf(command, args)
    if (keys.length === 0) return unknownShape
    for (const key of keys) shards.push(shardOfSlot(slotOf(key), shardCount))
    mayJoinBatch &&= isIndependent(command)
    units += unitsOf(command, args)
    if (!isEvaluation(command)) continue
    hasScript = true
    mayPublish ||= host.mayPublish(command, args)
    units += unitsPerScript
    // A script that writes keeps its ticket if it turns out to use other shards. A read-only one would be overtaken by later reads.
    mayLeaveShard ||= name.endsWith('_RO') && !host.staysInShard(command, args)
  }
  let bytes = 0
  for (const { length } of call.args) bytes += length
  const onlyShard = !mayLeaveShard && shards.every(shard => shard === shards[0]) ? shards[0]! : null
  const isDivided = outer.gather !== undefined && outer.preconditions === undefined
  const isPlain = !hasScript && outer.operations === undefined && (onlyShard !== null || isDivided)
  const isRead = isPlain && onlyShard !== null && outer.access === 'read' && !mayTouchAnyKey(outer, call.args)
  const readKeys = isRead ? keys : null
  return { shards, onlyShard, mayJoinBatch, mayPublish, isPlain, readKeys, units, bytes }
}

/**
 * Whether the command has the same result in a transaction as alone. The guard of a WATCH would fail the others with it, and GETREV
 * could return a revision that is not the key's final one. Geo objects have no locks, so they cannot be in a transaction across shards.
 */
export const isIndependent = ({ name, redis, mayBeAtomic }: Command) =>
  (redis !== undefined || name === 'DELEX') && mayBeAtomic !== false
