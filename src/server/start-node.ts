import { availableParallelism, hostname, totalmem } from 'node:os'
import xxhash from 'xxhash-wasm'
import { readKeys } from '../backup/objects/keys.ts'
import { loadAdapterFor } from '../backup/objects/storage.ts'
import { hasCode } from '../base/errors.ts'
import { systemClock } from '../base/lib/clock.ts'
import type { Logger } from '../base/lib/logger.ts'
import { systemRandom } from '../base/lib/prng.ts'
import { turnBudgetOf } from '../base/lib/turn-budget.ts'
import { programVersion } from '../base/lib/version.ts'
import { firstExpiryMs } from '../base/net/tls/node-certificates.ts'
import { busyLoadMin } from '../cluster/node/control/next-loads.ts'
import { sizedBytesMin } from '../cluster/node/control/next-sizes.ts'
import { createNode, type Node } from '../cluster/node/node.ts'
import type { NodeOptions } from '../cluster/node/node-options.ts'
import { loadEngine, setEngineMemory } from '../core/commands/scripts/engine.ts'
import { threadCursors } from '../core/commands/shared/numeric-cursors.ts'
import type { ClusterSettings } from '../core/metadata/metadata.ts'
import { ClockFile } from '../storage/clock-file.ts'
import { openDataDirectory, setAside } from '../storage/data-directory.ts'
import { formerPeerFile } from '../storage/former-peer-file.ts'
import { isNoSpace } from '../storage/no-space.ts'
import { statusMessage } from '../wire/admin/status-messages.ts'
import { openStartupPort } from '../wire/shared/startup.ts'
import { BacklogFile } from './backlog-file.ts'
import { busyShareMeter } from './busy-share.ts'
import { cgroupCpuPercent, cgroupMemoryBytes } from './cgroup.ts'
import type { Settings } from './config/table.ts'
import { MemoryGovernor } from './memory-governor.ts'
import { memoryLimitOf, planMemory } from './memory-plan.ts'
import { openPeers, openSecurity, type Security } from './open-peers.ts'
import { graceMs, listen, openServer } from './open-server.ts'
import { createUpkeep, openStorage, type Storage, storageStats } from './open-storage.ts'
import type { NodeExit, RunningNode, StartNode } from './ports.ts'
import { processMemory } from './process-memory.ts'
import { QuarantineDirectory } from './quarantine-directory.ts'
import { backupSettingsOf, findBackupIn, scheduleBackups } from './schedule-backups.ts'
import type { Closer, Memory, Startup } from './startup.ts'
import { inlineGlobals, keepCallsInYoungGeneration } from './v8-settings.ts'

/** A node whose process can also inspect it. */
export interface LocalNode extends RunningNode, Pick<Node, 'isServing'> {
  status(): ReturnType<typeof statusMessage>
}

/**
 * The composition root: binds a node's ports to the real disk, network and clock. `test/sim` binds them to simulated
 * ones.
 */

/** The memory of this process. A node that rejoins its cluster starts again in the same process. */
let ownMemory: Memory | null = null

/** Starts the only node of this process, which may therefore control the process's memory. */
export function startNodeProcess(settings: Settings, log: Logger): Promise<RunningNode> {
  if (ownMemory === null) {
    const limitBytes = memoryLimitOf(settings.memoryBytes, cgroupMemoryBytes(), totalmem())
    log.info('memory limit', { bytes: Number.isFinite(limitBytes) ? limitBytes : 'none' })
    const plan = planMemory(limitBytes)
    const measured = processMemory(limitBytes)
    const governor = new MemoryGovernor(plan, measured, systemClock, log)
    turnBudgetOf(systemClock).onLongWork = () => governor.noteLongWork()
    threadCursors.reset(plan.scanCursorsBytes)
    setEngineMemory({
      programCacheBytes: plan.compiledScriptsBytes,
      onGarbage: bytes => governor.noteScriptGarbage(bytes),
    })
    // This holds the thread for a tenth of a second, so it must happen before any client or peer can wait for it.
    loadEngine()
    ownMemory = {
      plan,
      isUnderPressure: () => governor.isUnderPressure,
      privateBytes: measured.privateBytes,
      failure: () => governor.failure,
    }
  }
  return start(settings, log, ownMemory)
}

/** Starts a node that shares its process with other code. */
export const startNode: (...given: Parameters<StartNode>) => Promise<LocalNode> = (settings, log) =>
  start(settings, log, {
    plan: planMemory(settings.memoryBytes || Number.POSITIVE_INFINITY),
    isUnderPressure: () => false,
  })

