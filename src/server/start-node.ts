import { statSync } from 'node:fs'
import { availableParallelism, totalmem } from 'node:os'
import { join } from 'node:path'
import xxhash from 'xxhash-wasm'
import { readKeys } from '../backup/objects/keys.ts'
import { loadAdapterFor } from '../backup/objects/storage.ts'
import { hasCode, RoundhouseError } from '../base/errors.ts'
import { BrokenInvariant } from '../base/lib/assert.ts'
import { systemClock } from '../base/lib/clock.ts'
import { deferred } from '../base/lib/deferred.ts'
import { Durations } from '../base/lib/durations.ts'
import type { Logger } from '../base/lib/logger.ts'
import { openFilesMax } from '../base/lib/open-files.ts'
import { systemRandom } from '../base/lib/prng.ts'
import { turnBudgetOf } from '../base/lib/turn-budget.ts'
import { programVersion } from '../base/lib/version.ts'
import { LookupProcess } from '../base/net/lookup-process.ts'
import { names } from '../base/net/names.ts'
import { CertificateWatch } from '../base/net/tls/certificate-watch.ts'
import { namesHost } from '../base/net/tls/certificates.ts'
import { firstExpiryMs, loadNodeCertificates, pathsOf } from '../base/net/tls/node-certificates.ts'
import { isUntrusted, tlsProblem } from '../base/net/tls/problem.ts'
import { FileLoader } from '../base/system/file-loader.ts'
import { isBtrfs, totalBytes } from '../base/system/free-bytes.ts'
import { threadReads } from '../base/system/page-cache.ts'
import { lowerHelperPriority } from '../base/system/priority.ts'
import { busyLoadMin } from '../cluster/node/control/next-loads.ts'
import { sizedBytesMin } from '../cluster/node/control/next-sizes.ts'
import { Node } from '../cluster/node/node.ts'
import { setEngineMemory } from '../core/commands/scripts/engine.ts'
import { threadCursors } from '../core/commands/shared/numeric-cursors.ts'
import { commands } from '../core/commands/table.ts'
import { restoreHold } from '../core/metadata/backups.ts'
import type { ClusterSettings } from '../core/metadata/metadata.ts'
import { ClockFile } from '../storage/clock-file.ts'
import { type DataDirectory, openDataDirectory } from '../storage/data-directory.ts'
import { DiskSpace } from '../storage/disk-space.ts'
import { Journal, type JournalOptions, type OpenedJournal } from '../storage/journal/journal.ts'
import { FileDisk } from '../storage/log/file-disk.ts'
import { isNoSpace } from '../storage/no-space.ts'
import { Scrubber } from '../storage/scrubber.ts'
import { SpaceReclaimer } from '../storage/space-reclaimer.ts'
import { LmdbStateStore } from '../storage/state/lmdb/lmdb-state.ts'
import { examineCrash } from '../storage/state/upkeep/crash-examination.ts'
import { allocatedBytes } from '../storage/state/upkeep/state-space.ts'
import { openAccess } from '../wire/auth/files.ts'
import { Admission, type Verdict } from '../wire/peer/admission.ts'
import { ClusterName } from '../wire/peer/cluster-name.ts'
import { type NodeCredentials, nodeCredentials } from '../wire/peer/tls.ts'
import { GrpcPeers } from '../wire/peer/transport.ts'
import { createServer } from '../wire/server.ts'
import { connectionLimits } from '../wire/shared/options.ts'
import { openStartupPort } from '../wire/shared/startup.ts'
import { BacklogFile } from './backlog-file.ts'
import { cgroupCpuPercent, cgroupMemoryBytes } from './cgroup.ts'
import { joinAddress, splitAddress } from './config/forms.ts'
import { tlsFilesOf } from './config/settings.ts'
import type { Settings } from './config/table.ts'
import { MemoryGovernor } from './memory-governor.ts'
import { type MemoryPlan, memoryLimitOf, planMemory } from './memory-plan.ts'
import type { NodeExit, RunningNode, StartNode } from './ports.ts'
import { processMemory } from './process-memory.ts'
import { QuarantineDirectory } from './quarantine-directory.ts'
import { backupSettingsOf, scheduleBackups } from './schedule-backups.ts'
import { ThreadPool } from './script-threads/pool.ts'
import { inlineGlobals, keepCallsInYoungGeneration } from './v8-settings.ts'

