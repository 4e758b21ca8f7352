import { invalid, RoundhouseError } from '../../base/errors.ts'
import { levelMin } from '../../base/feature-levels.ts'
import { type JoinRequest, metaCommands } from '../../core/metadata/commands.ts'
import { levelIn, levelOfNode } from '../../core/metadata/feature-level.ts'
import { expectedOf, type NodeRecord } from '../../core/metadata/metadata.ts'
import type { NodeParts } from './feature-parts.ts'
import {
  type ClusterResponse,
  isPeerMethod,
  type JoinResponse,
  namesShard,
  type PeerMethod,
  type PeerRequest,
  type PeerResponse,
  parsePeerRequest,
} from './peer-methods.ts'
import type { Identity } from './ports.ts'
import { requireJoined } from './require.ts'

type Handlers = {
  readonly [Name in PeerMethod]: (
    request: PeerRequest<Name>,
    from: Identity,
  ) => PeerResponse<Name> | Promise<PeerResponse<Name>>
}

/** The methods that a node may call before it is a member. */
const openMethods: ReadonlySet<string> = new Set<PeerMethod>(['cluster', 'join'])

/** The server side of `peer-methods.ts`: checks who is calling, and runs the method's handler. */
export class PeerRequests {
  private readonly parts: NodeParts
  /** True if this node's cluster metadata lists all members. */
  private readonly isMetadataCurrent: () => boolean
  private readonly handlers: Handlers

  constructor(parts: NodeParts, isMetadataCurrent: () => boolean) {
    this.parts = parts
    this.isMetadataCurrent = isMetadataCurrent
    const { host, controller, verifier, copies } = parts
    this.handlers = {
      cluster: (_, from) => this.clusterFor(from),
      join: (request, from) => this.join(request, from),
      process: request => parts.processGuard.respond(request),
      meta: ({ command, request, once }) => {
        if (!metaCommands.has(command)) throw new RoundhouseError('UNKNOWN_COMMAND', { command })
        return controller.execute(command, request, 1, once)
      },
      figures: ({ after }) => parts.metrics.own(after),
      sizes: () => parts.sizes.report(),
      'slow-log': ({ limit }) => parts.slowLog.list(limit),
      top: request => parts.slowLog.sampler.sample(request),
      passwords: () => parts.options.passwordUse?.() ?? [],
      termination: () => ({ isPending: parts.termination.isPending }),

      transfer: ({ group, to }) => controller.balanceLeader(group, to),
      'snapshot-failed': ({ group, receiver }) => {
        const replica = host.group(group)
        if (replica?.isLeader) host.snapshotter.failed(replica, receiver)
      },
      verify: ({ group }) => verifier.verify(group, 1),
      digest: request => verifier.digestAt(request),
      odd: request => verifier.halt(request),
      replication: ({ shards }) => parts.replication.report(shards),
      sync: () => parts.stopCheck.report(),
      busy: ({ shard }) => ({
        isBusy: host.group(shard)?.isBusyLeader === true || parts.router.shards.replies.hasWaiting,
        oldestMs: parts.router.held.oldestMs,
      }),

      doubling: () => parts.splits.report(),
      'await-long-calls': () => parts.router.longCalls.wait(),
      'pause-calls': request => parts.callPause.start(request),
      'renew-leases': ({ ids }) => parts.router.transactions.resolver.renew(ids),

      'kill-scripts': () => ({ killed: parts.options.scriptThreads?.killScripts() ?? 0 }),

      'database-report': report => parts.evictor.receive(report),

      'SCAN.POSITION': ({ id }) => ({ position: parts.scanCursors.cached(id) }),

      cut: ({ step }) => copies.runBarrierStep(step),
      'copy-shard': ({ shard, index }) => copies.createLocally(shard, index ?? null),
      'hold-clients': ({ number }) => parts.clientHold.drain(number),
      'rewind-report': selection => parts.rewinds.report(selection),
      'drop-copy': ({ id }) => copies.held.release(id),
      'install-image': request => parts.images.lead(request),
      'fetch-image': request => parts.images.fetch(request),

      'STREAM.WAIT': request => parts.streams.tails.handle(request),
      'WATCH.READ': (request, from) => parts.watches.serveRead(request, from.nodeId),
      'WATCH.THINGS': (request, from) => parts.movements.serveRead(request, from.nodeId),
      'current-shards': ({ shards }) => ({ shards: parts.leaderContact.currentAmong(shards) }),

      'CHANNEL.ANNOUNCE': (request, from) => ({ isKnown: parts.subscribers.receive(from.nodeId, request) }),
      'KEYS.HEARD': request => parts.listeners.receive(request),
      'CHANNEL.COUNT': query => parts.channels.countLocally(query),
    }
  }

