/**
 * `POST /page/edit` runs the commands of a user who has a key open in the web UI. The commands change that key only if it is unchanged
 * since the user loaded it.
 */
import { bytesOfJson } from '../../../base/api/json/bytes.ts'
import { hasCode, invalid } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import { atomicArgs, replyAt } from '../../../core/commands/server/atomic.ts'
import { integerBytes } from '../../../core/commands/shared/integer.ts'
import { commands as table } from '../../../core/commands/table.ts'
import type { ProtocolOptions } from '../../shared/options.ts'
import { commandBodyBytesMax } from '../command.ts'
import { commandsOf } from '../command-words.ts'
import type { HttpRequest } from '../exchange.ts'
import { errorResponse } from '../failure.ts'
import { fieldsOf } from '../fields.ts'
import { jsonOfBody } from '../json-body.ts'
import { databaseQuery } from '../query.ts'
import { commandJson, respondWith } from '../reply-json.ts'
import { runner } from '../run.ts'
import type { Route } from '../service.ts'

const commandsMax = 8
const accepted = `{"key": …, "revision": …, "commands": […]} with 1 to ${commandsMax} commands`

export function editRoute(options: ProtocolOptions): Route {
  const { clock } = options
  const run = runner(options)
  /** Returns the result of the last operation. */
  const runAll = async (request: HttpRequest, key: Bytes, operations: readonly Operation[]) => {
    if (operations.length === 1) return run(request, operations[0]!.command, operations[0]!.args)
    const result = await run(request, 'ATOMIC', atomicArgs(key, operations))
    return { ...result, reply: replyAt(result.reply, operations.length - 1) }
  }
  return {
    method: 'POST',
    path: '/page/edit',
    summary: 'Changes a key unless it has changed since it was loaded, for the web UI',
    query: databaseQuery,
    takes: ['application/json'],
    need: 'client',
    async serve(request) {
      const body = await jsonOfBody(request, commandBodyBytesMax, accepted, clock)
      const { key, revision, isConfirmed, given } = parse(body)
      const operations = await commandsOf(request, given, accepted, clock)
      if (!isConfirmed && operations.some(deletesInBulk))
        return errorResponse(428, 'UNCONFIRMED', 'this command deletes data in bulk; nothing was written')
      // The guard is in the same transaction as the writes, so no other write can come between them.
      const isGuarded = operations.some(each => mayChange(each, key))
      if (isGuarded) operations.unshift({ command: 'KEY.GUARD', args: [key, integerBytes(revision)] })
      try {
        const result = await runAll(request, key, operations)
        return await respondWith(clock, request, result.reply, commandJson(result, { isGuarded }))
      } catch (error) {
        if (!isGuarded || !hasCode(error, 'CONDITION_NOT_MET')) throw error
        // Nothing was written. This read only determines whether the guard failed or a command's own condition, such as NX.
        const { reply } = await run(request, 'KEY.REVISION', [key])
        const current = reply.kind === 'count' ? Number(reply.count) : 0
        if (current === revision) throw error
        return errorResponse(412, 'KEY_CHANGED', 'the key has changed or expired; nothing was written')
      }
    },
  }
}

function parse(body: unknown) {
  const { revision, commands, ...fields } = fieldsOf(
    body,
    ['key', 'revision', 'commands', 'isConfirmed'],
    'the body',
  )
  const key = bytesOfJson(fields.key)
  const isRevision = Number.isSafeInteger(revision) && (revision as number) >= 0
  const count = Array.isArray(commands) ? commands.length : 0
  if (key === null || !isRevision || count === 0 || count > commandsMax) throw invalid('body', accepted)
  const given = (commands as unknown[]).map((given, i) => ({ given, where: `command ${i + 1}` }))
  return { key, revision: revision as number, isConfirmed: fields.isConfirmed === true, given }
}

function deletesInBulk({ command }: Operation): boolean {
  const name = command.toUpperCase()
  return table.get(name)?.destroys === true || name === 'GEO.DROP'
}

/** A command that cannot be in a transaction, such as GEO.DROP, names no key that the web UI can open. */
function mayChange({ command: name, args }: Operation, key: Buffer): boolean {
  const command = table.get(name.toUpperCase())
  return command?.access === 'write' && command.mayBeAtomic !== false && args.some(arg => key.equals(arg))
}
