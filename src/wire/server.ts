/** Assembles the protocols that a node serves, and the listener and limits that they share. */

import { assert } from '../base/lib/assert.ts'
import { resultOr } from '../base/lib/clock.ts'
import { RejectionReporter } from '../base/net/rejections.ts'
import { execute, plainCall } from '../cluster/node/ports.ts'
import { authenticator } from './auth/authenticator.ts'
import { GrpcService } from './grpc/service.ts'
import { Http1Protocol } from './http/http1.ts'
import { Http2Requests } from './http/http2.ts'
import { httpService } from './http/routes.ts'
import { KafkaProtocol } from './kafka/protocol.ts'
import { LoggerheadProtocol } from './loggerhead/protocol.ts'
import { Dispatcher } from './resp/dispatcher.ts'
import { moveSubscribers } from './resp/moved-subscribers.ts'
import { RespProtocol } from './resp/protocol.ts'
import { redirectClients } from './resp/redirect-clients.ts'
import { AddressChooser } from './shared/advertised.ts'
import { BalancerPort } from './shared/balancer-port.ts'
import { Connections } from './shared/connections.ts'
import { Http2Protocol } from './shared/http2.ts'
import { Listener, type Protocol } from './shared/listener.ts'
import {
  connectionLimits,
  connectionsWithin,
  type ProtocolOptions,
  type ServerOptions,
} from './shared/options.ts'

export type { ServerOptions } from './shared/options.ts'

export interface Server {
  /** The limit of client connections. */
  readonly connectionsMax: number
  /** Whether its clients have lately sent many single calls (shared/fair-shares.ts). */
  hasQuietClients(): boolean
  /** The names that `listen` takes. */
  readonly protocols: readonly string[]
  readonly balancerPort: BalancerPort
  /**
   * Serves the shared port's protocols, or only the named one. Returns the port. Rejects with PORT_IN_USE or CONFIG.
   */
  listen(host: string, port: number, protocol?: string): Promise<number>
  /** Directs the clients of the Redis Cluster port to other nodes. Call it once this node has handed over its shards. */
  redirectClients(): Promise<void>
  /**
   * Stops listening and tells clients to go elsewhere, but serves the calls that they start before they notice.
   * Resolves when they have left, or after `graceMs`. Other nodes stay connected.
   */
  drain(graceMs: number): Promise<void>
  /** Drains if that has not happened yet, then closes all remaining connections. */
  close(graceMs: number): Promise<void>
}

/** How often a draining server ends the streaming calls that have started since the last time. */
const endStreamsMs = 100

export function createServer(given: ServerOptions): Server {
  const {
    service,
    peerService,
    access = null,
    certificates = null,
    forbidden = [],
    isTrusted,
    members,
    balancerPort,
    ...settings
  } = given
  const options: ProtocolOptions = { ...settings, node: service }
  const { clock } = options
  const rejections = new RejectionReporter(clock, given.onRejected ?? (() => {}))
  const connectionsMax = connectionsWithin(given.openFilesMax ?? null)
  const limits = { ...connectionLimits, connectionsMax, ...given.limits }
  const addresses = given.advertise === undefined ? null : new AddressChooser(given.advertise)
  const connections = new Connections(
    limits,
    clock,
    rejections,
    given.isShortOfMemory,
    addresses,
    given.isFull,
    given.restoreHold,
    given.nodeCount,
    given.replies,
    given.pauses,
    given.load,
    given.clientHold,
  )
  const checksCertificates = certificates !== null && certificates.current.server.caPem !== null
  const authenticate = authenticator({
    service,
    peerService,
    clock,
    checksCertificates,
    access,
    forbidden,
    isTrusted,
    members,
    balancerPort,
  })
  const grpc = new GrpcService(options, connections)
  const http = httpService(options, service, connections)
  const http1 = new Http1Protocol(http, options.messageTimeoutMs)
  const http2 = new Http2Requests(http, options.messageTimeoutMs)
  const redis = new Dispatcher(options, connections)
  const protocols: readonly Protocol[] = [
    new Http2Protocol([grpc, http2]),
    http1,
    new KafkaProtocol(options),
    new RespProtocol(redis, 'standalone'),
  ]
  /** These need ports of their own, because their first bytes do not distinguish them from the others. */
  const apart: readonly Protocol[] = [
    new RespProtocol(redis, 'cluster'),
    new RespProtocol(redis, 'sentinel'),
    new LoggerheadProtocol('read', options),
    new LoggerheadProtocol('write', options),
  ]
  const listener = new Listener(connections, authenticate, clock, certificates)
  access?.onChange(() => listener.review())

  const countKeys = async () => {
    const { reply } = await execute(service, plainCall('DBSIZE', [], options.messageTimeoutMs))
    assert(reply.kind === 'count', `a ${reply.kind} for DBSIZE`)
    return Number(reply.count)
  }
  const stopFollowing: (() => void)[] = []

  let drained: Promise<void> | null = null
  let cancelEnd = () => {}
  /** Repeated, because clients start new streaming calls until they notice the shutdown. */
  const endStreams = () => {
    grpc.endStreams()
    http2.endStreams()
    cancelEnd = clock.after(endStreamsMs, endStreams)
  }
  const drain = (graceMs: number) => {
    if (drained !== null) return drained
    const isEmpty = listener.drain()
    endStreams()
    drained = resultOr(isEmpty, undefined, clock, graceMs)
    return drained
  }

  return {
    connectionsMax: limits.connectionsMax,
    hasQuietClients: () => connections.shares.hasQuietClients,
    protocols: [...protocols, ...apart].map(({ name }) => name),
    balancerPort: new BalancerPort(listener, protocols, clock, () => service.isHealthy()),
    listen(host, port, name) {
      if (name === 'redis-cluster')
        stopFollowing.push(
          redis.map.followLeaders(countKeys),
          moveSubscribers(redis.map, redis.clients, clock),
        )
      return listener.listen(
        host,
        port,
        name === undefined ? protocols : [...protocols, ...apart].filter(protocol => protocol.name === name),
      )
    },
    redirectClients: () => redirectClients(redis.map, redis.clients, clock),
    drain,
    close: async graceMs => {
      await drain(graceMs)
      cancelEnd()
      for (const stop of stopFollowing) stop()
      grpc.close()
      listener.close()
      http1.close()
    },
  }
}
