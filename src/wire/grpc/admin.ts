/** roundhouse.v1.Admin for operators, and roundhouse.v1.Shards for clients that route calls themselves. */

import type { Job } from '../../api/byte-progress.ts'
import { RoundhouseError } from '../../errors.ts'
import {
  AdminService,
  CheckStopRequest,
  CheckStopResponse,
  CopyShardRequest,
  CopyShardResponse,
  CutRequest,
  CutResponse,
  DropCopyRequest,
  DropCopyResponse,
  InstallImageRequest,
  InstallImageResponse,
  LeaveRequest,
  LeaveResponse,
  MapRequest,
  MapResponse,
  type StopBlocker as ProtoBlocker,
  type ReplicaLag as ProtoLag,
  type NodeStatus as ProtoNode,
  type RebalanceStatus as ProtoRebalance,
  type ShardStatus as ProtoShard,
  ReadCopyRequest,
  RebalanceRequest,
  RebalanceResponse,
  ReplaceRequest,
  ReplaceResponse,
  ReportProgressRequest,
  ReportProgressResponse,
  RestoreRequest,
  RestoreResponse,
  SlowLogRequest,
  SlowLogResponse,
  StatsRequest,
  StatsResponse,
  StatusRequest,
  StatusResponse,
  VerifyRequest,
  VerifyResponse,
  WriteImageRequest,
  WriteImageResponse,
} from '../../gen/roundhouse/v1/admin.ts'
import { ShardsService } from '../../gen/roundhouse/v1/shards.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { disposable, dispose } from '../../lib/disposable.ts'
import { decodeMessage, encodeMessage, encodeWith, strictReader } from '../../net/grpc/proto-io.ts'
import type {
  ClusterStatus,
  NodeStatus,
  RebalanceStatus,
  ShardStatus,
  StopBlocker,
} from '../../node/ports.ts'
import type { Connections } from '../shared/connections.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { Handlers } from './call.ts'
import { rawMethod, unaryOf } from './method.ts'
import { slowLogMessage } from './slow-log.ts'

/** The protobuf tag of `WriteImageRequest.data`. */
const dataTag = (4 << 3) | 2

/** Unlike the generated decoder, this returns `data` as a view of the request, which its handler can then free. */
function decodeChunk(encoded: Bytes): Omit<WriteImageRequest, 'data'> & { readonly data: Bytes } {
  for (const reader = strictReader(encoded); reader.pos < reader.len; ) {
    const before = encoded.subarray(0, reader.pos)
    const tag = reader.uint32()
    if (tag === dataTag) {
      const data = reader.bytes()
      return {
        ...decodeMessage(WriteImageRequest, Buffer.concat([before, encoded.subarray(reader.pos)])),
        data,
      }
    }
    reader.skip(tag & 7, tag >>> 3)
  }
  return decodeMessage(WriteImageRequest, encoded)
}

/** The protobuf tag of `ReadCopyResponse.bytes`. */
const copyChunkTag = (1 << 3) | 2

/** Frees `bytes`. Unlike the generated encoder, this leaves no garbage of their size. */
function encodeCopyChunk(bytes: Bytes): Buffer {
  const head = encodeWith(writer => writer.uint32(copyChunkTag).uint32(bytes.length))
  const response = disposable(Buffer.concat([head, bytes]))
  dispose(bytes)
  return response
}

export const adminMethods = {
  status: rawMethod(AdminService.status, StatusRequest),
  map: rawMethod(AdminService.map, MapRequest),
  stats: rawMethod(AdminService.stats, StatsRequest),
  slowLog: rawMethod(AdminService.slowLog, SlowLogRequest),
  checkStop: rawMethod(AdminService.checkStop, CheckStopRequest),
  leave: rawMethod(AdminService.leave, LeaveRequest),
  verify: rawMethod(AdminService.verify, VerifyRequest),
  replace: rawMethod(AdminService.replace, ReplaceRequest),
  rebalance: rawMethod(AdminService.rebalance, RebalanceRequest),
  copyShard: rawMethod(AdminService.copyShard, CopyShardRequest),
  cut: rawMethod(AdminService.cut, CutRequest),
  readCopy: rawMethod(AdminService.readCopy, ReadCopyRequest),
  dropCopy: rawMethod(AdminService.dropCopy, DropCopyRequest),
  restore: rawMethod(AdminService.restore, RestoreRequest),
  writeImage: { ...rawMethod(AdminService.writeImage, decodeChunk), isBulk: true },
  reportProgress: rawMethod(AdminService.reportProgress, ReportProgressRequest),
  installImage: rawMethod(AdminService.installImage, InstallImageRequest),
}

/** Served by the `map` handler of Admin. */
export const shardsMethods = { map: rawMethod(ShardsService.map, MapRequest) }

const rebalanceActions = ['show', 'pause', 'resume'] as const

