/** `/kv/KEY`: raw values, with the key's revision as the ETag. `/keys` lists them. */

import { type Bytes, fromLatin1, fromUtf8, toLatin1 } from '../../base/lib/bytes.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { expiryArgument } from '../../base/lib/units.ts'
import type { CallResult } from '../../cluster/node/ports.ts'
import type { Operation } from '../../core/commands/machine/envelope.ts'
import { atomicArgs, repliesOf } from '../../core/commands/server/atomic.ts'
import { largeLimits } from '../../core/keyspace/limits.ts'
import type { HttpRequest, HttpResponse } from './exchange.ts'
import { errorResponse } from './failure.ts'
import { type Preconditions, preconditionFailed, preconditionsOf, type Tags } from './preconditions.ts'
import { bytesOfPart, databaseQuery, isOn } from './query.ts'
import { commandJson, respondWith } from './reply-json.ts'
import { idempotency, type Run } from './run.ts'
import type { Route } from './service.ts'

/** Values are always served as bytes, so that stored HTML cannot run in this node's origin. */
const bytesType = { 'content-type': 'application/octet-stream' }

export function listRoute(run: Run, clock: Clock): Route {
  return {
    method: 'GET',
    path: '/keys',
    summary: 'Returns a page of keys in byte order, with their values, types, revisions and expiries',
    query: {
      prefix: 'Only keys with this prefix',
      from: 'Only this key and greater ones',
      to: 'Only keys that are less than this one',
      reverse: 'Start with the greatest key',
      values: 'With false, the values are omitted',
      limit: 'The most keys in the page: 100 by default, and at most 1,000',
      cursor: 'The cursor of the previous page. That of the last page is 0',
      ...databaseQuery,
    },
    binary: ['prefix', 'from', 'to'],
    produces: ['application/json'],
    need: 'client',
    async serve(request) {
      const { query } = request
      const args: Bytes[] = ['prefix', 'from', 'to', 'limit', 'cursor'].flatMap(name =>
        query.bytesOf(name).flatMap(value => [fromLatin1(name), value]),
      )
      if (isOn(query, 'reverse')) args.push(fromLatin1('REV'))
      if (query.has('values') && !isOn(query, 'values')) args.push(fromLatin1('NOVALUES'))
      const result = await run(request, 'KEY.LIST', args)
      return respondWith(clock, request, result.reply, commandJson(result, {}))
    },
  }
}

const writeHeaders = {
  'If-Match': '412 unless the key has one of these ETags; *: unless it exists',
  'If-None-Match': '412 if the key has one of these ETags; *: if it exists',
  ...idempotency,
}

export function kvRoutes(run: Run): readonly Route[] {
  return [
    {
      method: 'GET',
      path: '/kv/*',
      summary: 'Returns the value of a key, or 404 if it does not exist',
      query: databaseQuery,
      headers: {
        'If-Match': '412 unless the key has one of these ETags',
        'If-None-Match': '304 if the key has one of these ETags, or for *',
      },
      produces: ['application/octet-stream'],
      need: 'client',
      async serve(request, [part]) {
        const found = await read(run, request, bytesOfPart(part!))
        if (found === null) return noSuchKey()
        return { status: 200, headers: { ...bytesType, etag: `"${found.revision}"` }, body: found.value }
      },
    },
    {
      method: 'PUT',
      path: '/kv/*',
      summary: 'Stores the body under a key',
      query: {
        ex: 'Expire the key after this many seconds, or a duration such as 1h',
        px: 'Expire the key after this many milliseconds',
        nx: 'Only if the key does not exist',
        xx: 'Only if the key exists',
        ...databaseQuery,
      },
      headers: writeHeaders,
      checksPreconditions: true,
      takes: ['application/octet-stream'],
      need: 'client',
      async serve(request, [part]) {
        const key = bytesOfPart(part!)
        const { expiry, existence } = optionsOf(request.query)
        const conditions = preconditionsOf(request)
        const value = await request.body(largeLimits.valueBytesMax)
        const { reply, revision } = await runIf(
          run,
          request,
          setOf(key, value, expiry, existence, conditions),
        )
        if (reply.kind === 'success' && !reply.success) return preconditionFailed()
        return { status: 204, headers: { etag: `"${revision}"` } }
      },
    },
    {
      method: 'DELETE',
      path: '/kv/*',
      summary: 'Deletes a key',
      query: databaseQuery,
      headers: writeHeaders,
      checksPreconditions: true,
      need: 'client',
      async serve(request, [part]) {
        const key = bytesOfPart(part!)
        const conditions = preconditionsOf(request)
        const { reply } = await runIf(run, request, deleteOf(key, conditions))
        if (reply.kind === 'count' && reply.count !== 0) return { status: 204 }
        return Array.isArray(conditions?.match) ? preconditionFailed() : noSuchKey()
      },
    },
  ]
}

