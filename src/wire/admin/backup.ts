/** The calls that `backup` and `restore` make. */

import { invalid, RoundhouseError } from '../../base/errors.ts'
import { dispose } from '../../base/lib/disposable.ts'
import { metaGroup } from '../../core/metadata/metadata.ts'
import { checkedPartitioner } from '../../core/metadata/streams.ts'
import type { Checks } from '../auth/checks.ts'
import { usedDatabasesOf } from '../auth/databases.ts'
import { keyObject, objectOf } from '../auth/rules/rights.ts'
import type { AdminCalls } from './call.ts'
import { checkReplacing } from './replaced-streams.ts'
import { rewindMessage } from './rewinds.ts'

const jobIdMax = 64

/** A copy of a shard contains all of its data, so it requires the right to read everything. */
export function readsAll({ authorize }: Checks): void {
  authorize('consume', 'stream:*')
  for (const object of ['key:*', 'geo:*']) authorize('read', object)
}

function administersStreams(
  { authorizeAppend }: Checks,
  { streams }: { streams: readonly { name: string }[] },
): void {
  for (const { name } of streams) authorizeAppend('admin', objectOf('stream', name))
}

const namesOf = (streams: readonly { name: string }[]) =>
  `stream ${streams.map(({ name }) => name).join(', ')}`
const numberOr = <Absent>(value: bigint | undefined, absent: Absent) =>
  value === undefined ? absent : Number(value)

