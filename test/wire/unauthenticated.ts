/** Authentication for tests of the protocols that are not about authentication. */
import type { Socket } from 'node:net'
import type { NodeService } from '../../src/cluster/node/node-service.ts'
import { type Credentials, fixedCredentials } from '../../src/wire/auth/credentials.ts'
import { trustedPrincipal } from '../../src/wire/auth/principal.ts'
import { AcceptedSocket } from '../../src/wire/shared/connection-table.ts'
import { Connection, type Connections } from '../../src/wire/shared/connections.ts'
import { FakePeerService, FakeService } from './grpc/fake-service.ts'

export function openCredentials(service: NodeService = new FakeService()): Credentials {
  return fixedCredentials(trustedPrincipal({ service, peerService: new FakePeerService() }))
}

/** A connection that no listener accepted. `socket` needs only what the test makes the protocol use. */
export function openConnection(socket: object, service: NodeService, connections: Connections): Connection {
  return new Connection(
    socket as Socket,
    new AcceptedSocket(socket as Socket),
    openCredentials(service),
    connections,
  )
}
