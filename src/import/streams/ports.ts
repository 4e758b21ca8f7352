import type { ServiceError } from '@grpc/grpc-js'
import type { Engine } from '../../client/core/engine.ts'
import type { Stub, UnaryMethod } from '../../client/core/node-connection.ts'
import type { NodeLink } from '../../client/core/node-link.ts'
import type { CommandResponse } from '../../gen/clusterpb/cluster.ts'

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
  /** A connection to one node, for a streaming call. */
  link(): Promise<NodeLink>
  /** Converts the status of a streaming call. */
  errorOf(status: ServiceError, link: NodeLink): Error
}

export interface Sides<Side = Cluster> {
  readonly source: Side
  readonly target: Side
}