export const backupCalls = {
  cut: {
    need: 'admin',
    authorize: readsAll,
    audit: () => 'hold writes for a backup',
    async run(_, { copies }) {
      const { shards, heldMs } = await copies.takeBarrier()
      return { heldMs, shards: shards.map(({ node, index }) => ({ nodeId: node, index: BigInt(index) })) }
    },
  },
  copyShard: {
    need: 'admin',
    authorize: readsAll,
    audit: ({ shardId }) => `copy shard ${shardId}`,
    async run({ shardId, shardCount, cut: barrier }, node, { authorize, guard }) {
      const at = barrier === undefined ? null : { node: barrier.nodeId, index: Number(barrier.index) }
      const {
        node: nodeId,
        id: copyId,
        processId = '',
        index,
        term,
        parts,
      } = await node.copies.create(shardId, at, shardCount)
      try {
        // A database stays listed once it was written, so this later check covers every database in the copy.
        for (const database of shardId === metaGroup
          ? []
          : await usedDatabasesOf(node, shardId, guard.rights()))
          authorize('read', keyObject(database, '*'))
      } catch (error) {
        await node.copies.drop(nodeId, copyId)
        throw error
      }
      const files = parts.map(({ name, bytes, crc }) => ({ name, bytes: BigInt(bytes), crc32: crc }))
      return { nodeId, copyId, processId, index: BigInt(index), term: BigInt(term), parts: files }
    },
  },
  readCopy: {
    need: 'admin',
    authorize: readsAll,
    audit: null,
    async run({ nodeId, copyId, part, position, length }, { copies }) {
      const transfer = { snapshot: copyId, part, position: Number(position), length }
      return { bytes: (await copies.read(nodeId, transfer)) as Buffer }
    },
  },
  dropCopy: {
    need: 'admin',
    authorize: readsAll,
    audit: null,
    run: ({ nodeId, copyId }, { copies }) => copies.drop(nodeId, copyId).then(() => ({})),
  },
  reportProgress: {
    need: 'admin',
    audit: null,
    async run({ jobId: id, kind, bytesDone, bytesTotal, estimated, bytesPerSecond }, { metrics }) {
      if (
        (kind !== 'backup' && kind !== 'restore') ||
        id.length > jobIdMax ||
        !Number.isFinite(bytesPerSecond)
      )
        throw invalid(
          'progress report',
          `the kind backup or restore, an ID of at most ${jobIdMax} characters and a finite rate`,
        )
      const [doneBytes, totalBytes] = [Number(bytesDone), Number(bytesTotal)]
      await metrics.report({ id, kind, doneBytes, totalBytes, isEstimate: estimated, bytesPerSecond })
      return {}
    },
  },
  restore: {
    need: 'admin',
    audit: ({ note }) => (note === undefined ? null : 'restore'),
    async event({ note, holdsClients }, node) {
      // A restore saves its progress many times.
      if (note === '' && node.status().awaitsRestore)
        return { kind: 'restore', message: 'the wait for a restore was abandoned' }
      if (note === undefined || !(await node.copies.restore(null))?.note === (note === '')) return null
      const holds = holdsClients ? ', and client requests are rejected until it ends' : ''
      return { kind: 'restore', message: note === '' ? 'the restore ended' : `a restore started${holds}` }
    },
    async run({ note, holdsClients, replacedStreams, restoreId, continues }, node, caller) {
      if (restoreId.length > jobIdMax) throw invalid('restore_id', `at most ${jobIdMax} characters`)
      // A restore that would be rejected later fails before it changes anything.
      await checkReplacing(replacedStreams, restoreId, node, caller)
      const id = restoreId || undefined
      const request =
        note === undefined ? null : { note: note || null, holdsClients, replacedStreams, id, continues }
      const current = await node.copies.restore(request, caller.session)
      const response = { note: current?.note ?? '', rewind: rewindMessage(current ?? {}) }
      if (!note) return response
      // The restore places its keys by this count, so the local metadata must be at least as new as its record.
      if (!(await node.streams.catchUp()))
        throw new RoundhouseError('NOT_READY', { why: 'it cannot read the current shard count' })
      const { shardCount, doublings } = node.status()
      return { ...response, shardCount, doublings }
    },
  },
  writeImage: {
    need: 'admin',
    audit: null,
    async run({ imageId, position, part, data, crc32 }, { images }) {
      await images.write({ id: imageId, position: Number(position), part, data, crc: crc32 })
      dispose(data)
      return {}
    },
  },
  installImage: {
    need: 'admin',
    audit:
      ({ shardId, bytes }) =>
      ({ outcome }) =>
        outcome === 'installed' && bytes > 0n ? `restore shard ${shardId}` : null,
    async run(
      { imageId, shardId, bytes, revision, kind },
      { images },
      { authorize, authorizeAppend, streamObject },
    ) {
      const request = {
        id: imageId,
        shard: shardId,
        bytes: Number(bytes),
        revision: Number(revision),
        kind: kind || undefined,
      }
      // These are the rights that writing the same data with commands would need.
      const outcome = await images.install(request, ({ keys, streams }) => {
        for (const [database] of keys) authorize('write', keyObject(database, '*'))
        for (const id of streams) authorizeAppend('admin', streamObject(id))
      })
      return { outcome }
    },
  },
  stageStreams: {
    need: 'admin',
    authorize: administersStreams,
    audit: ({ streams }) => `stage ${namesOf(streams)}`,
    async run({ restoreId, leastId, streams: given }, node, caller) {
      await checkReplacing(
        given.flatMap(({ name, replace }) => (replace ? [name] : [])),
        restoreId,
        node,
        caller,
      )
      const streams = given.map(({ name, partitions, slots, ...settings }) => ({
        name,
        partitions,
        slots,
        compactAfterMs: numberOr(settings.compactAfterMs, undefined),
        ...checkedPartitioner(settings.partitioner),
        configs: settings.kafkaConfigs,
        firstPartitions: settings.firstPartitions,
        ...(settings.originId !== undefined && {
          origin: { id: Number(settings.originId), nonce: Number(settings.originNonce ?? 0) },
        }),
        isReplacing: settings.replace,
      }))
      const staged = await node.staging.stage({ restoreId, leastId: Number(leastId), streams })
      return {
        streams: staged.map(({ id, slots, isPublished, replacedId }) => ({
          id: BigInt(id),
          slots: [...slots],
          published: isPublished,
          replacedId: BigInt(replacedId),
        })),
      }
    },
  },
  publishStreams: {
    need: 'admin',
    authorize: administersStreams,
    audit: ({ streams }) => `publish ${namesOf(streams)}`,
    event: ({ streams }) => ({
      kind: 'restore',
      message: `a restore published ${namesOf(streams.slice(0, 1))}${streams.length > 1 ? ` and ${streams.length - 1} more` : ''}`,
    }),
    async run({ restoreId, streams: given }, node, caller) {
      await checkReplacing(
        given.map(({ name }) => name),
        restoreId,
        node,
        caller,
      )
      const streams = given.map(({ name, retentionMs, retentionBytes }) => ({
        name,
        retentionMs: numberOr(retentionMs, null),
        retentionBytes: numberOr(retentionBytes, null),
      }))
      await node.staging.publish({ restoreId, streams })
      return {}
    },
  },
} satisfies Partial<AdminCalls>
