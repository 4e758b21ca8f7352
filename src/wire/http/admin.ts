/** Serves the administrative calls (admin/call.ts) that have routes. */
import { snakeJson } from '../../base/api/json/snake.ts'
import { invalid } from '../../base/errors.ts'
import { AdminService } from '../../base/gen/roundhouse/v1/admin.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { adminCalls } from '../admin/calls.ts'
import type { Parameter } from '../admin/parameters.ts'
import { json } from './exchange.ts'
import type { Route } from './service.ts'

export function adminRoutes(clock: Clock): readonly Route[] {
  return adminCalls.flatMap(([rpc, call]) =>
    (call.routes ?? []).map(
      ({ method, path, summary, parameters = {}, fixed, json: bodyOf = snakeJson }): Route => {
        const fields = Object.entries(parameters) as [string, Parameter<unknown>][]
        const inPath = [...path.matchAll(/:(\w+)/g)].map(([, name]) => name)
        const inQuery = fields.filter(([, { name }]) => !inPath.includes(name))
        return {
          method,
          path,
          summary,
          query: Object.fromEntries(inQuery.map(([, { name, description }]) => [name, description])),
          produces: ['application/json'],
          need: call.need,
          async serve({ principal, query }, parts) {
            const request: Record<string, unknown> = {
              ...AdminService[rpc].requestDeserialize(Buffer.of()),
              ...fixed,
            }
            for (const [field, { name, accepted, isRequired, read }] of fields) {
              const texts = inPath.includes(name) ? [parts[inPath.indexOf(name)]!] : query.getAll(name)
              if (texts.length === 0 && !isRequired) continue
              request[field] = texts.length === 0 ? undefined : read(texts, clock.wall())
              if (request[field] === undefined) throw invalid(name, accepted)
            }
            const response = await principal.administer(call, request)
            return json(bodyOf(response, request, () => principal.service.status()))
          },
        }
      },
    ),
  )
}