interface Found {
  readonly value: Bytes
  readonly revision: string
}

async function read(run: Run, request: HttpRequest, key: Bytes): Promise<Found | null> {
  const result = await run(request, 'GETREV', [key])
  if (result.reply.kind !== 'list') return null
  const [value, revision] = result.reply.items
  return { value: value!.value!, revision: toLatin1(revision!.value!) }
}

/** Converts the query to options of SET. */
function optionsOf(query: URLSearchParams): { readonly expiry: string[]; readonly existence: string[] } {
  return {
    expiry: (['ex', 'px'] as const).flatMap(unit =>
      query.has(unit) ? [unit.toUpperCase(), expiryArgument(query.get(unit)!, unit)] : [],
    ),
    existence: ['xx', 'nx'].filter(name => isOn(query, name)).map(name => name.toUpperCase()),
  }
}

/** A write, and the preconditions that its own options do not express. */
interface ConditionalWrite extends Operation {
  readonly guard: Preconditions | null
}

/** The common conditions become options of SET, which do not need the right to read. */
function setOf(
  key: Bytes,
  value: Bytes,
  expiry: readonly string[],
  existence: readonly string[],
  conditions: Preconditions | null,
): ConditionalWrite {
  const write = (options: readonly string[], guard: Preconditions | null) => ({
    command: 'SET',
    args: [key, value, ...[...expiry, ...options].map(text => fromUtf8(text))],
    guard,
  })
  const option = conditions && optionOf(conditions)
  const implied = option?.[0] === 'NX' ? 'NX' : 'XX'
  return option !== null && existence.every(each => each === implied)
    ? write(option, null)
    : write(existence, conditions)
}

function deleteOf(key: Bytes, conditions: Preconditions | null): ConditionalWrite {
  const option = conditions && optionOf(conditions)
  if (option?.[0] === 'IFREV')
    return { command: 'DELEX', args: [key, ...option.map(text => fromUtf8(text))], guard: null }
  return { command: 'DEL', args: [key], guard: option?.[0] === 'XX' ? null : conditions }
}

/** Returns the option of SET that is equivalent to the preconditions, or null if there is none. */
function optionOf({ match, noneMatch }: Preconditions): string[] | null {
  if (match === null) return noneMatch === '*' ? ['NX'] : null
  if (noneMatch !== null) return null
  if (match === '*') return ['XX']
  const [revision = impossibleRevision, ...others] = match.filter(isRevision)
  return others.length === 0 ? ['IFREV', revision] : null
}

const impossibleRevision = String(Number.MAX_SAFE_INTEGER)
const isRevision = (tag: string) => /^[1-9]\d*$/.test(tag) && Number.isSafeInteger(Number(tag))

/** The guard and the write are one log entry, so no other write can come between them. Throws CONDITION_NOT_MET. */
async function runIf(run: Run, request: HttpRequest, write: ConditionalWrite): Promise<CallResult> {
  const { command, args, guard } = write
  if (guard === null) return run(request, command, args)
  const listOf = (tags: Tags) => fromLatin1(tags === '*' ? tags : tags.filter(isRevision).join(','))
  const allowed = guard.match === null ? fromLatin1('*,0') : listOf(guard.match)
  const check = { command: 'KEY.MATCH', args: [args[0]!, allowed, listOf(guard.noneMatch ?? [])] }
  const result = await run(request, 'ATOMIC', atomicArgs(args[0]!, [check, write]))
  return { ...result, reply: repliesOf(result.reply)[1]! }
}

const noSuchKey = (): HttpResponse => errorResponse(404, 'NO_SUCH_KEY', 'there is no such key')
