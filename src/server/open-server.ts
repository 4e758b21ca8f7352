import { BrokenInvariant } from '../base/lib/assert.ts'
import { systemClock } from '../base/lib/clock.ts'
import { Durations } from '../base/lib/durations.ts'
import { openFilesMax } from '../base/lib/open-files.ts'
import { programVersion } from '../base/lib/version.ts'
import type { Node } from '../cluster/node/node.ts'
import { commands } from '../core/commands/table.ts'
import { restoreHold } from '../core/metadata/backups.ts'
import { trustIn } from '../wire/auth/trusted-networks.ts'
import type { Admission } from '../wire/peer/admission.ts'
import { createServer } from '../wire/server.ts'
import { connectionLimits } from '../wire/shared/options.ts'
import type { Security } from './open-peers.ts'
import type { Storage } from './open-storage.ts'
import { identityOf, type Startup } from './startup.ts'

/** How long a shutdown waits for requests in flight. */
export const graceMs = 2_000

export function openServer(
  startup: Startup,
  { tls, access }: Security,
  { journal, space, diskBytes }: Storage,
  admission: Admission,
  node: Node,
) {
  const { settings, log, memory, directory, opened } = startup
  const { plan } = memory
  const { host, router } = node
  const openFiles = openFilesMax()
  const server = createServer({
    service: node,
    peerService: node,
    identity: identityOf(directory),
    onDeniedHeartbeat: from => node.membership.observeDenied(from),
    isKeyed: name =>
      ['first', 'all', 'alternate', 'pair'].includes(commands.get(name.toUpperCase())?.keys ?? ''),
    messageTimeoutMs: settings.messageTimeoutMs,
    slowLog: node.slowLog,
    clock: systemClock,
    openFilesMax: openFiles,
    limits: {
      requestBytesMax: plan.requestsBytes,
      connectionBytesMax: plan.connectionBytes,
      allBytesMax: plan.allConnectionsBytes,
    },
    // Unlike the cluster metadata, the gossip view leaves out former members.
    nodeCount: () => node.detector.view.size,
    isShortOfMemory: () => router.callBytes > plan.heavyCallsBytes || memory.isUnderPressure(),
    isFull: () => router.isFull,
    replies: router.shards.replies,
    pauses: node.pauses,
    load: {
      waitMs: () => node.host.delays.shortestWaitMs,
      hasQuietPeers: () => node.nodes.hasQuietPeers,
    },
    clientHold: node.clientHold,
    restoreHold: () => restoreHold(node.controller.metadata),
    isNewNode: directory.identity.startCount === 1,
    isLockedOut: addresses => admission.isLockedOut(addresses),
    advertise: {
      address: settings.advertiseAddr,
      clientAddress: settings.advertiseClientAddr,
      internalNetworks: settings.internalNetworks,
    },
    diskSpace: () => ({ totalBytes: diskBytes, usableBytes: space.freeBytes }),
    forbidden: settings.forbid,
    allowedHosts: settings.httpAllowedHost,
    hasUnorderedPipelines: settings.redisUnorderedPipelines,
    loggerhead: {
      connectionsMax: settings.loggerheadConnectionsMax,
      eofWaitMs: settings.loggerheadEofWaitMs,
    },
    kafka: {
      autoCreatesTopics: settings.kafkaAutoCreateTopics,
      defaultPartitions: settings.kafkaDefaultPartitions,
      groupDelayMs: settings.kafkaGroupDelayMs,
      sessionTimeoutMs: settings.kafkaSessionTimeoutMs,
    },
    sentinel: {
      names: settings.redisSentinelNames,
      heartbeatIntervalMs: settings.heartbeatIntervalMs,
      isStopping: nodeId => node.detector.view.member(nodeId)?.isStopping === true,
      announceQueried: () => void node.detector.update({ isSentinelQueried: true }),
      isAnyPeerQueried: () => [...node.detector.view.otherMembers()].some(each => each.isSentinelQueried),
    },
    measured: {
      commands: node.router.durations,
      failures: node.router.failures,
      proposalFailures: node.router.shards.local.proposals.failures,
      syncs: journal.syncDurations,
      applies: host.applier.durations,
      checkpoints: host.checkpointer.durations,
      coldWaits: host.prefetcher.durations,
      snapshots: host.snapshotDurations,
      shardRates: () => node.loadMeter.rates(),
      kafkaRequests: new Durations(),
      release: programVersion,
    },
    ...(tls === null ? {} : { certificates: tls.server }),
    ...(access.control === null ? {} : { access: access.control }),
    isTrusted: trustIn(settings.trustedNetworks),
    balancerPort: settings.balancerPort,
    members: {
      ownId: settings.nodeId,
      addresses: () => new Map(node.nodes.known.map(id => [id, node.nodes.lastAddressOf(id)!])),
    },
    onRejected: rejection => log.warn('a request was rejected', { ...rejection }),
    onUnexpected: error => {
      log.error('a request failed with an unexpected error', { error })
      // Continuing after a broken invariant could lose data, so it stops the process here as it does elsewhere.
      if (error instanceof BrokenInvariant)
        setImmediate(() => {
          throw error
        })
    },
  })
  opened.push(() => server.close(graceMs))
  const limits = { connections: server.connectionsMax, open_files: openFiles ?? 'no limit' }
  if (server.connectionsMax < connectionLimits.connectionsMax)
    log.warn('the connection limit is reduced because the open file limit (ulimit -n) is low', limits)
  else log.info('connection limit', limits)
  return server
}

export async function listen(
  server: ReturnType<typeof openServer>,
  { settings, log }: Startup,
  security: Security,
): Promise<void> {
  await server.listen(settings.host, settings.port)
  if (settings.secondPort !== null) await server.listen(settings.host, settings.secondPort)
  for (const [port, protocol] of [
    [settings.httpPort, 'http'],
    [settings.redisPort, 'redis'],
    [settings.redisClusterPort, 'redis-cluster'],
    [settings.redisSentinelPort, 'redis-sentinel'],
    [settings.loggerheadReadPort, 'loggerhead-read'],
    [settings.loggerheadSubPort, 'loggerhead-read'],
    [settings.loggerheadWritePort, 'loggerhead-write'],
  ] as const)
    if (port !== 0) await server.listen(settings.host, port, protocol)
  if (security.access.control?.hasRules !== true && !security.haveCertificates)
    log.info('clients are not authenticated, so only localhost and the trusted networks are served', {
      trusted_networks: settings.trustedNetworks.join() || 'none',
    })
}
