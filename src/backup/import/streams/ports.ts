import type { CommandResponse } from '../../../base/gen/clusterpb/cluster.ts'
import type { Engine } from '../../../client/core/engine.ts'
import type { Stub, UnaryMethod } from '../../../client/core/node-connection.ts'

/** A connection to a cluster. It retries each call until `timeoutMs`, and throws RoundhouseError or RemoteError. */
export interface Cluster {
  readonly timeoutMs: number
  /** The node that responded most recently. */
  readonly address: string | null
  readonly engine: Engine
  call<Service, Request, Response>(
    access: 'read' | 'write',
    service: Stub<Service>,
    method: (service: Service) => UnaryMethod<Request, Response>,
    request: Request,
  ): Promise<Response>
  run(command: string, args: readonly (string | Uint8Array)[]): Promise<CommandResponse>
  inDatabase(database: number): Promise<Cluster>
}

export interface Sides {
  readonly source: Cluster
  readonly target: Cluster
}
