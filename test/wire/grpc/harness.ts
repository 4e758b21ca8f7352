/** A server on a free port, backed by fakes, and a generated grpc-js client for it. */
import { credentials } from '@grpc/grpc-js'
import { ClusterNodeClient } from '../../../src/base/gen/clusterpb/cluster.ts'
import { AdminClient } from '../../../src/base/gen/roundhouse/v1/admin.ts'
import { systemClock } from '../../../src/base/lib/clock.ts'
import type { Rejection } from '../../../src/base/net/rejections.ts'
import { createServer, type Server } from '../../../src/wire/server.ts'
import type { ConnectionLimits, ServerOptions } from '../../../src/wire/shared/options.ts'
import { idleSlowLog } from '../../cluster/node/idle-slow-log.ts'
import { FakePeerService, FakeService } from './fake-service.ts'

export interface Harness {
  readonly service: FakeService
  readonly peerService: FakePeerService
  readonly server: Server
  readonly port: number
  readonly address: string
  readonly client: ClusterNodeClient
  readonly admin: AdminClient
  /** The errors that the server reported as unexpected. */
  readonly unexpected: unknown[]
  readonly rejections: readonly Rejection[]
  counters(): Promise<Readonly<Record<string, number>>>
  close(): Promise<void>
}

const keyless = ['GROUP.LIST', 'PING', 'ECHO', 'SCAN']

export async function startServer(
  messageTimeoutMs = 5000,
  limits: Partial<ConnectionLimits> = {},
  more: Partial<ServerOptions> = {},
): Promise<Harness> {
  const service = new FakeService()
  const peerService = new FakePeerService()
  const unexpected: unknown[] = []
  const rejections: Rejection[] = []
  const server = createServer({
    service,
    peerService,
    isKeyed: command => !keyless.includes(command.toUpperCase()),
    messageTimeoutMs,
    clock: systemClock,
    slowLog: idleSlowLog(),
    onUnexpected: error => unexpected.push(error),
    onRejected: rejection => rejections.push(rejection),
    limits,
    ...more,
  })
  const port = await server.listen('127.0.0.1', 0)
  const address = `127.0.0.1:${port}`
  const options = { 'grpc.max_receive_message_length': -1, 'grpc.use_local_subchannel_pool': 1 }
  const client = new ClusterNodeClient(address, credentials.createInsecure(), options)
  const admin = new AdminClient(address, credentials.createInsecure(), options)
  return {
    service,
    peerService,
    server,
    port,
    address,
    client,
    admin,
    unexpected,
    rejections,
    counters: () =>
      new Promise((resolve, reject) => {
        admin.stats({}, (error, response) => (error === null ? resolve(response.counters) : reject(error)))
      }),
    close: () => {
      client.close()
      admin.close()
      return server.close(200)
    },
  }
}

/** Resolves when `condition` holds; rejects after `withinMs`. */
export async function until(
  description: string,
  condition: () => boolean | Promise<boolean>,
  withinMs = 30_000,
): Promise<void> {
  const deadline = performance.now() + withinMs
  while (!(await condition())) {
    if (performance.now() > deadline) throw new Error(`not within ${withinMs} ms: ${description}`)
    await new Promise(resolve => setTimeout(resolve, 2))
  }
}
