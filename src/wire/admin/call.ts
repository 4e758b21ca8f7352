/**
 * The definition of an administrative call: an operation (auth/operation.ts) on the messages of an RPC of roundhouse.v1.Admin,
 * and its HTTP routes. grpc/admin.ts, http/admin.ts and the client's `admin` methods derive from it.
 *
 * Clients retry every call. One that changes the cluster metadata passes the caller's session on, so that it acts once. Running
 * any other twice must be harmless.
 */

import type { AdminService } from '../../base/gen/roundhouse/v1/admin.ts'
import type { ClusterStatus } from '../../cluster/node/control/ports.ts'
import type { Operation } from '../auth/operation.ts'
import type { Parameter } from './parameters.ts'

export interface AdminCall<Request, Response> extends Operation<Request, Response> {
  readonly routes?: readonly AdminRoute<Request, Response>[]
}

export interface AdminRoute<Request, Response> {
  readonly method: 'GET' | 'POST' | 'DELETE'
  readonly path: string
  readonly summary: string
  /** The fields of the request that come from the query, or from a `:name` in the path. */
  readonly parameters?: { readonly [Field in keyof Request]?: Parameter<Request[Field]> }
  /** The fields that the route itself sets. All others keep their defaults. */
  readonly fixed?: Partial<Request>
  /** The body of the response. Absent: the response message, with keys in snake case. */
  readonly json?: (response: Response, request: Request, status: () => ClusterStatus) => unknown
}

/** The calls by the names of their RPCs. */
export type AdminCalls = {
  readonly [Name in keyof AdminService]: AdminCall<
    ReturnType<AdminService[Name]['requestDeserialize']>,
    ReturnType<AdminService[Name]['responseDeserialize']>
  >
}
