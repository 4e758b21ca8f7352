/** Runs commands of the selected database as one KEY.EXEC, behind the guards of its watched keys. */

import { hasCode } from '../../../base/errors.ts'
import { emptyBytes } from '../../../base/lib/bytes.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { Trace } from '../../../cluster/node/slow-log/trace.ts'
import type { Reply } from '../../../core/commands/command.ts'
import { redisValue } from '../../../core/commands/redis/reply.ts'
import type { RedisValue } from '../../../core/commands/redis/value.ts'
import { type ParsedOperation, parsedAtomicArgs, replyAt } from '../../../core/commands/server/atomic.ts'
import { exec, rejectionIn } from '../../../core/commands/server/exec.ts'
import { guard } from '../../../core/commands/server/guard.ts'
import { isLimitError } from '../../../core/commands/server/limit-errors.ts'
import { withoutLongKeys } from '../../../core/commands/shared/long-keys.ts'
import { isScan } from '../../../core/commands/shared/numeric-cursors.ts'
import { keysOf } from '../../../core/commands/shared/scatter.ts'
import { parseSpanningCall, commands as table } from '../../../core/commands/table.ts'
import type { RespClient } from '../client.ts'
import { withCursor, withKnownPosition, withPosition } from '../cursors.ts'
import { rejectLostReply } from '../lost-replies.ts'
import { integer } from '../values.ts'
import { isCounted, SizeProbes, scriptOf, sizeOf } from './keyless.ts'
import { type DataCommand, isFlush, stepCommandsMax } from './queued.ts'
import { areUnchanged, guardArgs, type Tokens } from './watched-keys.ts'

export type Respond = (command: DataCommand, value: RedisValue | Error) => void

/** An operation of the call, or none, and what to do with its reply. */
type Item =
  | { readonly kind: 'command'; readonly operation: ParsedOperation; readonly command: DataCommand }
  | { readonly kind: 'probe'; readonly operation: ParsedOperation; readonly sign: 1 | -1 }
  | { readonly kind: 'size'; readonly operation: null; readonly command: DataCommand }

const incrementCommands = 128
const endsIncrement = (i: number) => i >= stepCommandsMax && i % incrementCommands === 0

/**
 * Returns false, with nothing applied, if a watched key has changed. If the transaction `isOneEntry`, this function makes its call before
 * it first waits, because later commands would otherwise overtake the call.
 */
export async function runCall(
  client: RespClient,
  commands: readonly DataCommand[],
  watched: Tokens,
  trace: Trace,
  respond: Respond,
): Promise<boolean> {
  if (commands.length > stepCommandsMax) await pause(client)
  const counted = commands.some(({ name }) => name === 'DBSIZE') ? isCounted(client, commands) : null
  const probes = counted && new SizeProbes()
  const items: Item[] = []
  let probedFrom = 0
  for (const [i, command] of commands.entries()) {
    if (endsIncrement(i)) await pause(client)
    const isSize = command.kind === 'keyless' && counted?.(command) === true
    const probe = isSize || isFlush(command) ? (probes?.take() ?? null) : null
    if (probe !== null) {
      items.splice(probedFrom, 0, { kind: 'probe', operation: probe, sign: -1 })
      items.push({ kind: 'probe', operation: probe, sign: 1 })
    }
    if (isSize) {
      probedFrom = items.push({ kind: 'size', operation: null, command })
      continue
    }
    try {
      const { name, database } = command
      const args =
        command.kind === 'keyed' && isScan(name)
          ? (withKnownPosition(client, name, command.args) ??
            (await withPosition(client, name, command.args)))
          : command.args
      const checked = withoutLongKeys(name, args, table)
      const parsed =
        command.kind === 'keyed' ? parseSpanningCall(name, checked, table, false, database) : null
      const operation =
        command.kind === 'keyed'
          ? { command: name, args, parsed: checked === args ? parsed! : undefined }
          : await scriptOf(client, command)
      items.push({ kind: 'command', operation, command })
      if (parsed?.command.access === 'write') probes?.add(parsed.keys)
      if (isFlush(command)) probedFrom = items.length
    } catch (error) {
      if (isLimitError(error)) throw error
      // As in Redis, the error affects only this command.
      respond(command, error as Error)
    }
  }
  let size = items.some(({ kind }) => kind === 'size') ? await sizeOf(client) : 0
  const operations: ParsedOperation[] = [...watched].map(([key, token]) => ({
    command: guard.name,
    args: guardArgs(key, token),
  }))
  for (const { operation } of items) if (operation !== null) operations.push(operation)
  const reply = await send(client, operations, watched, trace)
  if (reply === 'changed') return false
  let next = watched.size
  for (const [i, item] of items.entries()) {
    if (endsIncrement(i)) await pause(client)
    // The size can be negative if this call has deleted a key that another client created after the size was read.
    if (item.kind === 'size') respond(item.command, integer(Math.max(0, size)))
    else {
      const own = replyAt(reply!, next++)
      if (item.kind === 'probe') {
        rejectLostReply(table.get(item.operation.command)!, item.operation.args, own)
        if (own.kind === 'count') size += item.sign * Number(own.count)
        continue
      }
      const value = rejectionIn(own) ?? responseOf(client, item.command, item.operation, own)
      if (isFlush(item.command) && !(value instanceof Error)) size = 0
      respond(item.command, value)
    }
  }
  return true
}

/** `operations` start with the guards. Returns null if there are no others. */
async function send(
  client: RespClient,
  operations: readonly ParsedOperation[],
  watched: Tokens,
  trace: Trace,
): Promise<Reply | 'changed' | null> {
  const first = operations[watched.size]
  if (first === undefined) return (await areUnchanged(client, watched)) ? null : 'changed'
  // The node chooses the shard itself if there is a script, which may have no keys.
  const [key = emptyBytes] = keysOf(table.get(first.command)!, first.args)
  const args = parsedAtomicArgs(key, operations)
  if (operations.length - watched.size > stepCommandsMax) await pause(client)
  try {
    return await client.dispatcher.call(client, exec, args, undefined, trace)
  } catch (error) {
    if (hasCode(error, 'CONDITION_NOT_MET')) return 'changed'
    throw error
  }
}

function responseOf(
  client: RespClient,
  command: DataCommand,
  sent: ParsedOperation,
  reply: Reply,
): RedisValue {
  // If this reply was lost, the other replies were lost too, so the error fails the whole call.
  rejectLostReply(table.get(sent.command)!, sent.args, reply)
  const value = redisValue(table.get(sent.command)!, sent.args, reply)
  if (command.kind === 'keyless') return value
  const { name, args, toReply } = command
  return isScan(name) ? withCursor(client, name, args, value) : toReply(value)
}

function pause({ dispatcher }: RespClient): Promise<void> {
  return turnBudgetOf(dispatcher.options.clock).pause('EXEC')
}
