/**
 * gRPC, for clients and peers: clusterpb.ClusterNode, log.v1.Log, roundhouse.v1.Shards, Streams, Watch, PubSub, Admin and Peer,
 * health, reflection.
 */
import { logVerbosity, setLogVerbosity } from '@grpc/grpc-js'
import { isExpected, statusOf } from '../../base/net/grpc/status.ts'
import type { HeaderList } from '../../base/net/http2/hpack.ts'
import type { Stream, StreamReceiver } from '../../base/net/http2/stream.ts'
import { PeerHandlers, peerMethods } from '../peer/service.ts'
import type { Connection, Connections } from '../shared/connections.ts'
import type { RequestService } from '../shared/http2.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import { addAdmin } from './admin.ts'
import { GrpcCalls } from './calls.ts'
import { clusterCheckOf } from './cluster-check.ts'
import { ClusterNodeHandlers, clusterNodeMethods } from './cluster-node.ts'
import { groupsHandlers, groupsMethods } from './groups.ts'
import { Health } from './health.ts'
import { LogHandlers, logMethods } from './log.ts'
import { PeerCalls } from './peer-calls.ts'
import { PubSubHandlers, pubsubMethods } from './pubsub.ts'
import { addReflection } from './reflection.ts'
import { ShardsHandlers, shardsMethods } from './shards.ts'
import { streamsHandlers, streamsMethods } from './streams.ts'
import { WatchHandlers, watchMethods } from './watch.ts'

// grpc-js prints errors that it also returns. They are logged where they are handled instead.
setLogVerbosity(logVerbosity.NONE)

export class GrpcService implements RequestService {
  private readonly calls: GrpcCalls
  private readonly health: Health
  private readonly peers: PeerHandlers
  /** The services that have calls that never end by themselves. */
  private readonly streaming: readonly { endStreams(): void }[]

  constructor(options: ProtocolOptions, connections: Connections) {
    const { node, clock, onUnexpected } = options
    this.calls = new GrpcCalls(
      clusterCheckOf(() => node.status().clusterId),
      options.identity,
      options.onDeniedHeartbeat,
    )
    this.health = new Health(() => node.isServing(), clock)
    const clusterNode = new ClusterNodeHandlers(options)
    const log = new LogHandlers(options)
    const watches = new WatchHandlers(options)
    const pubsub = new PubSubHandlers(options)
    const shards = new ShardsHandlers(options)
    this.peers = new PeerHandlers({
      statusOf: error => {
        if (!isExpected(error)) onUnexpected(error)
        return statusOf(error)
      },
      clock,
    })
    this.calls.add(clusterNode.commandMethod())
    this.calls.addService(clusterNodeMethods, clusterNode.handlers())
    addAdmin(this.calls, options, connections)
    this.calls.addService(shardsMethods, shards.handlers())
    this.calls.addService(logMethods, log.handlers())
    this.calls.addService(streamsMethods, streamsHandlers(options))
    this.calls.addService(groupsMethods, groupsHandlers(options))
    this.calls.addService(watchMethods, watches.handlers())
    this.calls.addService(pubsubMethods, pubsub.handlers())
    this.calls.addService(peerMethods, {
      ...this.peers.handlers(),
      calls: stream => new PeerCalls(stream, options).serve(),
    })
    this.health.addTo(this.calls)
    addReflection(this.calls)
    this.streaming = [shards, clusterNode, log, watches, pubsub, this.health]
  }

  take(stream: Stream, headers: HeaderList, connection: Connection): StreamReceiver | null {
    return this.calls.take(stream, headers, connection)
  }

  /** Ends the streaming calls of clients and makes the health service report NOT_SERVING. */
  endStreams(): void {
    this.health.close()
    for (const each of this.streaming) each.endStreams()
  }

  close(): void {
    this.peers.endStreams()
  }
}
