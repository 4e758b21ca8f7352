/** A server with a fake node behind it that listens for one endpoint. */
import type { Socket } from 'node:net'
import type { TestContext } from 'node:test'
import type { Call, CallResult } from '../../../src/node/ports.ts'
import type { ConnectionLimits, ServerOptions } from '../../../src/wire/shared/options.ts'
import { type Harness, startServer } from '../grpc/harness.ts'
import { type Client, type Endpoint, openSocket, type TlsIdentity } from './endpoints.ts'

export interface TestNode extends Harness {
  connect(login?: string, tls?: TlsIdentity): Promise<Client>
  socket(tls?: TlsIdentity): Promise<Socket>
}

/** A successful result of each command that the endpoints send. Reads of keys return `value`. */
export function resultOf({ command }: Call, value: Buffer = Buffer.from('v')): CallResult {
  const replies: Readonly<Record<string, CallResult['reply']>> = {
    GET: { kind: 'value', value },
    GETREV: { kind: 'list', items: [{ value }, { value: Buffer.from('1') }] },
  }
  return { reply: replies[command] ?? { kind: 'nil' }, revision: 1, lagMs: 0 }
}

export async function startNode(
  t: TestContext,
  endpoint: Endpoint,
  limits: Partial<ConnectionLimits> = {},
  options: Partial<ServerOptions> = {},
): Promise<TestNode> {
  const harness = await startServer(30_000, limits, options)
  const { service, server } = harness
  service.onExecute = async call => resultOf(call)
  // This node leads every shard, so the cluster port redirects nothing.
  const status = service.status()
  service.status = () => ({
    ...status,
    shards: status.shards.map(each => ({ ...each, leader: service.nodeId })),
  })
  const port = endpoint.port === undefined ? harness.port : await server.listen('127.0.0.1', 0, endpoint.port)
  const sockets: Socket[] = []
  t.after(async () => {
    for (const each of sockets) each.destroy()
    await harness.close()
    if (harness.unexpected.length > 0) throw harness.unexpected[0]
  })
  const socket = async (tls?: TlsIdentity) => {
    const opened = await openSocket(endpoint, port, tls)
    sockets.push(opened)
    return opened
  }
  return { ...harness, socket, connect: async (login, tls) => endpoint.client(await socket(tls), login) }
}