/**
 * The composition root: binds a node's ports to the real disk, network and clock. `test/sim` binds them to simulated
 * ones.
 */

/** How long a shutdown waits for requests in flight. */
const graceMs = 2_000
/** The interval between DNS lookups of the cluster name. Startup waits at most `firstLookupMsMax` for the first. */
const clusterNameLookupMs = 10_000
const firstLookupMsMax = 2_000

interface Memory {
  readonly plan: MemoryPlan
  readonly isUnderPressure: () => boolean
  readonly privateBytes?: () => number
}

/** The memory of this process. A node that rejoins its cluster starts again in the same process. */
let ownMemory: Memory | null = null

/** Starts the only node of this process, which may therefore control the process's memory and threads. */
export function startNodeProcess(settings: Settings, log: Logger): Promise<RunningNode> {
  if (ownMemory === null) {
    lowerHelperPriority()
    const lookups = new LookupProcess(systemClock, log)
    names.lookup = name => lookups.lookup(name)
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
    ownMemory = { plan, isUnderPressure: () => governor.isUnderPressure, privateBytes: measured.privateBytes }
  }
  return start(settings, log, ownMemory)
}

/** Starts a node that shares its process with other code. */
export const startNode: StartNode = (settings, log) =>
  start(settings, log, {
    plan: planMemory(settings.memoryBytes || Number.POSITIVE_INFINITY),
    isUnderPressure: () => false,
  })

async function start(settings: Settings, log: Logger, memory: Memory): Promise<RunningNode> {
  keepCallsInYoungGeneration()
  inlineGlobals()
  await loadAdapterFor(settings.backupDir)
  const directory = await openDataDirectory({
    path: settings.dataDir,
    nodeId: settings.nodeId,
    random: systemRandom,
  })
  // After an unclean shutdown, the data stays suspect until a scrub completes, however this process exits.
  const trust = { isVerified: directory.wasClean, hadErrors: false }
  const opened: (() => Promise<void> | void)[] = [() => directory.close(trust.isVerified && !trust.hadErrors)]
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
    return await bind(settings, log, memory, directory, trust, opened, close)
  } catch (error) {
    const rejection = isNoSpace(error) ? directory.noSpaceToStart(error as Error) : error
    await close()
    throw rejection
  }
}