export function adminHandlers(
  { onUnexpected }: ProtocolOptions,
  connections: Connections,
): Handlers<typeof adminMethods> {
  const unary = unaryOf(onUnexpected)

  return {
    status: unary<StatusRequest>(async ({ current }, service) => {
      if (current === true) await service.placement.catchUp()
      return encodeMessage(StatusResponse, statusMessage(service.status()))
    }),
    map: unary<MapRequest>((_, service) => {
      const { clusterId, epoch, shardCount, nodes, shards, timeMs, lagging } = service.status()
      const leaders = Array.from({ length: shardCount }, () => '')
      for (const { shardId, leader } of shards) if (shardId < shardCount) leaders[shardId] = leader ?? ''
      return encodeMessage(MapResponse, {
        clusterId,
        epoch: BigInt(epoch),
        shardCount,
        nodes: nodes.map(writeNode),
        leaders,
        timeMs: BigInt(timeMs),
        lagging: lagging.map(lagMessage),
      })
    }),
    stats: unary<StatsRequest>((_, service) => {
      const cpu = process.cpuUsage()
      return encodeMessage(StatsResponse, {
        nodeId: service.nodeId,
        uptimeS: process.uptime(),
        cpuS: (cpu.user + cpu.system) / 1e6,
        rssBytes: BigInt(process.memoryUsage.rss()),
        counters: { ...service.stats(), ...connections.stats() },
      })
    }),
    slowLog: unary<SlowLogRequest>(async (request, service) =>
      encodeMessage(SlowLogResponse, await slowLogMessage(service, request)),
    ),
    checkStop: unary<CheckStopRequest>(async ({ nodeId }, service) => {
      const blockers = await service.checkStop(nodeId)
      return encodeMessage(CheckStopResponse, { blockers: blockers.map(blockerMessage) })
    }),
    leave: unary<LeaveRequest>(({ nodeId, allowUnderReplicated }, service) => {
      if (nodeId === '')
        throw new RoundhouseError('INVALID_ARGUMENT', { what: 'node_id', accepted: 'a node ID' })
      return service.leave(nodeId, allowUnderReplicated).then(() => encodeMessage(LeaveResponse, {}))
    }),
    replace: unary<ReplaceRequest>(({ nodeId, replacement }, service) => {
      if (nodeId === '' || replacement === '')
        throw new RoundhouseError('INVALID_ARGUMENT', {
          what: 'replace',
          accepted: 'node IDs in both node_id and replacement',
        })
      return service.replace(nodeId, replacement).then(() => encodeMessage(ReplaceResponse, {}))
    }),
    verify: unary<VerifyRequest>(({ shardId }, service) =>
      service.verify(shardId).then(({ shard, index, verdict, replicas }) =>
        encodeMessage(VerifyResponse, {
          shardId: shard,
          index: BigInt(index),
          verdict,
          replicas: replicas.map(({ node, replica, state, digest }) => ({
            nodeId: node,
            replica: BigInt(replica),
            state,
            rows: BigInt(digest?.count ?? 0),
            digest: digest === null ? '' : hex8(digest.sum) + hex8(digest.mixed),
          })),
        }),
      ),
    ),
    rebalance: unary<RebalanceRequest>(({ action }, service) => {
      const known = rebalanceActions.find(each => each === action)
      if (known === undefined) {
        const accepted = rebalanceActions.join(', ')
        throw new RoundhouseError('INVALID_ARGUMENT', { what: `action '${action}'`, accepted })
      }
      return service
        .rebalance(known)
        .then(status => encodeMessage(RebalanceResponse, { rebalance: writeRebalance(status) }))
    }),
    cut: unary<CutRequest>(async (_, service) => {
      const { shards, heldMs } = await service.copies.takeBarrier()
      return encodeMessage(CutResponse, {
        heldMs,
        shards: shards.map(({ node, index }) => ({ nodeId: node, index: BigInt(index) })),
      })
    }),
    copyShard: unary<CopyShardRequest>(async ({ shardId, cut: barrier }, service) => {
      const at = barrier === undefined ? null : { node: barrier.nodeId, index: Number(barrier.index) }
      const { node, id, index, term, parts } = await service.copies.create(shardId, at)
      return encodeMessage(CopyShardResponse, {
        nodeId: node,
        copyId: id,
        index: BigInt(index),
        term: BigInt(term),
        parts: parts.map(({ name, bytes, crc }) => ({ name, bytes: BigInt(bytes), crc32: crc })),
      })
    }),
    readCopy: unary<ReadCopyRequest>(async ({ nodeId, copyId, part, position, length }, service) => {
      const transfer = { snapshot: copyId, part, position: Number(position), length }
      return encodeCopyChunk(await service.copies.read(nodeId, transfer))
    }),
    dropCopy: unary<DropCopyRequest>(async ({ nodeId, copyId }, service) => {
      await service.copies.drop(nodeId, copyId)
      return encodeMessage(DropCopyResponse, {})
    }),
    reportProgress: unary<ReportProgressRequest>(async (request, service) => {
      await service.metrics.report(jobOf(request))
      return encodeMessage(ReportProgressResponse, {})
    }),
    restore: unary<RestoreRequest>(async ({ note, holdsClients, replacedStreams }, service) => {
      const request =
        note === undefined ? null : { note: note === '' ? null : note, holdsClients, replacedStreams }
      return encodeMessage(RestoreResponse, { note: await service.copies.restore(request) })
    }),
    writeImage: unary<ReturnType<typeof decodeChunk>>(
      async ({ imageId, position, part, data, crc32 }, service) => {
        await service.images.write({ id: imageId, position: Number(position), part, data, crc: crc32 })
        dispose(data)
        return encodeMessage(WriteImageResponse, {})
      },
    ),
    installImage: unary<InstallImageRequest>(async ({ imageId, shardId, bytes, revision }, service) => {
      const request = { id: imageId, shard: shardId, bytes: Number(bytes), revision: Number(revision) }
      return encodeMessage(InstallImageResponse, { outcome: await service.images.install(request) })
    }),
  }
}

