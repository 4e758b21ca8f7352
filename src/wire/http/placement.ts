/** Routes that preview or change the placement. A change responds when it is committed, and `/status` shows its progress. */
import { planJson } from '../../api/json/plan.ts'
import { pinJson } from '../../api/json/status.ts'
import { parseNewNode, replicationFactorMax } from '../../api/placement.ts'
import { RoundhouseError } from '../../errors.ts'
import { statusMessage } from '../grpc/admin.ts'
import { planMessage, roleOf } from '../grpc/placement.ts'
import { type HttpRequest, json } from './exchange.ts'
import { integerOf } from './query.ts'
import type { Route } from './service.ts'

const produces = ['application/json']

export function placementRoutes(): readonly Route[] {
  return [
    {
      method: 'GET',
      path: '/rebalance/plan',
      summary: 'Returns what a change would move, as `rebalance plan -o json` does',
      query: {
        add: 'Comma-separated nodes to add, each as ID or ID:ZONE',
        remove: 'Comma-separated nodes to remove',
        replication_factor: 'A new replication factor',
      },
      produces,
      need: 'status',
      async serve({ principal, query }) {
        const preview = await principal.service.placement.preview({
          add: listOf(query, 'add').map(parseNewNode),
          remove: listOf(query, 'remove'),
          replicationFactor: integerOf(query, 'replication_factor', null, 1, replicationFactorMax),
        })
        return json(planJson(planMessage(preview)))
      },
    },
    {
      method: 'POST',
      path: '/replication-factor',
      summary: 'Changes the replication factor',
      query: {
        factor: `The new replication factor, from 1 to ${replicationFactorMax}`,
        allow_lowering: 'true confirms that shards may lose replicas',
        allow_under_replicated: 'true allows a rise above the number of nodes',
      },
      produces,
      need: 'admin',
      async serve({ principal, query }) {
        const factor = integerOf(query, 'factor', null, 1, replicationFactorMax)
        if (factor === null) throw invalid('factor', `an integer from 1 to ${replicationFactorMax}`)
        await principal.service.placement.setFactor({
          factor,
          allowLowering: flagOf(query, 'allow_lowering'),
          allowUnderReplicated: flagOf(query, 'allow_under_replicated'),
        })
        return json({ replication_factor: factor })
      },
    },
    {
      method: 'GET',
      path: '/pins',
      summary: 'Returns the pins of `/status`',
      produces,
      need: 'status',
      serve: pinsResponse,
    },
    {
      method: 'POST',
      path: '/pins/:shard',
      summary: 'Moves a replica or the leader of a shard, pins it there, and returns all pins',
      query: {
        to: 'The destination node',
        from: 'The node that gives up its replica; all replicas of the shard are then pinned',
        role: 'replica (the default) or leader',
      },
      produces,
      need: 'admin',
      async serve(request, [part]) {
        const { principal, query } = request
        const to = query.get('to')
        if (!to) throw invalid('to', 'a node ID')
        const role = roleOf(query.get('role') ?? '')
        await principal.service.placement.move({ shard: shardOf(part!), role, to, from: query.get('from') })
        return pinsResponse(request)
      },
    },
    ...['/pins', '/pins/:shard'].map(
      (path): Route => ({
        method: 'DELETE',
        path,
        summary: path === '/pins' ? 'Unpins all shards' : 'Unpins a shard, and returns the remaining pins',
        produces,
        need: 'admin',
        async serve(request, [part]) {
          await request.principal.service.placement.unpin(part === undefined ? null : shardOf(part))
          return pinsResponse(request)
        },
      }),
    ),
  ]
}

function pinsResponse({ principal }: HttpRequest) {
  return json(statusMessage(principal.service.status()).pins.map(pinJson))
}

function shardOf(part: string): number {
  if (/^\d+$/.test(part)) return Number(part)
  throw invalid('shard', 'its number, as in /shards')
}

function listOf(query: URLSearchParams, name: string): string[] {
  return query.getAll(name).flatMap(text => text.split(','))
}

function flagOf(query: URLSearchParams, name: string): boolean {
  const text = query.get(name) ?? 'false'
  if (text === 'true' || text === 'false') return text === 'true'
  throw invalid(name, 'true or false')
}

const invalid = (what: string, accepted: string) =>
  new RoundhouseError('INVALID_ARGUMENT', { what, accepted })
