/** `client.admin`: every RPC of roundhouse.v1.Admin, with the messages of proto/roundhouse/v1/admin.proto. */
import { AdminClient, AdminService } from '../../gen/roundhouse/v1/admin.ts'
import type { Engine } from '../core/engine.ts'
import type { UnaryMethod } from '../core/node-connection.ts'
import { type Deadline, sendRequest, unary } from '../core/pending-call.ts'
import { adminAccess } from './generated/access.ts'

type Name = keyof AdminService
type RequestOf<Rpc extends Name> = Partial<ReturnType<AdminService[Rpc]['requestDeserialize']>>
type ResponseOf<Rpc extends Name> = ReturnType<AdminService[Rpc]['responseDeserialize']>

/** An absent field has its default. Integers of 64 bits are bigints. */
export type Admin = { readonly [Rpc in Name]: (request?: RequestOf<Rpc>) => Promise<ResponseOf<Rpc>> }

/** `name` is the call's name in errors. By default, it is that of the RPC. */
export type AdminOf = (name?: string) => Admin

export function adminOf(engine: Engine, { timeoutMs, signal }: Deadline): AdminOf {
  const send = async (rpc: Name, name: string, given: object = {}) => {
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
    const call = unary(AdminClient, admin => admin[rpc] as UnaryMethod<object, object>, request)
    return sendRequest(engine, { name, access: adminAccess[rpc], timeoutMs, signal }, call)
  }
  return name => {
    const methods = (Object.keys(adminAccess) as Name[]).map(rpc => [
      rpc,
      (request?: object) => send(rpc, name ?? rpc.toUpperCase(), request),
    ])
    return Object.fromEntries(methods) as Admin
  }
}