async function start(settings: Settings, log: Logger, memory: Memory): Promise<LocalNode> {
  keepCallsInYoungGeneration()
  inlineGlobals()
  await loadAdapterFor(settings.backupDir)
  const directory = await openDataDirectory({
    path: settings.dataDir,
    nodeId: settings.nodeId,
    random: systemRandom,
  })
  const trust = { isVerified: directory.wasClean, hadErrors: false }
  const opened: Closer[] = [() => directory.close(trust.isVerified && !trust.hadErrors)]
  /** Closes everything in reverse order of opening. */
  const close = async () => {
    for (const each of opened.reverse()) {
      try {
        await each()
      } catch (error) {
        trust.hadErrors = true
        log.error('failed to close cleanly', { error: error as Error })
      }
    }
  }
  try {
    return await bind(
      { settings, log, memory, directory, trust, opened, failures: [() => memory.failure?.() ?? null] },
      close,
    )
  } catch (error) {
    const rejection = isNoSpace(error) ? directory.noSpaceToStart(error as Error) : error
    await close()
    throw rejection
  }
}

async function bind(startup: Startup, close: () => Promise<void>): Promise<LocalNode> {
  const { settings, log, memory, opened } = startup
  const { h64 } = await xxhash()
  const security = await openSecurity(startup)
  const closeStartupPort = openStartupPort({
    host: settings.host,
    port: settings.port,
    clock: systemClock,
    certificates: security.tls?.server ?? null,
  })
  opened.push(closeStartupPort)
  const storage = await openStorage(startup)
  let node: Node | null = null
  const { peers, admission, rejectedByMajority } = openPeers(startup, security, () => node)
  const backupKeys = readKeys(settings.backupKeyFile)
  node = createNode({
    ...nodeOptionsOf(startup, security, storage),
    ...(settings.backupDir !== '' && {
      backups: backupSettingsOf(settings, backupKeys),
      findBackup: () => findBackupIn(settings.backupDir, backupKeys),
    }),
    peers,
    hash64: text => h64(text),
    hasQuietClients: () => server.hasQuietClients(),
    processStats: () => ({ ...processStats(memory), ...storageStats(storage, upkeep) }),
  })
  const upkeep = createUpkeep(startup, storage, node)
  const server = openServer(startup, security, storage, admission, node)
  await closeStartupPort()
  await listen(server, startup, security)
  const stop = async () => {
    // The clock's timers do not keep the process alive, and nothing else does once the listeners are closed.
    const alive = setInterval(() => {}, graceMs)
    try {
      await server.balancerPort.close()
      await node.stop(() => server.drain(graceMs).then(security.access.flushAudit), server.redirectClients)
      await close()
    } finally {
      clearInterval(alive)
    }
  }
  return run(node, startup, stop, rejectedByMajority, async () => {
    log.info('ready', { address: settings.advertiseClientAddr })
    security.access.open(node.streams, () => node.clusterClock.timeMs)
    // Start scrubbing only now, so that it does not compete with startup.
    upkeep.scrubber.start()
    upkeep.reclaimer.start()
    storage.space.checkWith(node.intervals)
    if (settings.backupDir !== '') opened.push(scheduleBackups(startup, backupKeys, node))
    if (settings.balancerPort !== 0)
      await server.balancerPort.openWhenReady(settings.host, settings.balancerPort)
  })
}

