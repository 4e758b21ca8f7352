/** A server with a fake node behind it that listens for one endpoint. */

import type { Socket } from 'node:net'
import type { TestContext } from 'node:test'
import { Slices } from '../../../src/base/lib/slices.ts'
import { type Call, type CallResult, execute, plainCall } from '../../../src/cluster/node/ports.ts'
import { encodeBatch } from '../../../src/cluster/node/streams/batch.ts'
import { keepRecord, recordStamp } from '../../../src/core/keyspace/streams/record.ts'
import type { ConnectionLimits, ServerOptions } from '../../../src/wire/shared/options.ts'
import type { FakeService } from '../grpc/fake-service.ts'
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
    'GEO.WITHIN': { kind: 'list', items: [], cursor: Buffer.from('0') },
    GETREV: { kind: 'list', items: [{ value }, { value: Buffer.from('1') }] },
  }
  return { reply: replies[command] ?? { kind: 'nil' }, revision: 1, lagMs: 0 }
}

/** Gives the stream `k` one record, whose value each read gets by executing GET. Each Kafka batch executes SET. */
async function serveStreamFromKey(service: FakeService): Promise<void> {
  const { streams } = service
  await streams.create({
    name: 'k',
    partitions: 1,
    retentionMs: null,
    retentionBytes: null,
    ifMissing: false,
  })
  const range = { start: 0, visibleEnd: 1, stable: 1, end: 1, next: 1 }
  streams.rangeOf = async () => range
  streams.produceEncoded = async ({ records }) => {
    await execute(service, plainCall('SET', [Buffer.from('k'), records.bytes], 1_000))
    return { offset: 0, start: 0, timestampMs: 0 }
  }
  streams.read = async () => {
    const { reply } = await execute(service, plainCall('GET', [Buffer.from('k')], 1_000))
    const { value } = reply as { readonly value: Uint8Array }
    const [record] = encodeBatch([{ key: null, value, headers: [], type: 0 }])
    return { ...range, stored: Slices.of([keepRecord(record!, recordStamp(1, 3))]), offsets: null, lagMs: 0 }
  }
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
  await serveStreamFromKey(service)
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
