/** `POST /command` runs any command, given as a list of words or as one line. The response matches `run -o json`. */

import { invalid } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { commandsOf } from './command-words.ts'
import { fieldsOf } from './fields.ts'
import { jsonOfBody } from './json-body.ts'
import { databaseQuery } from './query.ts'
import { commandJson, respondWith } from './reply-json.ts'
import { idempotency, type Run } from './run.ts'
import type { Route } from './service.ts'

/** A command is limited to 8 MiB, and JSON may escape each byte as six. */
export const commandBodyBytesMax = 48 * 1024 * 1024
const accepted =
  '{"command": ["SET", "key", "value"]} or {"command": "SET key value"}; bytes are {"base64": "…"}'

export function commandRoute(run: Run, clock: Clock): Route {
  return {
    method: 'POST',
    path: '/command',
    summary: 'Runs any command',
    query: databaseQuery,
    headers: idempotency,
    takes: ['application/json'],
    produces: ['application/json'],
    need: 'client',
    async serve(request) {
      const { command, read } = parse(await jsonOfBody(request, commandBodyBytesMax, accepted, clock))
      const [parsed] = await commandsOf(request, [{ given: command, where: 'command' }], accepted, clock)
      const result = await run(request, parsed!.command, parsed!.args, read)
      return respondWith(
        clock,
        request,
        result.reply,
        commandJson(result, read === 'stale' ? { lag_ms: 0 } : {}),
      )
    },
  }
}

function parse(given: unknown): { readonly command: unknown; readonly read: 'linearizable' | 'stale' } {
  const {
    command,
    read = 'linearizable',
    database = 0,
  } = fieldsOf(given, ['command', 'read'], 'the body', ['database'])
  // Ignoring it would run the command in database 0.
  if (database !== 0) throw invalid('database in the body', '/command?database=N')
  if (read !== 'linearizable' && read !== 'stale') throw invalid('read', '"linearizable" or "stale"')
  return { command, read }
}