async function bind(
  settings: Settings,
  log: Logger,
  memory: Memory,
  directory: DataDirectory,
  trust: { isVerified: boolean },
  opened: (() => Promise<void> | void)[],
  close: () => Promise<void>,
): Promise<RunningNode> {
  const { h64 } = await xxhash()
  const { path } = directory
  const { plan } = memory
  if (isBtrfs(path))
    log.warn(
      'the data directory is on btrfs: a damaged block or a full disk can crash the node, unless the directory was created with chattr +C',
      { path },
    )
  const dns = splitAddress(settings.clusterDns)
  const clusterName = dns === undefined ? null : new ClusterName(dns.host, name => names.resolve(name))
  const addressesBehind = async (name: ClusterName) =>
    (await name.refresh()).map(address => joinAddress(address, dns?.port ?? settings.port))
  const tls = await openTls(settings, log, opened, clusterName)
  const haveCertificates = tls?.areCallersChecked === true
  const access = await openAccess({
    paths: settings,
    haveCertificates,
    forbidden: settings.forbid,
    nodeId: settings.nodeId,
    clock: systemClock,
    random: systemRandom,
    log,
  })
  opened.push(() => access.close())
  const closeStartupPort = openStartupPort({
    host: settings.host,
    port: settings.port,
    clock: systemClock,
    certificates: tls?.server ?? null,
  })
  opened.push(closeStartupPort)
  const disk = new FileDisk(path)
  const storedBytes = () => {
    const stats = statSync(join(path, 'state', 'data.mdb'), { throwIfNoEntry: false })
    return stats === undefined ? 0 : allocatedBytes(stats)
  }
  const diskBytes = totalBytes(path)
  let journalBytes = () => 0
  let reusableBytes = () => 0
  let pendingBytes = () => 0
  // Must precede the journal and the state, so that the reserve is released first on a full disk.
  const space = new DiskSpace({
    disk,
    clock: systemClock,
    log,
    reserveBytes: settings.diskReserveBytes,
    volumeBytes: diskBytes,
    dataBytes: () => storedBytes() + journalBytes(),
    reusableBytes: () => reusableBytes(),
    pendingBytes: () => pendingBytes(),
  })
  opened.push(() => space.close())
  const loader = new FileLoader()
  loader.onFailure = error =>
    log.error(
      'prefetching has stopped: until a restart, the main thread waits for data that is not in memory',
      { error },
    )
  const { journal, recovered, damage, torn } = await openJournal({
    disk,
    directory: 'journal',
    clock: systemClock,
    random: systemRandom,
    budgetBytes: settings.journalBudgetBytes,
    volumeBytes: diskBytes,
    cacheBytes: plan.journalCacheBytes,
    load: loader.filesIn(path),
    onNoSpace: () => space.noteNoSpace(),
  })
  opened.push(
    () =>
      new Promise<void>((resolve, reject) =>
        journal.close(error => (error === null ? resolve() : reject(error))),
      ),
  )
  journalBytes = () => journal.usedBytes
  if (torn !== null)
    log.warn('journal: discarded a torn last frame', { path: torn.path, position: torn.position })
  for (const each of damage) log.error('journal: damaged', { ...each })
  const lost = await examineCrash(path)
  for (const { replica, failure } of lost)
    log.error('the previous process crashed while reading a replica whose state is damaged', {
      replica,
      trouble: failure,
    })
  const state = new LmdbStateStore({
    directory: path,
    lost: lost.map(({ replica }) => replica),
    keyIndexBytesMax: plan.keyIndexBytes,
    spareBytes: () => space.spareBytes,
    loader,
    log,
  })
  opened.push(() => state.close())
  const scriptThreads = new ThreadPool({
    state,
    clock: systemClock,
    log,
    timeoutMs: settings.scriptTimeoutMs,
    memoryBytesMax: plan.scriptRunsBytes,
  })
  opened.push(() => scriptThreads.close())

  const identity = () => ({
    clusterId: directory.identity.clusterId ?? '',
    nodeId: directory.identity.nodeId,
    storeId: directory.identity.storeId,
  })
  let node: Node | null = null
  /** Peers that reject this node. Without the cluster's access rules, it would expose its data to any client. */
  const rejectingPeers = new Set<string>()
  const rejectedByMajority = deferred<void>()
  const admission = new Admission(systemClock)
  const onVerdict = (address: string, verdict: Verdict, error: unknown) => {
    if (admission.note(address, verdict) && verdict === 'rejected')
      log.error('a peer does not accept this node: compare their peer secrets and certificates', { address })
    if (verdict === 'accepted') rejectingPeers.delete(address)
    if (access.control !== null || !hasCode(error, 'NOT_A_PEER')) return
    rejectingPeers.add(address)
    // Require a majority, so that rules can be rolled out one node at a time.
    if (2 * rejectingPeers.size > (node?.status().nodes.length ?? 1) - 1) rejectedByMajority.resolve()
  }
  /** The last TLS problem logged for each peer or seed address. */
  const tlsProblems = new Map<string, string>()
  const peers = new GrpcPeers({
    identity,
    addressOf: id => node?.addressOf(id) ?? null,
    nodeAt: address => node?.nodes.nodeAt(address) ?? null,
    clock: systemClock,
    random: systemRandom,
    ...(tls === null ? {} : { credentials: tls.channel }),
    queuedBytesMax: plan.linkBytes,
    proofs: access.peerProofs,
    onVerdict,
    isUntrusted: async address => {
      const { host, port = settings.port } = splitAddress(address)!
      return tls !== null && isUntrusted(host, port, tls.certificates(), node?.nodes.nodeAt(address) ?? null)
    },
    explain: async address => {
      const { host, port = settings.port } = splitAddress(address)!
      const why = await tlsProblem(host, port, tls?.certificates() ?? null)
      // Connections are retried constantly, so log each configuration problem only once.
      if (why !== null && tlsProblems.get(address) !== why)
        log.warn('a TLS problem prevents connecting to a peer', { address, why })
      if (why !== null) tlsProblems.set(address, why)
      return why
    },
    onLost: (peer, address, why) => log.info('lost the connection to a peer', { peer, address, why }),
  })
  opened.push(() => peers.close())
  const quarantine = new QuarantineDirectory(path, disk)
  opened.push(() => quarantine.close())
  const eventBacklog = new BacklogFile(path)
  opened.push(() => eventBacklog.close())
  const backupKeys = readKeys(settings.backupKeyFile)
  node = new Node({
    // The zone, intervals and limits have the same names as their settings.
    ...settings,
    ...directory.identity,
    peerAddress: settings.advertiseAddr,
    clientAddress: settings.advertiseClientAddr,
    version: programVersion,
    rules: () => access.digest(),
    hasQuietClients: () => server.hasQuietClients(),
    failedReloads: () => [...access.failedReloads(), ...(tls?.server.hasFailed ? ['TLS certificates'] : [])],
    ...(settings.backupDir !== '' && { backups: backupSettingsOf(settings, backupKeys) }),
    passwordUse: () => access.control?.passwordUse() ?? [],
    ...(tls === null ? {} : { certificateExpiresMs: () => firstExpiryMs(tls.server.current) }),
    seeds: settings.seed,
    ...(clusterName === null ? {} : { discoverSeeds: () => addressesBehind(clusterName) }),
    isBootstrap: settings.bootstrap === true || settings.bootstrap === settings.nodeId,
    awaitsRestore: settings.awaitRestore,
    cluster: {
      shardCount: settings.shardCount,
      replicationFactor: settings.replicationFactor,
      vNodeCount: settings.vNodeCount,
    },
    expected: expectedOf(settings),
    raft: {
      electionTicks: settings.raftElectionTicks,
      heartbeatTicks: settings.raftHeartbeatTicks,
    },
    tickMs: settings.raftTickMs,
    slowlogThresholdMs: settings.slowlogThresholdMs,
    cpuLimitPercent: cgroupCpuPercent(),
    memory: plan,
    memoryBytes: Math.min(totalmem(), memoryLimitOf(settings.memoryBytes, cgroupMemoryBytes(), totalmem())),
    journal,
    recovered,
    state,
    scriptThreads,
    peers,
    clock: systemClock,
    random: systemRandom,
    hash64: text => h64(text),
    log,
    schedule: run => void setImmediate(run),
    setClusterId: id => directory.setClusterId(id),
    disk: space,
    quarantine,
    eventBacklog,
    clockMemory: new ClockFile(path),
    spareBytes: () => space.spareBytes + reusableBytes(),
    ...(settings.balanceBySize && { sizedBytesMin }),
    ...(settings.balanceByLoad && { busyLoadMin }),
    processStats: () => ({
      ...processStats(),
      ...(memory.privateBytes === undefined ? {} : { private_bytes: memory.privateBytes() }),
      ...(Number.isFinite(plan.limitBytes) ? { memory_limit_bytes: plan.limitBytes } : {}),
      ...journalStats(journal),
      ...scriptThreads.stats(),
      cold_loads: loader.counters.extents,
      cold_loaded_bytes: loader.counters.bytes,
      main_thread_major_faults: threadReads().majorFaults,
      disk_free_bytes: space.freeBytes,
      disk_total_bytes: diskBytes,
      disk_reserved_bytes: space.reservedBytes,
      disk_reusable_bytes: reusableBytes(),
      scrub_rounds: scrubber.counters.rounds,
      scrub_broken: scrubber.counters.statesBroken + scrubber.counters.entriesBroken,
    }),
  })
  const { host, router } = node
  const reclaimer = new SpaceReclaimer({
    clock: systemClock,
    log,
    state: state.upkeep,
    journal,
    isShort: () => space.isShort,
    spareMargins: () => node.evictor.spareMargins,
    checkpointSoon: () => host.checkpointer.checkpointSoon(),
  })
  reusableBytes = () => reclaimer.reusableBytes
  pendingBytes = () => [...host.all()].reduce((sum, each) => sum + each.unwrittenBytes, 0)
  opened.push(() => reclaimer.close())
  const scrubber = new Scrubber({
    directory: path,
    clock: systemClock,
    log,
    intervalMs: settings.scrubIntervalMs,
    bytesPerSecond: settings.scrubBytesPerSecond,
    isSuspect: !directory.wasClean,
    replicas: () => state.replicas().filter(replica => !host.replicas.quarantined.has(replica)),
    journal,
    onBrokenState: (replica, reason) => {
      state.declareLost(replica)
      host.recovery.declareLost(replica, reason)
    },
    onBrokenEntry: (replica, index, reason) => host.entryLost(replica, index, reason),
    onReaderGone: () => state.upkeep.forgetDeadReaders(),
  })
  opened.push(async () => {
    await scrubber.close()
    trust.isVerified ||= scrubber.counters.rounds > 0
  })
  const openFiles = openFilesMax()
  const server = createServer({
    service: node,
    peerService: node,
    identity,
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
    nodeCount: () => node.memberCount,
    isShortOfMemory: () => router.callBytes > plan.heavyCallsBytes || memory.isUnderPressure(),
    isFull: () => router.isFull,
    replies: router.shards.replies,
    pauses: node.pauses,
    load: {
      waitMs: () => node.host.delays.shortestWaitMs,
      hasQuietPeers: () => node.nodes.hasQuietPeers,
    },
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
  await closeStartupPort()
  await server.listen(settings.host, settings.port)
  if (settings.secondPort !== null) await server.listen(settings.host, settings.secondPort)
  if (settings.httpPort !== 0) await server.listen(settings.host, settings.httpPort, 'http')
  if (settings.redisPort !== 0) await server.listen(settings.host, settings.redisPort, 'redis')
  if (settings.redisClusterPort !== 0)
    await server.listen(settings.host, settings.redisClusterPort, 'redis-cluster')
  if (settings.redisSentinelPort !== 0)
    await server.listen(settings.host, settings.redisSentinelPort, 'redis-sentinel')
  if (settings.loggerheadReadPort !== 0)
    await server.listen(settings.host, settings.loggerheadReadPort, 'loggerhead-read')
  if (settings.loggerheadSubPort !== 0)
    await server.listen(settings.host, settings.loggerheadSubPort, 'loggerhead-read')
  if (settings.loggerheadWritePort !== 0)
    await server.listen(settings.host, settings.loggerheadWritePort, 'loggerhead-write')
  if (access.control === null && !haveCertificates) warnOfOpenPorts(settings, log)
  const stop = async () => {
    // The clock's timers do not keep the process alive, and nothing else does once the listeners are closed.
    const alive = setInterval(() => {}, graceMs)
    try {
      await server.balancerPort.close()
      await node.stop(() => server.drain(graceMs), server.redirectClients)
      await close()
    } finally {
      clearInterval(alive)
    }
  }
  return run(node, log, stop, rejectedByMajority.promise, async () => {
    log.info('ready', { address: settings.advertiseClientAddr })
    access.open(node.streams, () => node.clusterTimeMs)
    // Start scrubbing only now, so that it does not compete with startup.
    scrubber.start()
    reclaimer.start()
    space.checkWith(node.intervals)
    if (settings.backupDir !== '') opened.push(scheduleBackups(settings, backupKeys, node, log))
    if (settings.balancerPort !== 0)
      await server.balancerPort.openWhenReady(settings.host, settings.balancerPort)
  })
}

/** Logs that clients are not authenticated: as a warning, or as information if the ports are on loopback. */
function warnOfOpenPorts(settings: Settings, log: Logger): void {
  const { host, port, secondPort, httpPort, redisPort, redisClusterPort } = settings
  const ports = {
    'gRPC, HTTP and Redis': [port, secondPort, settings.balancerPort],
    HTTP: [httpPort],
    Redis: [redisPort, redisClusterPort, settings.redisSentinelPort],
    Loggerhead: [settings.loggerheadReadPort, settings.loggerheadWritePort, settings.loggerheadSubPort],
  }
  const open = Object.entries(ports).flatMap(([protocol, numbers]) =>
    numbers.filter(Boolean).map(number => `${joinAddress(host, number!)} (${protocol})`),
  )
  const text = 'clients are not authenticated: anyone who can reach these ports can read and write everything'
  const isLocal = host === 'localhost' || host === '::1' || host.startsWith('127.')
  log[isLocal ? 'info' : 'warn'](text, { ports: open.join(', ') })
}

/**
 * An I/O error in the journal aborts startup with STORAGE_FAILED. Treating it as damage could truncate the journal's
 * end and lose acknowledged writes or votes.
 */
async function openJournal(options: JournalOptions): Promise<OpenedJournal> {
  try {
    return await Journal.openInSteps(options)
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    if (code !== 'EIO') throw error
    const why = `${message}; check the disk, or replace this node`
    throw new RoundhouseError('STORAGE_FAILED', { what: 'the journal', why })
  }
}

/** Returns null if TLS is off. */
async function openTls(
  settings: Settings,
  log: Logger,
  opened: (() => Promise<void> | void)[],
  clusterName: ClusterName | null,
): Promise<NodeCredentials | null> {
  const files = tlsFilesOf(settings)
  if (files === null) return null
  const watch = await CertificateWatch.start(
    {
      paths: pathsOf(files),
      load: () => loadNodeCertificates(files, systemClock.wall()),
      clock: systemClock,
      log,
    },
    problems => new RoundhouseError('CONFIG', { mistakes: problems.map(each => `TLS: ${each}`) }),
  )
  opened.push(() => watch.close())
  if (clusterName !== null) opened.push(await keepResolving(clusterName, log))
  const tls = nodeCredentials(watch, host => clusterName?.nameOf(host) ?? null)
  const [own] = watch.current.server.chain
  for (const address of new Set([settings.advertiseAddr, settings.advertiseClientAddr])) {
    const { host } = splitAddress(address)!
    if (own === undefined || namesHost(own, host)) continue
    log.warn('the certificate does not name the advertised address: other nodes will reject it', {
      address,
      certificate: files.server.cert,
      names: own.subjectAltName ?? 'none',
    })
  }
  log.info('TLS is on', {
    certificate: files.server.cert,
    valid_to: own && new Date(own.validTo).toISOString(),
    callers: tls.areCallersChecked ? `with a certificate of ${files.server.ca}` : 'anyone',
  })
  return tls
}

/** Resolves the name periodically. Addresses from the latest lookup may authenticate with a certificate for it. */
async function keepResolving(name: ClusterName, log: Logger): Promise<() => void> {
  const refresh = () =>
    name.refresh().then(
      () => {},
      (error: Error) => log.debug('the cluster name could not be resolved', { error: error.message }),
    )
  const timer = setInterval(() => void refresh(), clusterNameLookupMs).unref()
  await Promise.race([
    refresh(),
    new Promise<void>(resolve => void systemClock.after(firstLookupMsMax, resolve)),
  ])
  return () => clearInterval(timer)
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
  log: Logger,
  end: () => Promise<void>,
  rejectedByMajority: Promise<void>,
  onReady: () => Promise<void>,
): RunningNode {
  let isStopping = false
  const stop = () => {
    isStopping = true
    return end()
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
      else await stop().finally(() => resolve({ code: 0, hadLeft: end.hadLeft }))
    })
  })
  return { stop, finished }
}

const cpus = availableParallelism()

function processStats(): Record<string, number> {
  const { user, system } = process.cpuUsage()
  const { rss, heapUsed, heapTotal } = process.memoryUsage()
  return {
    uptime_s: process.uptime(),
    cpu_s: (user + system) / 1e6,
    cpus,
    rss_bytes: rss,
    heap_used_bytes: heapUsed,
    heap_bytes: heapTotal,
  }
}

function journalStats(journal: Journal): Record<string, number> {
  const { frames, seals, bytesWritten, slowestSyncMs, segments, usedBytes } = journal.stats()
  return {
    journal_fsyncs: frames,
    journal_seals: seals,
    journal_bytes_written: bytesWritten,
    journal_slowest_sync_ms: slowestSyncMs,
    journal_segments: segments,
    journal_used_bytes: usedBytes,
  }
}
