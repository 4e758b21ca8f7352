import { randomBytes } from 'node:crypto'
import { setMaxListeners } from 'node:events'
import { setTimeout as pause } from 'node:timers/promises'
import type { InstallTarget } from '../../../backup/restore/image-upload.ts'
import { type Sharding, slotsOfShard, tagOfSlot } from '../../../base/api/slot.ts'
import { isErrorCode, RemoteError } from '../../../base/errors.ts'
import {
  AdminClient,
  AdminService,
  InstallImageRequest,
  WriteImageRequest,
} from '../../../base/gen/roundhouse/v1/admin.ts'
import type { Attempt } from '../../../client/core/failure.ts'
import type { InstallOutcome } from '../../../cluster/node/backup/ports.ts'
import type { Nodes } from '../core/connection.ts'
import { BulkConnections } from './bulk-connection.ts'

const retryMs = 200
const timeAttemptsMax = 15
/** The protobuf tag of `WriteImageRequest.data`. */
const dataTag = (4 << 3) | 2

/** `recorded` returns the layout under which the cluster has recorded the restore, once it has. */
export function installTargetOf(nodes: Nodes, recorded: () => Sharding | null): InstallTarget {
  const { timeoutMs, signal } = nodes
  // Each image that is being installed has a call that listens to the signal.
  setMaxListeners(0, signal)
  /** Retries a call at one node. Unlike `Nodes.call`, this never switches to another node. */
  const repeated = async <Response>(call: () => Promise<Attempt<Response>>): Promise<Response> => {
    const untilMs = performance.now() + timeoutMs
    for (;;) {
      const attempt = await call()
      signal.throwIfAborted()
      if (attempt.ok) return attempt.response
      const { text, retry, isFromNode } = attempt.failure
      const code = isErrorCode(attempt.failure.code) ? attempt.failure.code : 'UNREACHABLE'
      if (retry === 'never') throw new RemoteError(code, text)
      if (!isFromNode || code === 'SHUTTING_DOWN' || code === 'WRONG_CLUSTER')
        throw new RemoteError('UNREACHABLE', text)
      if (performance.now() > untilMs) throw new RemoteError(code, text)
      await pause(retryMs)
    }
  }
  const connections = new BulkConnections(nodes)
  // The map lists every shard, so reading it for each would take quadratic time.
  let known: { readonly layout: Sharding; readonly timeMs: number; readonly atMs: number } | undefined
  const describe = async () => {
    for (let attempt = 1; known === undefined; attempt++) {
      // A node that has just started may not know the time yet.
      const { shardCount, doublings = 0, timeMs } = await nodes.admin('map', {})
      if (timeMs === 0n && attempt < timeAttemptsMax) await pause(retryMs)
      else
        known = {
          layout: { shardCount, shardEpoch: doublings },
          timeMs: Number(timeMs),
          atMs: performance.now(),
        }
    }
    const { layout, timeMs, atMs } = known
    return { ...(recorded() ?? layout), timeMs: timeMs && timeMs + Math.floor(performance.now() - atMs) }
  }
  return {
    close: () => connections.close(),
    describe,
    isVacant: async shardId => {
      const request = InstallImageRequest.create({ imageId: randomBytes(16).toString('hex'), shardId })
      for (;;) {
        const { outcome } = await nodes.admin('installImage', request)
        if (outcome !== 'pending') return outcome === 'vacant'
        await pause(retryMs)
      }
    },
    nodeFor: async shard => {
      // The image is uploaded to the shard's leader, which needs it anyway.
      const slot = slotsOfShard(shard, (await describe()).shardCount).from
      const link = await nodes.link(Buffer.from(`{${tagOfSlot(slot)}}`))
      const connection = connections.to(link.address)
      return {
        write: async ({ id, position, part, data, crc }) => {
          const fields = WriteImageRequest.create({
            imageId: id,
            position: BigInt(position),
            part,
            crc32: crc,
          })
          const head = WriteImageRequest.encode(fields).uint32(dataTag).uint32(data.length).finish()
          await repeated(() => connection.call(AdminService.writeImage.path, [head, data], timeoutMs))
        },
        install: async ({ id, shard: shardId, bytes, revision, kind = '' }) => {
          const request = { imageId: id, shardId, bytes: BigInt(bytes), revision: BigInt(revision), kind }
          const call = () => link.call(AdminClient, admin => admin.installImage, request, timeoutMs, signal)
          return (await repeated(call)).outcome as InstallOutcome
        },
      }
    },
  }
}