function nodeOptionsOf(
  { settings, log, memory, directory, opened, failures }: Startup,
  { tls, access, discoverSeeds }: Security,
  { disk, space, usage, journal, recovered, state, scriptThreads }: Storage,
): Omit<NodeOptions, 'peers' | 'hash64' | 'processStats'> {
  const { path } = directory
  const quarantine = new QuarantineDirectory(path, disk)
  opened.push(() => quarantine.close())
  const eventBacklog = new BacklogFile(path)
  opened.push(() => eventBacklog.close())
  return {
    // The zone, intervals and limits have the same names as their settings.
    ...settings,
    ...directory.identity,
    peerAddress: settings.advertiseAddr,
    clientAddress: settings.advertiseClientAddr,
    machine: settings.machine || hostname(),
    version: programVersion,
    rules: () => access.digest(),
    failedReloads: () => [...access.failedReloads(), ...(tls?.server.hasFailed ? ['TLS certificates'] : [])],
    failures: () => failures.map(each => each()),
    passwordUse: () => access.control?.passwordUse() ?? [],
    ...(tls === null ? {} : { certificateExpiresMs: () => firstExpiryMs(tls.server.current) }),
    seeds: settings.seed,
    ...(discoverSeeds === null ? {} : { discoverSeeds }),
    isBootstrap: settings.bootstrap === true || settings.bootstrap === settings.nodeId,
    awaitsRestore: settings.awaitRestore,
    startsEmpty: settings.startEmpty,
    formerPeer: formerPeerFile(path),
    cluster: {
      shardCount: settings.shardCount,
      replicationFactor: settings.replicationFactor,
      vNodeCount: settings.vNodeCount,
    },
    isShardCountAuto: !settings.given.has('shardCount'),
    expected: expectedOf(settings),
    raft: {
      electionTicks: settings.raftElectionTicks,
      heartbeatTicks: settings.raftHeartbeatTicks,
    },
    tickMs: settings.raftTickMs,
    slowlogThresholdMs: settings.slowlogThresholdMs,
    cpuLimitPercent: cgroupCpuPercent(),
    memory: memory.plan,
    memoryBytes: Math.min(totalmem(), memoryLimitOf(settings.memoryBytes, cgroupMemoryBytes(), totalmem())),
    journal,
    recovered,
    state,
    scriptThreads,
    clock: systemClock,
    random: systemRandom,
    log,
    schedule: run => void setImmediate(run),
    setClusterId: id => directory.setClusterId(id),
    disk: space,
    quarantine,
    eventBacklog,
    clockMemory: new ClockFile(path),
    spareBytes: () => space.spareBytes + usage.reusableBytes(),
    ...(settings.balanceBySize && { sizedBytesMin }),
    ...(settings.balanceByLoad && { busyLoadMin, busyShare: busyShareMeter() }),
  }
}

/** The cluster-wide settings that the operator set explicitly. */
function expectedOf({ given, ...settings }: Settings): Partial<ClusterSettings> {
  const { shardCount, replicationFactor, vNodeCount } = settings
  return {
    ...(given.has('shardCount') ? { shardCount } : {}),
    ...(given.has('replicationFactor') ? { replicationFactor } : {}),
    ...(given.has('vNodeCount') ? { vNodeCount } : {}),
  }
}

function run(
  node: Node,
  { log, directory }: Startup,
  end: () => Promise<void>,
  rejectedByMajority: Promise<void>,
  onReady: () => Promise<void>,
): LocalNode {
  let isStopping = false
  const stop = () => {
    isStopping = true
    return end()
  }
  const anyMember = () => {
    const { nodes } = node
    return nodes.liveAddresses[0] ?? nodes.others.map(id => nodes.lastAddressOf(id))[0] ?? null
  }
  const finished = new Promise<NodeExit>(resolve => {
    node
      .start()
      .then(() => (isStopping ? undefined : onReady()))
      .catch((error: Error) => {
        if (isStopping) return
        log.error(error.message, hasCode(error) ? { code: error.code } : { error })
        void stop().finally(() => resolve({ code: 1 }))
      })
    void rejectedByMajority.then(() => {
      if (isStopping) return
      log.error(
        'most nodes of this cluster have access rules, but this node has none and will not serve clients. Start it with the same --users-file, --acl-policy-file and --peer-secret-file',
      )
      void stop().finally(() => resolve({ code: 1 }))
    })
    void node.ended.then(async end => {
      if (isStopping) return
      // After a failed write, exit without writing anything more. The next start recovers.
      if (end.kind === 'failed') resolve({ code: 1 })
      else
        await stop().finally(() =>
          resolve({ code: 0, ...(end.hadLeft && { setAside: () => setAside(directory.path, anyMember()) }) }),
        )
    })
  })
  return { stop, finished, status: () => statusMessage(node.status()), isServing: () => node.isServing() }
}

const cpus = availableParallelism()

function processStats({ plan, privateBytes }: Memory): Record<string, number> {
  const { user, system } = process.cpuUsage()
  const { rss, heapUsed, heapTotal } = process.memoryUsage()
  return {
    uptime_s: process.uptime(),
    cpu_s: (user + system) / 1e6,
    cpus,
    rss_bytes: rss,
    heap_used_bytes: heapUsed,
    heap_bytes: heapTotal,
    ...(privateBytes === undefined ? {} : { private_bytes: privateBytes() }),
    ...(Number.isFinite(plan.limitBytes) ? { memory_limit_bytes: plan.limitBytes } : {}),
  }
}
