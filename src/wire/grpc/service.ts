/**
 * gRPC, for clients and peers: clusterpb.ClusterNode, log.v1.Log, roundhouse.v1.Shards, Streams, Watch, Admin and Peer, health,
 * reflection.
 */
import {
  logVerbosity,
  type Metadata,
  type ServerDuplexStream,
  type ServiceDefinition,
  setLogVerbosity,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js'
import { isExpected, statusOf } from '../../net/grpc/status.ts'
import type { HeaderList } from '../../net/http2/hpack.ts'
import type { Stream, StreamReceiver } from '../../net/http2/stream.ts'
import type { Refusals } from '../../net/refusals.ts'
import { PeerHandlers, peerMethods } from '../../peer/service.ts'
import type { Connection, Connections } from '../shared/connections.ts'
import type { RequestService } from '../shared/http2.ts'
import type { ServerOptions } from '../shared/options.ts'
import { adminHandlers, adminMethods, shardsMethods } from './admin.ts'
import type { CallMetadata } from './call.ts'
import { GrpcCalls } from './calls.ts'
import { ClusterNodeHandlers, clusterNodeMethods } from './cluster-node.ts'
import { Health } from './health.ts'
import { LogHandlers, logMethods } from './log.ts'
import { memoryOf } from './method.ts'
import { PeerCalls } from './peer-calls.ts'
import { addReflection } from './reflection.ts'
import { streamsHandlers, streamsMethods } from './streams.ts'
import { WatchHandlers, watchMethods } from './watch.ts'

// grpc-js prints errors that it also returns: what is worth a line is logged where it is handled.
setLogVerbosity(logVerbosity.NONE)

const callerOf = (metadata: Metadata) => (metadata as CallMetadata).caller

export class GrpcService implements RequestService {
  private readonly calls: GrpcCalls
  private readonly health: Health
  private readonly peers: PeerHandlers
  /** Those whose calls have no end of their own. */
  private readonly streaming: readonly { endStreams(): void }[]

  constructor(options: ServerOptions, connections: Connections, refusals: Refusals) {
    const { service, peerService, clock, onUnexpected } = options
    this.calls = new GrpcCalls(refusals)
    this.health = new Health(() => service.isServing(), clock)
    const clusterNode = new ClusterNodeHandlers(options, callerOf)
    const log = new LogHandlers(options)
    const watches = new WatchHandlers(options)
    this.peers = new PeerHandlers({
      service: peerService,
      statusOf: error => {
        if (!isExpected(error)) onUnexpected(error)
        return statusOf(error)
      },
      callerOf,
      clock,
      memoryOf,
    })
    const admin = adminHandlers(options, connections)
    this.calls.add(clusterNode.commandMethod())
    this.add(clusterNodeMethods, clusterNode.handlers())
    this.add(adminMethods, admin)
    this.add(shardsMethods, { map: admin.map! })
    this.add(logMethods, log.handlers())
    this.add(streamsMethods, streamsHandlers(options))
    this.add(watchMethods, watches.handlers())
    this.add(peerMethods, {
      ...this.peers.handlers(),
      calls: (stream: ServerDuplexStream<Buffer, Buffer>) => new PeerCalls(stream, options).serve(),
    })
    this.health.addTo(this.calls)
    addReflection(this.calls)
    this.streaming = [clusterNode, log, watches, this.health]
  }

  take(stream: Stream, headers: HeaderList, connection: Connection): StreamReceiver | null {
    return this.calls.take(stream, headers, connection)
  }

  /** Serves a request that is known to be a call of gRPC, of this path. */
  serve(path: string, stream: Stream, headers: HeaderList, connection: Connection): StreamReceiver {
    return this.calls.serve(path, stream, headers, connection)
  }

  /** Calls of clients that have no end of their own get one, and health says NOT_SERVING. */
  endStreams(): void {
    this.health.close()
    for (const each of this.streaming) each.endStreams()
  }

  close(): void {
    this.peers.endStreams()
  }

  private add(methods: ServiceDefinition, handlers: UntypedServiceImplementation): void {
    this.calls.addService(methods, handlers)
  }
}
