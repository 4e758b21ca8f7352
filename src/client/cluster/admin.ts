/** `client.admin`: every RPC of roundhouse.v1.Admin, with the messages of proto/roundhouse/v1/admin.proto. */

import { topWaitMs } from '../../base/api/top.ts'
import { AdminClient, AdminService } from '../../base/gen/roundhouse/v1/admin.ts'
import type { Engine } from '../core/engine.ts'
import type { UnaryMethod } from '../core/node-connection.ts'
import { type Deadline, sendRequest, unary } from '../core/pending-call.ts'
import { adminAccess } from './generated/access.ts'

export type AdminRpc = keyof AdminService
export type RequestOf<Rpc extends AdminRpc> = ReturnType<AdminService[Rpc]['requestDeserialize']>
export type ResponseOf<Rpc extends AdminRpc> = ReturnType<AdminService[Rpc]['responseDeserialize']>

/** An absent field has its default. Integers of 64 bits are bigints. */
export type Admin = {
  readonly [Rpc in AdminRpc]: (request?: Partial<RequestOf<Rpc>>) => Promise<ResponseOf<Rpc>>
}

/** `name` is the call's name in errors. By default, it is that of the RPC. */
export type AdminOf = (name?: string) => Admin

export const methodOf =
  <Rpc extends AdminRpc>(rpc: Rpc) =>
  (admin: AdminClient) =>
    admin[rpc] as unknown as UnaryMethod<RequestOf<Rpc>, ResponseOf<Rpc>>

export const isChange = (rpc: AdminRpc) => adminAccess[rpc] === 'write'

/** The time that a node spends on the request by design. It extends the timeouts of the call and of each attempt. */
export const waitMsOf = (rpc: AdminRpc, request: object): number =>
  rpc === 'top' ? topWaitMs((request as RequestOf<'top'>).durationMs) : 0

export function adminOf(engine: Engine, { timeoutMs, signal }: Deadline): AdminOf {
  const send = async (rpc: AdminRpc, name: string, given: object = {}) => {
    const request: Record<string, unknown> = { ...AdminService[rpc].requestDeserialize(Buffer.of()) }
    for (const [field, value] of Object.entries(given)) {
      if (!Object.hasOwn(request, field))
        throw new TypeError(
          `${name}: unknown field ${field}; expected ${Object.keys(request).join(', ') || 'none'}`,
        )
      request[field] = value ?? request[field]
    }
    try {
      AdminService[rpc].requestSerialize(request as never)
    } catch (cause) {
      throw new TypeError(`${name}: ${(cause as Error).message}`, { cause })
    }
    const call = unary(AdminClient, methodOf(rpc), request as never)
    const waitMs = waitMsOf(rpc, request)
    const isAdministrative = isChange(rpc)
    return sendRequest(
      engine,
      {
        name,
        access: adminAccess[rpc],
        isAdministrative,
        timeoutMs: timeoutMs + waitMs,
        attemptMs: engine.retry.attemptMs + waitMs,
        signal,
      },
      call,
    )
  }
  return name => {
    const methods = (Object.keys(adminAccess) as AdminRpc[]).map(rpc => [
      rpc,
      (request?: object) => send(rpc, name ?? rpc.toUpperCase(), request),
    ])
    return Object.fromEntries(methods) as Admin
  }
}
