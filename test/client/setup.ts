/** The clusters and clients of the client's integration tests. With TEST_SECURED=1, they use TLS, a user and rules. */
import { connect as connectTo } from '../../src/client/entry.ts'
import { startCluster as startOpenCluster } from '../../src/testing.ts'
import { Secured } from '../support/secured.ts'

const secured = process.env.TEST_SECURED === '1' ? new Secured() : null

export const startCluster: typeof startOpenCluster = options =>
  secured?.startCluster(options) ?? startOpenCluster(options)

export const connect: typeof connectTo = target => {
  if (secured === null) return connectTo(target)
  const options = typeof target === 'string' || Array.isArray(target) ? { addresses: target } : target
  return connectTo({ ...secured.login, ...options })
}
