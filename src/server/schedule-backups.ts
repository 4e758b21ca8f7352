/** Connects scheduled and continuous backups (archive/backup-service.ts) to a node. */

import { resolve } from 'node:path'
import { findAnyBackup } from '../backup/archive/backup-list.ts'
import { BackupService } from '../backup/archive/backup-service.ts'
import type { ArchiveSource } from '../backup/archive/ports.ts'
import type { BackupSource } from '../backup/dump/backup.ts'
import { paced } from '../backup/dump/pull.ts'
import { streamEntryOf } from '../backup/format/manifest.ts'
import { OwnThread } from '../backup/objects/file-calls.ts'
import { type Keys, keyIdsOf, withChosenKey } from '../backup/objects/keys.ts'
import { bucketAt } from '../backup/objects/location.ts'
import { openStorage, type Storage } from '../backup/objects/storage.ts'
import { slotsOfShard, tagOfSlot } from '../base/api/slot.ts'
import { RoundhouseError } from '../base/errors.ts'
import { fromUtf8 } from '../base/lib/bytes.ts'
import { systemClock } from '../base/lib/clock.ts'
import type { Logger } from '../base/lib/logger.ts'
import { reportedSettings } from '../cluster/node/backup/duty.ts'
import type { Node } from '../cluster/node/node.ts'
import { execute, plainCall } from '../cluster/node/ports.ts'
import { sizesIn } from '../core/commands/server/databases.ts'
import { metaGroup } from '../core/metadata/metadata.ts'
import type { Settings } from './config/table.ts'
import type { Startup } from './startup.ts'

/** The archive that the nodes write themselves. Whichever has the duty continues it. */
const archiveId = 'nodes'

/** A node's disk counts as nearly full below two reserves. */
const reservesMin = 3

const dutyPollMs = 1_000

export function backupSettingsOf(settings: Settings, keys: Keys) {
  const address = bucketAt(settings.backupDir)
  const location = address
    ? `s3://${address.bucket}/${address.prefix}`.slice(0, -1)
    : resolve(settings.backupDir)
  return reportedSettings({
    location,
    keyIds: keyIdsOf(keys),
    keep: settings.backupKeep,
    intervalMs: settings.backupIntervalMs,
  })
}

/** Has a thread of its own, because storage that hangs must not block the one that syncs the journal. */
export async function findBackupIn(location: string, keys: Keys): Promise<string | null> {
  const files = new OwnThread()
  try {
    return await findAnyBackup(await openStorage(location, { keys, files }))
  } finally {
    files.close()
  }
}

/** The node must be a member of its cluster. Returns a function that stops the backups. */
export function scheduleBackups(
  { settings, log, failures }: Startup,
  keys: Keys,
  node: Node,
): () => Promise<void> {
  const stopped = new AbortController()
  const threads = [new OwnThread(), new OwnThread()] as const
  const start = async () => {
    const shared = { keys: withChosenKey(keys, () => dutyOf(node).keyId), signal: stopped.signal }
    const backups = await openStorage(settings.backupDir, { ...shared, files: threads[0] })
    const freeBytesMin = reservesMin * settings.diskReserveBytes
    const rounds = await openStorage(settings.backupDir, { ...shared, files: threads[1], freeBytesMin })
    const service = serviceOf(settings, node, log, backups, rounds)
    service.start()
    return service
  }
  const started = start().catch(({ message }: Error) => {
    log.error('cannot start the backups', { why: message })
    failures.push(() => `takes no backups until it is restarted: ${message}`)
  })
  const stopWatching = watchDuty(settings.nodeId, node, log)
  return async () => {
    stopWatching()
    await (await started)?.close()
    stopped.abort(new Error('the node is stopping'))
    for (const thread of threads) thread.close()
  }
}

/** The node must be a member of its cluster. */
const dutyOf = (node: Node) => node.view.backupDuty(node.controller.metadata!)

/** Whether this node takes the backups. Gossip can still name it as the meta leader after it has lost that role, so it checks its replica. */
function hasDuty(self: string, node: Node): boolean {
  const { nodeId, isStandIn } = dutyOf(node)
  return nodeId === self && (isStandIn || node.host.group(metaGroup)?.isLeader === true)
}

/**
 * Checks this node's part in scheduled backups until the returned function is called. It warns if the node's backup settings
 * differ from the cluster's, and records a new location or key in the cluster metadata if this node takes the backups.
 * Operators look for backups in the meta leader's log, so that node also logs the backups that another node takes in its place.
 */
