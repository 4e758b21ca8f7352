/**
 * gRPC, for clients and peers: clusterpb.ClusterNode, log.v1.Log, roundhouse.v1.Shards, Streams, Watch, PubSub, Admin and Peer,
 * health, reflection.
 */
import { logVerbosity, setLogVerbosity } from '@grpc/grpc-js'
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
import { pubsubHandlers, pubsubMethods } from './pubsub.ts'
import { addReflection } from './reflection.ts'
import { Serving } from './serving.ts'
import { ShardsHandlers, shardsMethods } from './shards.ts'
import { streamsHandlers, streamsMethods } from './streams.ts'
import { watchHandlers, watchMethods } from './watch.ts'

// grpc-js prints errors that it also returns. They are logged where they are handled instead.
setLogVerbosity(logVerbosity.NONE)

export class GrpcService implements RequestService {
  private readonly calls: GrpcCalls
  private readonly health: Health
  private readonly peers: PeerHandlers
  private readonly serving: Serving
  private readonly shards: ShardsHandlers

  constructor(options: ProtocolOptions, connections: Connections) {
    const { node, clock } = options
    const serving = new Serving(options)
    this.serving = serving
    this.calls = new GrpcCalls(
      clusterCheckOf(() => node.status().clusterId),
      options.identity,
      options.onDeniedHeartbeat,
    )
    this.health = new Health(serving)
    this.shards = new ShardsHandlers(serving)
    this.peers = new PeerHandlers({ statusOf: serving.statusOf, clock })
    const clusterNode = new ClusterNodeHandlers(serving)
    this.calls.add(clusterNode.commandMethod())
    this.calls.addService(clusterNodeMethods, clusterNode.handlers())
    addAdmin(this.calls, serving, connections)
    this.calls.addService(shardsMethods, this.shards.handlers())
    this.calls.addService(logMethods, new LogHandlers(serving).handlers())
    this.calls.addService(streamsMethods, streamsHandlers(serving))
    this.calls.addService(groupsMethods, groupsHandlers(serving))
    this.calls.addService(watchMethods, watchHandlers(serving))
    this.calls.addService(pubsubMethods, pubsubHandlers(serving))
    this.calls.addService(peerMethods, {
      ...this.peers.handlers(),
      calls: stream => new PeerCalls(stream, options).serve(),
    })
    this.health.addTo(this.calls)
    addReflection(this.calls)
  }

  take(stream: Stream, headers: HeaderList, connection: Connection): StreamReceiver | null {
    return this.calls.take(stream, headers, connection)
  }

  /** Ends the streaming calls of clients and makes the health service report NOT_SERVING. */
  endStreams(): void {
    this.health.close()
    this.shards.endStreams()
    this.serving.endStreams()
  }

  close(): void {
    this.peers.endStreams()
  }
}
