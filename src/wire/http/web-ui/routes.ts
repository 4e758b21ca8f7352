/** The routes of the web UI. They are private to it and may change in any release. */
import { RoundhouseError } from '../../../base/errors.ts'
import type { NodeService } from '../../../cluster/node/node-service.ts'
import type { ProtocolOptions } from '../../shared/options.ts'
import { databaseOf, databaseQuery } from '../query.ts'
import type { Route } from '../service.ts'
import { editRoute } from './edit.ts'
import { Feed } from './feed.ts'
import { assetResponse } from './files.ts'
import { streamUiRoutes } from './streams.ts'

/** Prompts for credentials. No other route does so if anonymous callers have some rights. */
const loginPath = '/login'

export function webUiRoutes(options: ProtocolOptions, monitored: NodeService): readonly Route[] {
  const feed = new Feed(monitored, options.clock)
  return [
    {
      method: 'GET',
      path: '/page/events',
      summary: 'The state of the cluster, once per second',
      need: 'status',
      serve: () => feed.respond(),
    },
    {
      method: 'GET',
      // Not under /page, because browsers reuse credentials only within the directory that prompted for them.
      path: loginPath,
      summary: 'Prompts for a user and password, then redirects to the web UI',
      query: databaseQuery,
      need: 'client',
      passesHold: true,
      serve({ connection, principal, query }) {
        if (connection.credentials.hasUsers && principal.user === null)
          throw new RoundhouseError('UNAUTHENTICATED', { why: 'give a user and a password' })
        const database = databaseOf(query)
        return { status: 303, headers: { location: database === 0 ? '/' : `/?database=${database}` } }
      },
    },
    {
      method: 'GET',
      path: '/page/files/:name',
      summary: 'Static files of the web UI',
      need: 'client',
      passesHold: true,
      serve: (request, [name]) => assetResponse(request, name!),
    },
    editRoute(options),
    ...streamUiRoutes(options),
  ]
}
