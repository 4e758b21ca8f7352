/** The routes behind the page at `/`. They are the page's own, and change with it. */
import type { ServerOptions } from '../../shared/options.ts'
import type { Route } from '../service.ts'
import { Feed } from './feed.ts'
import { assetAnswer } from './files.ts'
import { streamPageRoutes } from './streams.ts'

/** Where users who may do something without a name can log in: no other page asks them to. */
export const loginPath = '/login'

export function pageRoutes(options: ServerOptions): readonly Route[] {
  const feed = new Feed(options.service, options.clock)
  return [
    {
      method: 'GET',
      path: '/page/events',
      summary: 'The cluster as it is, each second',
      need: 'admin',
      serve: () => feed.answer(),
    },
    {
      method: 'GET',
      // Not below /page: browsers send a password to all that is beside the path where they were asked for it.
      path: loginPath,
      summary: 'The page, for who is asked for a user and a password first',
      need: 'client',
      serve: () => ({ status: 303, headers: { location: '/' } }),
    },
    {
      method: 'GET',
      path: '/page/files/:name',
      summary: 'Files of the page',
      need: 'client',
      serve: (request, [name]) => assetAnswer(request, name!),
    },
    ...streamPageRoutes(options),
  ]
}
