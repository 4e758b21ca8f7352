import { RoundhouseError } from '../errors.ts'
import { type JoinRequest, metaCommands } from '../metadata/commands.ts'
import { levelOfNode } from '../metadata/feature-level.ts'
import { expectedOf, type NodeRecord } from '../metadata/metadata.ts'
import type { Host } from '../shard/loop/host.ts'
import type { ImageInstalls } from './backup/image-installs.ts'
import type { ShardCopies } from './backup/shard-copies.ts'
import type { Controller } from './cluster/controller.ts'
import type { Membership } from './cluster/membership.ts'
import type { MetricsSampler } from './cluster/metrics.ts'
import type { ProcessGuard } from './cluster/process-guard.ts'
import type { Replication } from './cluster/replication.ts'
import type { SizeSurvey } from './cluster/size-survey.ts'
import type { StopCheck } from './cluster/stop-check.ts'
import type { Termination } from './cluster/termination.ts'
import type { Verifier } from './cluster/verifier.ts'
import {
  type ClusterResponse,
  isPeerMethod,
  type JoinResponse,
  type PeerMethod,
  type PeerRequest,
  type PeerResponse,
  parsePeerRequest,
} from './peer-methods.ts'
import type { Identity } from './ports.ts'
import type { Channels } from './pubsub/channels.ts'
import type { PromptExpiry } from './pubsub/prompt-expiry.ts'
import { requireJoined } from './require.ts'
import type { ScanCursors } from './routing/scan-cursors.ts'
import type { ScriptKill } from './scripts/kill.ts'
import type { SlowLog } from './slow-log/slow-log.ts'
import type { Streams } from './streams/streams.ts'
import type { Resolver } from './transactions/resolver.ts'
import type { Watches } from './watch/watches.ts'

type Handlers = {
  readonly [Name in PeerMethod]: (
    request: PeerRequest<Name>,
    from: Identity,
  ) => PeerResponse<Name> | Promise<PeerResponse<Name>>
}

/** The methods that a node may call before it is a member. */
const openMethods: ReadonlySet<string> = new Set<PeerMethod>(['cluster', 'join'])

interface PeerRequestsOptions {
  readonly host: Host
  readonly controller: Controller
  readonly membership: Membership
  readonly processGuard: ProcessGuard
  readonly termination: Termination
  readonly stopCheck: StopCheck
  readonly verifier: Verifier
  readonly metrics: MetricsSampler
  readonly sizes: SizeSurvey
  readonly slowLog: SlowLog
  readonly passwordUse: () => PeerResponse<'passwords'>
  readonly replication: Replication
  readonly resolver: Resolver
  readonly scriptKill: ScriptKill
  readonly scanCursors: ScanCursors
  readonly copies: ShardCopies
  readonly images: ImageInstalls
  readonly streams: Streams
  readonly watches: Watches
  readonly movements: Watches
  readonly channels: Channels
  readonly promptExpiry: PromptExpiry
  /** True if this node's cluster metadata lists all members. */
  readonly isMetadataCurrent: () => boolean
}

/** The server side of `peer-methods.ts`: checks who is calling, and runs the method's handler. */
export class PeerRequests {
  private readonly options: PeerRequestsOptions
  private readonly handlers: Handlers

