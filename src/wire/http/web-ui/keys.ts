/** The types and expiries for the web UI's list of keys. */
import { bytesOfJson } from '../../../base/api/json/bytes.ts'
import { type KeyFacts, keyFactsMax } from '../../../base/api/json/key-facts.ts'
import { hasCode, invalid } from '../../../base/errors.ts'
import { type Bytes, toUtf8 } from '../../../base/lib/bytes.ts'
import type { ProtocolOptions } from '../../shared/options.ts'
import { type HttpRequest, json } from '../exchange.ts'
import { jsonOfBody } from '../json-body.ts'
import { databaseOf, databaseQuery } from '../query.ts'
import { runner } from '../run.ts'
import type { Route } from '../service.ts'

/** A key has up to 1,024 bytes, and JSON may escape each byte as six. */
const bodyBytesMax = keyFactsMax * 8 * 1024

export function keyFactsRoute(options: ProtocolOptions): Route {
  const run = runner(options)
  // These are separate reads because a transaction could lock the keys, and would fail with any one shard.
  const factsOf = async (request: HttpRequest, key: Bytes): Promise<KeyFacts | null> => {
    try {
      const [{ reply: type }, { reply: ttl }] = await Promise.all([
        run(request, 'TYPE', [key]),
        run(request, 'PTTL', [key]),
      ])
      if (type.kind !== 'value' || ttl.kind !== 'count') return null
      return { type: toUtf8(type.value), ttlMs: Number(ttl.count) }
    } catch (error) {
      if (hasCode(error)) return null
      throw error
    }
  }
  return {
    method: 'POST',
    path: '/page/keys',
    summary: 'The types and expiries of keys, for the web UI',
    query: databaseQuery,
    takes: ['application/json'],
    need: 'client',
    async serve(request) {
      // An invalid database fails the request, not each key.
      databaseOf(request.query)
      const keys = parseKeys(await jsonOfBody(request, bodyBytesMax, accepted, options.clock))
      return json(await Promise.all(keys.map(key => factsOf(request, key))))
    },
  }
}

const accepted = `a JSON list of up to ${keyFactsMax} keys`

function parseKeys(given: unknown): Bytes[] {
  const malformed = () => invalid('body', accepted)
  if (!Array.isArray(given) || given.length > keyFactsMax) throw malformed()
  return given.map(each => {
    const key = bytesOfJson(each)
    if (key === null) throw malformed()
    return key
  })
}