  /** Throws when the node may not send Raft messages. */
  admit({ clusterId, nodeId, storeId }: Identity): void {
    this.checkCluster(clusterId)
    const { metadata } = this.parts.controller
    // A joining node has no metadata until its first messages arrive, so it can check only the cluster ID.
    if (metadata === null) return
    const known = metadata.nodes.find(node => node.nodeId === nodeId)
    if (known === undefined) {
      // The local metadata may predate the caller's admission. The caller may even lead the meta shard, if it joined
      // while this node was down.
      if (this.isMetadataCurrent()) throw new RoundhouseError('NOT_MEMBER', { node: nodeId })
      return
    }
    if (known.state === 'left') throw new RoundhouseError('NOT_MEMBER', { node: nodeId })
    if (known.storeId !== storeId)
      throw new RoundhouseError('STORE_MISMATCH', {
        node: nodeId,
        registered: known.storeId,
        offered: storeId,
      })
  }

  private checkCluster(theirs: string): void {
    const { clusterId } = this.parts.membership
    if (clusterId === null || theirs !== clusterId)
      throw new RoundhouseError('WRONG_CLUSTER', { ours: clusterId ?? 'none yet', theirs })
  }

  async respond(from: Identity, method: string, body: string): Promise<string> {
    if (!openMethods.has(method)) {
      // This node may be a member that lost its volume. The error is transient, so the caller tries another node.
      requireJoined(this.parts.membership.clusterId)
      this.checkCluster(from.clusterId)
    }
    if (!isPeerMethod(method)) throw new RoundhouseError('UNKNOWN_COMMAND', { command: method })
    const response = await this.handle(method, body, from)
    return response === undefined ? '{}' : JSON.stringify(response)
  }

  private handle<Name extends PeerMethod>(name: Name, body: string, from: Identity): unknown {
    const request = parsePeerRequest(name, body)
    const { doublings = 0 } = request as { doublings?: unknown }
    if (namesShard(request) && doublings !== this.parts.context.doublings())
      throw new RoundhouseError('DOUBLING', {})
    return this.handlers[name](request, from)
  }

  private clusterFor(from: Identity): ClusterResponse {
    const { controller, membership } = this.parts
    const known = controller.metadata?.nodes.find(node => node.nodeId === from.nodeId)
    const hasLeft = known?.state === 'left' && [known.storeId, known.lostStoreId].includes(from.storeId)
    return { clusterId: membership.clusterId, hasLeft }
  }

  private async join(request: JoinRequest, from: Identity): Promise<JoinResponse> {
    const { controller, membership } = this.parts
    const { nodeId, storeId, peerAddress, clientAddress, zone, machine } = request
    // A certificate is valid for one node only.
    if (nodeId !== from.nodeId) throw invalid('join request', 'the caller’s own node ID')
    requireJoined(membership.clusterId)
    const expected = expectedOf(request.expected)
    const level = levelOfNode(request)
    // META.JOIN compares with the recorded level, which is lower while an old member is down.
    if (level < levelMin)
      throw new RoundhouseError('RELEASE_TOO_OLD', {
        node: nodeId,
        supported: level,
        level: levelIn(controller.metadata),
      })
    const joiner: JoinRequest = { nodeId, storeId, peerAddress, clientAddress, zone, level, expected }
    const node = await controller.execute<NodeRecord>('META.JOIN', {
      ...joiner,
      ...(machine !== undefined && { machine }),
    })
    const nodes = controller.metadata?.nodes.filter(each => each.state !== 'left') ?? []
    return { clusterId: membership.clusterId!, node, nodes }
  }
}