  constructor(options: PeerRequestsOptions) {
    this.options = options
    const { host, controller, verifier, copies } = options
    this.handlers = {
      cluster: (_, from) => this.clusterFor(from),
      join: (request, from) => this.join(request, from),
      process: request => options.processGuard.respond(request),
      meta: ({ command, request }) => {
        if (!metaCommands.has(command)) throw new RoundhouseError('UNKNOWN_COMMAND', { command })
        return controller.execute(command, request, 1)
      },
      figures: ({ after }) => options.metrics.own(after),
      sizes: () => options.sizes.report(),
      'slow-log': ({ limit }) => options.slowLog.list(limit),
      passwords: () => options.passwordUse(),
      termination: () => ({ isPending: options.termination.isPending }),

      transfer: ({ group, to }) => controller.balanceLeader(group, to),
      'snapshot-failed': ({ group, receiver }) => {
        const replica = host.group(group)
        if (replica?.isLeader) host.snapshotter.failed(replica, receiver)
      },
      verify: ({ group }) => verifier.verify(group, 1),
      digest: request => verifier.digestAt(request),
      odd: request => verifier.halt(request),
      replication: ({ shards }) => options.replication.report(shards),
      sync: () => options.stopCheck.report(),
      busy: ({ shard }) => ({ isBusy: host.group(shard)?.isBusyLeader === true }),

      'renew-leases': ({ ids }) => options.resolver.renew(ids),

      'kill-scripts': () => ({ killed: options.scriptKill.killLocally() }),

      'SCAN.POSITION': ({ id }) => ({ position: options.scanCursors.cached(id) }),

      cut: ({ step }) => copies.runBarrierStep(step),
      'copy-shard': ({ shard, index }) => copies.createLocally(shard, index ?? null),
      'drop-copy': ({ id }) => copies.held.release(id),
      'install-image': request => options.images.lead(request),
      'fetch-image': request => options.images.fetch(request),

      'STREAM.WAIT': request => options.streams.serveWait(request),
      'WATCH.READ': request => options.watches.serveRead(request),
      'WATCH.THINGS': request => options.movements.serveRead(request),

      'KEYS.HEARD': () => options.promptExpiry.noteRemoteListeners(),
      'CHANNEL.COUNT': query => options.channels.countLocally(query),
    }
  }

  /** Throws when the node may not send Raft messages. */
  admit({ clusterId, nodeId, storeId }: Identity): void {
    const { controller, isMetadataCurrent } = this.options
    this.checkCluster(clusterId)
    const { metadata } = controller
    // A joining node has no metadata until its first messages arrive, so it can check only the cluster ID.
    if (metadata === null) return
    const known = metadata.nodes.find(node => node.nodeId === nodeId)
    if (known === undefined) {
      // The local metadata may predate the caller's admission. The caller may even lead the meta shard, if it joined
      // while this node was down.
      if (isMetadataCurrent()) throw new RoundhouseError('NOT_MEMBER', { node: nodeId })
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
    const { clusterId } = this.options.membership
    if (clusterId === null || theirs !== clusterId)
      throw new RoundhouseError('WRONG_CLUSTER', { ours: clusterId ?? 'none yet', theirs })
  }

  async respond(from: Identity, method: string, body: string): Promise<string> {
    if (!openMethods.has(method)) {
      // This node may be a member that lost its volume. The error is transient, so the caller tries another node.
      requireJoined(this.options.membership.clusterId)
      this.checkCluster(from.clusterId)
    }
    if (!isPeerMethod(method)) throw new RoundhouseError('UNKNOWN_COMMAND', { command: method })
    const response = await this.handle(method, body, from)
    return response === undefined ? '{}' : JSON.stringify(response)
  }

  private handle<Name extends PeerMethod>(name: Name, body: string, from: Identity): unknown {
    return this.handlers[name](parsePeerRequest(name, body), from)
  }

  private clusterFor(from: Identity): ClusterResponse {
    const { controller, membership } = this.options
    const known = controller.metadata?.nodes.find(node => node.nodeId === from.nodeId)
    const hasLeft = known?.storeId === from.storeId && known.state === 'left'
    return { clusterId: membership.clusterId, hasLeft }
  }

  private async join(request: JoinRequest, from: Identity): Promise<JoinResponse> {
    const { controller, membership } = this.options
    const { nodeId, storeId, peerAddress, clientAddress, zone } = request
    // A certificate is valid for one node only.
    if (nodeId !== from.nodeId)
      throw new RoundhouseError('INVALID_ARGUMENT', {
        what: 'join request',
        accepted: 'the caller’s own node ID',
      })
    requireJoined(membership.clusterId)
    const expected = expectedOf(request.expected)
    const level = levelOfNode(request)
    const joiner: JoinRequest = { nodeId, storeId, peerAddress, clientAddress, zone, level, expected }
    const node = await controller.execute<NodeRecord>('META.JOIN', joiner)
    const nodes = controller.metadata?.nodes.filter(each => each.state !== 'left') ?? []
    return { clusterId: membership.clusterId!, node, nodes }
  }
}