const jobIdMax = 64

function jobOf({
  jobId: id,
  kind,
  bytesDone,
  bytesTotal,
  estimated,
  bytesPerSecond,
}: ReportProgressRequest): Job {
  if ((kind !== 'backup' && kind !== 'restore') || id.length > jobIdMax || !Number.isFinite(bytesPerSecond))
    throw new RoundhouseError('INVALID_ARGUMENT', {
      what: 'progress report',
      accepted: `the kind backup or restore, an ID of at most ${jobIdMax} characters and a finite rate`,
    })
  return {
    id,
    kind,
    doneBytes: Number(bytesDone),
    totalBytes: Number(bytesTotal),
    isEstimate: estimated,
    bytesPerSecond,
  }
}

export function statusMessage(status: ClusterStatus): StatusResponse {
  return {
    clusterId: status.clusterId,
    epoch: BigInt(status.epoch),
    nodes: status.nodes.map(writeNode),
    featureLevel: status.level,
    shards: status.shards.map(writeShard),
    meta: writeShard(status.meta),
    lagging: status.lagging.map(lagMessage),
    rebalance: writeRebalance(status.rebalance),
    pins: (status.pins ?? []).map(({ shard, ...pin }) => ({ shardId: shard, ...pin })),
    restoring: status.isRestoring,
    timeMs: BigInt(status.timeMs),
    replicationFactor: status.replicationFactor,
    backups: status.backups.map(({ startedMs, finishedMs, keys, records, bytes, ...backup }) => ({
      ...backup,
      startedMs: BigInt(startedMs),
      finishedMs: BigInt(finishedMs),
      keys: BigInt(keys),
      records: BigInt(records),
      bytes: BigInt(bytes),
    })),
  }
}

export function lagMessage(lag: ClusterStatus['lagging'][number]): ProtoLag {
  return {
    shardId: lag.shard,
    nodeId: lag.node,
    voter: lag.isVoter,
    state: lag.state,
    bytes: BigInt(lag.bytes),
    etaS: lag.secondsLeft ?? undefined,
    writesSlowed: lag.isThrottled,
  }
}

export function blockerMessage({ shard, reason, lagging }: StopBlocker): ProtoBlocker {
  return { shardId: shard, reason, lagging: lagging.map(lagMessage) }
}

function hex8(value: number): string {
  return value.toString(16).padStart(8, '0')
}

function writeNode({ level, disk = 'ok', rules = '', ...node }: NodeStatus): ProtoNode {
  const { isUnreachable, clockAheadMs, certificateExpiresMs, releaseLevel, bytes, ...plain } = node
  return {
    ...plain,
    dataBytes: bytes && BigInt(bytes.data),
    freeBytes: bytes && BigInt(bytes.free),
    disk,
    rules,
    featureLevel: level,
    releaseFeatureLevel: releaseLevel,
    unreachable: isUnreachable,
    // `| 0` keeps the value within sint32, whatever the clock says.
    clockOffsetS: clockAheadMs === undefined ? undefined : Math.round(clockAheadMs / 1_000) | 0,
    certificateExpiresMs: certificateExpiresMs === undefined ? undefined : BigInt(certificateExpiresMs),
  }
}

function writeShard(shard: ShardStatus): ProtoShard {
  const [slotFrom, slotTo] = shard.slots
  return {
    shardId: shard.shardId,
    slotFrom,
    slotTo,
    term: BigInt(shard.term),
    leader: shard.leader ?? '',
    leaderlessMs: shard.leaderlessMs,
    lockedKeys: shard.locked?.keys,
    lockPrimaryShard: shard.locked?.primary,
    voters: [...shard.voters],
    learners: [...shard.learners],
    applied: BigInt(shard.applied),
  }
}

function writeRebalance(status: RebalanceStatus): ProtoRebalance {
  return {
    state: status.state,
    movesDone: status.movesDone,
    movesTotal: status.movesTotal,
    movesBlocked: status.movesBlocked,
    bytesDone: BigInt(status.bytesDone),
    bytesTotal: BigInt(status.bytesTotal),
    bytesPerSecond: status.bytesPerSecond,
    etaS: status.etaSeconds === null ? undefined : Math.ceil(status.etaSeconds),
    blockedBy: status.blockedBy ?? '',
  }
}
