/** `GET /openapi.json`: an OpenAPI document generated from the route table. docs/reference/openapi.json is a copy. */
import { json } from './exchange.ts'
import type { Route } from './service.ts'

export function openapiRoute(others: readonly Route[]): Route {
  const route: Route = {
    method: 'GET',
    path: '/openapi.json',
    summary: 'Returns the OpenAPI description of these routes',
    need: 'anyone',
    produces: ['application/json'],
    serve: () => json(openapiOf([...others, route])),
  }
  return route
}

const errorSchema = {
  type: 'object',
  required: ['error'],
  properties: {
    error: {
      type: 'object',
      required: ['code', 'message'],
      properties: { code: { type: 'string' }, message: { type: 'string' } },
      additionalProperties: true,
    },
  },
}

export function openapiOf(routes: readonly Route[]): Record<string, unknown> {
  const paths: Record<string, Record<string, unknown>> = {}
  for (const route of routes) {
    const path = route.path.replace(/:(\w+)/g, '{$1}').replace('*', '{key}')
    paths[path] = { ...paths[path], [route.method.toLowerCase()]: operationOf(route, path) }
  }
  return {
    openapi: '3.1.0',
    info: {
      title: 'Roundhouse',
      version: '1',
      description:
        'Errors are JSON objects with a code. Status 504 means that a write may have been applied.',
      license: { name: 'Apache-2.0', identifier: 'Apache-2.0' },
    },
    servers: [{ url: '/' }],
    paths,
    components: { schemas: { Error: errorSchema } },
  }
}

function operationOf({ method, summary, query, headers, takes, produces }: Route, path: string) {
  const text = { type: 'string' }
  const described = (where: string, given: Route['query'] = {}) =>
    Object.entries(given).map(([name, description]) => ({ name, in: where, description, schema: text }))
  const parameters = [
    ...[...path.matchAll(/\{(\w+)\}/g)].map(([, name]) => ({
      name,
      in: 'path',
      required: true,
      schema: text,
    })),
    ...described('query', query),
    ...described('header', headers),
  ]
  const done = produces === undefined ? '204' : '200'
  return {
    operationId: `${method.toLowerCase()}${path.replace(/[^a-z]+([a-z]?)/g, (_, next: string) => next.toUpperCase()) || 'Root'}`,
    summary,
    ...(parameters.length === 0 ? {} : { parameters }),
    ...(takes === undefined ? {} : { requestBody: { required: true, content: contentOf(takes) } }),
    responses: {
      [done]: { description: 'Success', ...(produces === undefined ? {} : { content: contentOf(produces) }) },
      ...(headers?.['If-None-Match'] !== undefined && method === 'GET'
        ? { 304: { description: 'Not modified' } }
        : {}),
      ...(headers?.['If-Match'] === undefined
        ? {}
        : { 412: { description: 'A precondition is false; nothing was changed' } }),
      default: {
        description: 'An error',
        content: { 'application/json': { schema: { $ref: '#/components/schemas/Error' } } },
      },
    },
  }
}

const contentOf = (types: readonly string[]) => Object.fromEntries(types.map(type => [type, {}]))
