/** `POST /atomic` applies commands and stream appends together or not at all. The response matches `run --atomic -o json`. */

import { isJsonObject, numberText } from '../../base/api/json/parse.ts'
import { fieldsOfRecord, NoRecord, recordFields, recordForm, recordOf } from '../../base/api/json/record.ts'
import { invalid } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { turnBudgetOf } from '../../base/lib/turn-budget.ts'
import type { Operation } from '../../core/commands/machine/envelope.ts'
import { atomicArgs } from '../../core/commands/server/atomic.ts'
import { withoutLongKeys } from '../../core/commands/shared/long-keys.ts'
import { keysOf } from '../../core/commands/shared/scatter.ts'
import { commands, parseSpanningCall } from '../../core/commands/table.ts'
import { commandLimits } from '../../core/keyspace/limits.ts'
import { partitionerOf } from '../shared/partitioner.ts'
import { commandBodyBytesMax } from './command.ts'
import { commandsOf, type GivenCommand } from './command-words.ts'
import type { HttpRequest } from './exchange.ts'
import { fieldsOf } from './fields.ts'
import { jsonOfBody } from './json-body.ts'
import { databaseOf, databaseQuery } from './query.ts'
import { atomicJson, respondWith } from './reply-json.ts'
import { idempotency, type Run, sessionOf } from './run.ts'
import type { Route } from './service.ts'

const accepted = `{"operations": […]} with 1 to ${commandLimits.operationsMax} commands and appends`
const operationForms = '["SET", "key", "value"], "SET key value" or {"stream": "name", "value": "text"}'

export function atomicRoute(run: Run, clock: Clock): Route {
  const budget = turnBudgetOf(clock)
  return {
    method: 'POST',
    path: '/atomic',
    summary: 'Applies commands and stream appends on any keys, all or none',
    query: databaseQuery,
    headers: idempotency,
    takes: ['application/json'],
    produces: ['application/json'],
    need: 'client',
    async serve(request) {
      const listed = parse(await jsonOfBody(request, commandBodyBytesMax, accepted, clock))
      const parsed = await commandsOf(
        request,
        listed.filter(({ given }) => !isJsonObject(given)),
        operationForms,
        clock,
      )
      const operations: Operation[] = []
      let next = 0
      for (const { given, where } of listed) {
        if (operations.length > 0 && budget.isSpent) await budget.pause('parsing a transaction')
        operations.push(isJsonObject(given) ? await appendOf(given, where, request) : parsed[next++]!)
      }
      const { command, args } = operations[0]!
      const checked = withoutLongKeys(command, args, commands)
      const first = parseSpanningCall(command, checked, commands, false, databaseOf(request.query))
      const [key] = keysOf(first.command, args)
      if (key === undefined) throw invalid(`${command} in operation 1`, 'a command on keys')
      const result = await run(request, 'ATOMIC', atomicArgs(key, operations))
      return respondWith(clock, request, result.reply, atomicJson(result))
    },
  }
}

function parse(body: unknown): readonly GivenCommand[] {
  const { operations } = fieldsOf(body, ['operations'], 'the body')
  const count = Array.isArray(operations) ? operations.length : 0
  if (count === 0 || count > commandLimits.operationsMax) throw invalid('body', accepted)
  return (operations as unknown[]).map((given, i) => ({ given, where: `operation ${i + 1}` }))
}

async function appendOf(given: object, where: string, request: HttpRequest): Promise<Operation> {
  const { streams } = request.principal.service
  const { stream, partition, ...fields } = fieldsOf(
    given,
    ['stream', 'partition', ...recordFields],
    where,
    fieldsOfRecord(given),
  )
  if (typeof stream !== 'string' || stream === '') throw invalid(`stream in ${where}`, 'a name')
  if (partition !== undefined && !(Number.isSafeInteger(partition) && (partition as number) >= 0))
    throw invalid(`partition in ${where}`, 'an integer of at least 0')
  if (numberText(fields.headers) !== null)
    throw invalid(`${where} (its headers are not an object)`, recordForm)
  try {
    const { key = null, ...record } = recordOf(fields)
    const chosen = (partition as number | undefined) ?? (await partitionOf(request, stream, key, where))
    return await streams.operationOf(stream, chosen, [{ ...record, key }])
  } catch (error) {
    throw error instanceof NoRecord ? invalid(`${where} (${error.reason})`, recordForm) : error
  }
}

/** A retry must choose the same partition, so there is no round-robin. */
async function partitionOf(
  request: HttpRequest,
  stream: string,
  key: Uint8Array | null,
  where: string,
): Promise<number> {
  const { partitions: count, ofKey } = await partitionerOf(
    request.principal.service.streams,
    stream,
    sessionOf(request),
  )
  if (count === 1) return 0
  if (key === null)
    throw invalid(where, `a "key" or a "partition", because the stream has ${count} partitions`)
  return ofKey(key)
}
