/** Finds what a call has used. Only an argument that is certainly a name becomes a label, because any other may be a secret. */
import { shardOfKey } from '../../../base/api/databases.ts'
import { isBlockingPop, parseBlockingPop } from '../../../base/api/pubsub/blocking-pops.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { sum } from '../../../base/lib/lists.ts'
import type { Command } from '../../../core/commands/command.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import { keysOf } from '../../../core/commands/shared/scatter.ts'
import { commands } from '../../../core/commands/table.ts'
import type { NodeContext } from '../routing/context.ts'
import { named, streamSubject } from '../slow-log/subject.ts'
import type { Access, Label, SampledCall } from './ports.ts'

export interface AccessContext extends Pick<NodeContext, 'random' | 'sharding'> {
  readonly streamName: (id: number) => string | undefined
}

/** A call with more keys is represented by this many, which bounds the time that it takes to count. */
const accessesMax = 32

type Accesses = Pick<SampledCall, 'accesses' | 'accessWeight'>

interface Statement {
  readonly command: Command
  readonly args: readonly Bytes[]
  readonly keys: readonly Bytes[]
}

/** `visited` are the shards that the call has reached. They locate a call without keys, such as SCAN. */
export function accessesOf(
  context: AccessContext,
  call: Operation,
  database: number,
  visited: readonly number[],
): Accesses {
  const statements = statementsOf(call)
  const count = sum(statements.map(({ keys }) => keys.length))
  if (count === 0) return { accesses: withoutKeys(call, visited), accessWeight: 1 }
  const step = Math.max(1, count / accessesMax)
  const accesses: Access[] = []
  let at = step === 1 ? 0 : step * context.random.next()
  for (const statement of statements) {
    const { keys } = statement
    for (; at < keys.length; at += step)
      accesses.push(accessOf(context, statement, keys[Math.floor(at)]!, database))
    at -= keys.length
  }
  return { accesses, accessWeight: step }
}

export function partitionLabel(stream: string, partition: number): Label | null {
  const subject = streamSubject(stream)
  return subject && { kind: 'stream', name: subject.name, database: 0, partition }
}

function statementsOf({ command: name, args }: Operation): Statement[] {
  const command = commands.get(name)
  if (command === undefined) {
    const pop = isBlockingPop(name) ? parseBlockingPop(name, args) : null
    return pop === null || 'problem' in pop ? [] : statementsOf(pop.plain)
  }
  try {
    return (
      command.operations?.(args).flatMap(statementsOf) ?? [{ command, args, keys: keysOf(command, args) }]
    )
  } catch {
    // The arguments are invalid, which the call has reported to its client.
    return []
  }
}

function accessOf(context: AccessContext, statement: Statement, key: Bytes, database: number): Access {
  const { dataKind, access, isGuard } = statement.command
  const sharding = context.sharding()
  const isKey = dataKind === 'key'
  return {
    label: isKey ? named('key', key, database) : otherLabel(context, statement),
    shard: sharding.shardCount === 0 ? 0 : shardOfKey(key, isKey ? database : 0, sharding),
    isWrite: access === 'write' && isGuard !== true,
  }
}

function otherLabel({ streamName }: AccessContext, { command: { dataKind }, args }: Statement): Label | null {
  if (dataKind === 'geo') return named('geo', args[0], 0)
  if (dataKind !== 'stream') return null
  const [id = 0, partition = -1] = args.slice(1, 3).map(each => Number(toLatin1(each)))
  const stream = streamName(id)
  return stream === undefined || partition !== partition >>> 0 ? null : partitionLabel(stream, partition)
}

function withoutKeys({ command: name, args }: Operation, visited: readonly number[]): Access[] {
  if (name === 'PUBLISH' || name === 'SPUBLISH')
    return [{ label: named('channel', args[0], 0), shard: null, isWrite: true }]
  const command = commands.get(name)
  const label = command?.dataKind === 'geo' && command.keys !== 'catalogue' ? named('geo', args[0], 0) : null
  const isWrite = command?.access === 'write'
  return (visited.length === 0 ? [null] : visited).map(shard => ({ label, shard, isWrite }))
}
