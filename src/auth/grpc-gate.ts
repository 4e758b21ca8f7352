/**
 * The gate before all services of gRPC, where callers are known by their certificates: a call is looked at when its headers
 * have come, before any of its bytes are read. A caller without a certificate of the CA gets only the reason of the
 * refusal; Peer and Heartbeat are for nodes, Admin for admins. What depends on the request (whether a node says its own name) is asked in the handlers.
 */
import { RoundhouseError } from '../errors.ts'
import type { Connection } from '../wire/shared/connections.ts'
import { type Caller, requireAdmin, requireNode } from './caller.ts'

/** Who may call: any certificate of the CA, a node's, an admin's. */
type Need = 'any' | 'node' | 'admin'

const needOfService: Readonly<Record<string, Need>> = {
  'clusterpb.ClusterNode': 'any',
  'log.v1.Log': 'any',
  // Where shards are led, and nothing to operate with: what refusals tell a client one by one.
  'roundhouse.v1.Shards': 'any',
  'roundhouse.v1.Streams': 'any',
  'roundhouse.v1.Watch': 'any',
  'grpc.health.v1.Health': 'any',
  'grpc.reflection.v1.ServerReflection': 'any',
  'grpc.reflection.v1alpha.ServerReflection': 'any',
  'roundhouse.v1.Peer': 'node',
  'roundhouse.v1.Admin': 'admin',
}
const needOfMethod: Readonly<Record<string, Need>> = {
  '/clusterpb.ClusterNode/Heartbeat': 'node',
}

/** What a call of `/package.Service/Method` needs; undefined: the method is not listed, so every call is refused. */
function needOf(path: string): Need | undefined {
  return needOfMethod[path] ?? needOfService[path.split('/')[1] ?? '']
}

/** Who makes a call of this path; null: callers are not checked. Throws where it may not. */
export function admit(path: string, { caller }: Connection): Caller | null {
  if (caller === null) return null
  switch (needOf(path)) {
    case 'any':
      return caller
    case 'node':
      requireNode(caller, 'speak as a peer')
      return caller
    case 'admin':
      requireAdmin(caller, `call ${path}`)
      return caller
    case undefined:
      throw new RoundhouseError('DENIED', {
        who: caller.name,
        what: `call ${path}`,
        needed: 'it is open to nobody',
      })
  }
}