function watchDuty(nodeId: string, node: Node, log: Logger): () => void {
  const latest = () => node.controller.metadata!.backups?.[0]
  let [logged, mismatch, isRecording] = [latest(), undefined as string | undefined, false]
  const check = () => {
    const { unrecorded, mismatches, isStandIn } = dutyOf(node)
    if (mismatch !== mismatches.get(nodeId)) {
      mismatch = mismatches.get(nodeId)
      if (mismatch !== undefined) log.warn('this node takes no backups', { why: `it has ${mismatch}` })
    }
    const backup = latest()
    if (
      backup &&
      backup.startedMs !== logged?.startedMs &&
      isStandIn &&
      backup.nodeId !== nodeId &&
      node.host.group(metaGroup)?.isLeader
    ) {
      const facts = { path: backup.directory, by: backup.nodeId }
      if (backup.error === '') log.info('backup completed on another node', facts)
      else log.error('backup failed on another node', { ...facts, why: backup.error })
    }
    logged = backup
    if (unrecorded === null || isRecording || !hasDuty(nodeId, node)) return
    isRecording = true
    void node.copies
      .noteTarget(unrecorded)
      .catch(({ message }: Error) => log.debug('cannot record the target of backups', { why: message }))
      .then(() => (isRecording = false))
  }
  check()
  const timer = setInterval(check, dutyPollMs).unref()
  return () => clearInterval(timer)
}

function serviceOf(
  settings: Settings,
  node: Node,
  log: Logger,
  storage: Storage,
  rounds: Storage,
): BackupService {
  const { controller } = node
  const isOnDuty = () => hasDuty(settings.nodeId, node)
  const mayArchive = () => {
    const { restore, archives = [] } = controller.metadata!
    // A new archive would only copy a full restore, which is followed by a backup in any case.
    const isPremature = restore?.holdsClients === true && !archives.some(({ id }) => id === archiveId)
    return isOnDuty() && node.isHealthy() && !isPremature
  }
  const hasArchives = () => (controller.metadata?.archives ?? []).length > 0
  return new BackupService({
    hasArchives,
    isOwn: ({ archive }) => archive === undefined || settings.backupContinuous || !hasArchives(),
    storage,
    clusterId: controller.metadata!.clusterId,
    plan: () => dutyOf(node).plan ?? { intervalMs: settings.backupIntervalMs, keep: settings.backupKeep },
    reserveBytes: settings.diskReserveBytes,
    clock: systemClock,
    log,
    isResponsible: () => isOnDuty() && !node.status().isRestoring && node.isServing(),
    backups: () => controller.metadata?.backups ?? [],
    restoresEnded: () => controller.metadata?.restoresEnded ?? 0,
    isEmpty: () => isEmpty(settings, node),
    report: job => node.metrics.report(job),
    note: created => node.copies.note(created),
    source: () => backupSourceOf(settings, node),
    share: () => node.pace.shareOf(),
    continuous: settings.backupContinuous
      ? {
          id: archiveId,
          location: settings.backupDir,
          source: archiveSourceOf(node),
          isResponsible: mayArchive,
          mayTakeOver: settings.backupTakeOver,
          storage: rounds,
        }
      : null,
  })
}

export function archiveSourceOf({ archives, copies, controller }: Node): ArchiveSource {
  return {
    clusterId: controller.metadata!.clusterId,
    shardCount: async () => controller.metadata!.settings.shardCount,
    open: request => archives.open(request),
    read: request => archives.read(request),
    noteGap: request => archives.noteGap(request),
    readChunk: (node, snapshot, chunk) => copies.read(node, { snapshot, ...chunk }),
  }
}

async function isEmpty(settings: Settings, node: Node): Promise<boolean> {
  // The nodes write the audit stream themselves.
  if (node.streams.list().some(({ name }) => name !== settings.auditStream)) return false
  const run = async (command: string) =>
    (await execute(node, plainCall(command, [], settings.messageTimeoutMs))).reply
  const [keys, objects] = [await run('DBSIZE'), await run('GEO.LIST')]
  const others = [...sizesIn(await run('DATABASE.SIZES')).values()]
  const hasKeys = keys.kind !== 'count' || Number(keys.count) > 0 || others.some(count => count > 0)
  return !hasKeys && objects.kind === 'list' && objects.items.length === 0
}

function backupSourceOf(settings: Settings, node: Node): BackupSource {
  const { copies, streams } = node
  const { clusterId, shardCount } = archiveSourceOf(node)
  return {
    clusterId,
    shardCount,
    takeBarrier: () => copies.takeBarrier(),
    copy: (shard, barrier, count) => copies.create(shard, barrier, count),
    read: paced(
      ({ node: at, id }, part, position, length) => copies.read(at, { snapshot: id, part, position, length }),
      sender => node.pace.shareOf(sender),
    ),
    featureLevel: async () => node.status().level,
    drop: ({ node: at, id }) => copies.drop(at, id),
    databaseLimits: () => node.databases.limits(),
    streams: async () => {
      // A shard's copy may already have a partition that another node has added.
      if (!(await streams.catchUp()))
        throw new RoundhouseError('NOT_READY', { why: 'it cannot read the current list of streams' })
      return streams.list().map(streamEntryOf)
    },
    revisionOf: async (shard, count) => {
      const key = fromUtf8(`{${tagOfSlot(slotsOfShard(shard, count).from)}}`)
      return (await execute(node, plainCall('GET', [key], settings.messageTimeoutMs))).revision
    },
  }
}
