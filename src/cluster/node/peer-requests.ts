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
import type { Identity, PeerService } from './ports.ts'
import { requireJoined } from './require.ts'

type Handlers = {
  readonly [Name in PeerMethod]: (
    request: PeerRequest<Name>,
    from: Identity,
  ) => PeerResponse<Name> | Promise<PeerResponse<Name>>
}

/** The methods that a node may call before it is a member. */
const openMethods: ReadonlySet<string> = new Set<PeerMethod>(['cluster', 'join'])

/** The server side of `peer-methods.ts` and of the Raft frames: checks who is calling, and runs the method's handler. */
export function peerServiceOf(parts: NodeParts): PeerService {
  const { membership, reachability, host, context } = parts
  const handlers = handlersOf(parts)
  const handle = <Name extends PeerMethod>(name: Name, body: string, from: Identity): unknown => {
    const request = parsePeerRequest(name, body)
    const { doublings = 0 } = request as { doublings?: unknown }
    if (namesShard(request) && doublings !== context.sharding().shardEpoch)
      throw new RoundhouseError('DOUBLING', {})
    return handlers[name](request, from)
  }
  return {
    admit: from => admit(parts, from),
    async handleRequest(from, method, body) {
      // This node may be a member that lost its volume. NOT_READY is transient, so the caller tries another node.
      if (!openMethods.has(method)) checkCluster(requireJoined(membership.clusterId), from.clusterId)
      if (!isPeerMethod(method)) throw new RoundhouseError('UNKNOWN_COMMAND', { command: method })
      const response = await handle(method, body, from)
      return response === undefined ? '{}' : JSON.stringify(response)
    },
    receive(from, messages) {
      reachability.heard(from)
      reachability.reached()
      host.receive(from, messages)
    },
    receiveRound(from, frame) {
      reachability.heard(from)
      reachability.reached()
      host.receiveRound(from, frame)
    },
  }
}

function handlersOf(parts: NodeParts): Handlers {
  const { host, controller, verifier, copies } = parts
  return {
    cluster: (_, from) => clusterFor(parts, from),
    join: (request, from) => join(parts, request, from),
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
    'await-long-calls': () => parts.callPause.prepare(),
    'pause-calls': request => parts.callPause.start(request),
    'renew-leases': ({ ids }) => parts.router.transactions.resolver.renew(ids),

    'kill-scripts': () => ({ killed: parts.options.scriptThreads?.killScripts() ?? 0 }),

    'database-report': report => parts.evictor.receive(report),

    'SCAN.POSITION': ({ id }) => ({ position: parts.scanCursors.cached(id) }),

    cut: ({ step }) => copies.runBarrierStep(step),
    'copy-shard': ({ shard, index }) => copies.createLocally(shard, index ?? null),
    'hold-clients': ({ number }) => parts.rewindPause.drain(number),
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

function admit({ controller, membership, phase, heartbeats }: NodeParts, from: Identity): void {
  const { nodeId, storeId } = from
  checkCluster(membership.clusterId, from.clusterId)
  const { metadata } = controller
  // A joining node has no metadata until its first messages arrive, so it can check only the cluster ID.
  if (metadata === null) return
  const known = metadata.nodes.find(node => node.nodeId === nodeId)
  if (known === undefined) {
    // The local metadata may predate the caller's admission. The caller may even lead the meta shard, if it joined
    // while this node was down.
    if (phase.isReady && !heartbeats.isMetadataStale())
      throw new RoundhouseError('NOT_MEMBER', { node: nodeId })
    return
  }
  if (known.state === 'left') throw new RoundhouseError('NOT_MEMBER', { node: nodeId })
  if (known.storeId !== storeId)
    throw new RoundhouseError('STORE_MISMATCH', { node: nodeId, registered: known.storeId, offered: storeId })
}

function checkCluster(ours: string | null, theirs: string): void {
  if (theirs !== ours) throw new RoundhouseError('WRONG_CLUSTER', { ours: ours ?? 'none yet', theirs })
}

function clusterFor({ controller, membership }: NodeParts, from: Identity): ClusterResponse {
  const known = controller.metadata?.nodes.find(node => node.nodeId === from.nodeId)
  const hasLeft = known?.state === 'left' && [known.storeId, known.lostStoreId].includes(from.storeId)
  return { clusterId: membership.clusterId, hasLeft }
}

async function join(parts: NodeParts, request: JoinRequest, from: Identity): Promise<JoinResponse> {
  const { controller, membership } = parts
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
  const withMachine = machine === undefined ? joiner : { ...joiner, machine }
  const node = await controller.execute<NodeRecord>('META.JOIN', withMachine)
  const nodes = controller.metadata?.nodes.filter(each => each.state !== 'left') ?? []
  return { clusterId: membership.clusterId!, node, nodes }
}
