/** The calls that `backup` and `restore` make. */
import type { Checks } from '../../auth/checks.ts'
import { usedDatabasesOf } from '../../auth/databases.ts'
import { keyObject } from '../../auth/rules/rights.ts'
import { dispose } from '../../lib/disposable.ts'
import { type AdminCalls, invalid } from './call.ts'

const jobIdMax = 64

/** A copy of a shard contains all of its data, so it requires the right to read everything. */
function readsAll({ authorize }: Checks): void {
  authorize('consume', 'stream:*')
  for (const object of ['key:*', 'geo:*']) authorize('read', object)
}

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
    async run({ shardId, cut: barrier }, node, { authorize, guard }) {
      const at = barrier === undefined ? null : { node: barrier.nodeId, index: Number(barrier.index) }
      const { node: nodeId, id: copyId, index, term, parts } = await node.copies.create(shardId, at)
      try {
        // A database stays listed once it was written, so this later check covers every database in the copy.
        for (const database of await usedDatabasesOf(node, shardId, guard.rights()))
          authorize('read', keyObject(database, '*'))
      } catch (error) {
        await node.copies.drop(nodeId, copyId)
        throw error
      }
      const files = parts.map(({ name, bytes, crc }) => ({ name, bytes: BigInt(bytes), crc32: crc }))
      return { nodeId, copyId, index: BigInt(index), term: BigInt(term), parts: files }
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
      if (note === undefined || ((await node.copies.restore(null)) === '') === (note === '')) return null
      const holds = holdsClients ? ', and client requests are rejected until it ends' : ''
      return { kind: 'restore', message: note === '' ? 'the restore ended' : `a restore started${holds}` }
    },
    async run({ note, holdsClients, replacedStreams }, { copies }) {
      const request = note === undefined ? null : { note: note || null, holdsClients, replacedStreams }
      return { note: await copies.restore(request) }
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
      { imageId, shardId, bytes, revision },
      { images },
      { authorize, authorizeAppend, streamObject },
    ) {
      const request = { id: imageId, shard: shardId, bytes: Number(bytes), revision: Number(revision) }
      // These are the rights that writing the same data with commands would need.
      const outcome = await images.install(request, ({ keys, streams }) => {
        for (const [database] of keys) authorize('write', keyObject(database, '*'))
        for (const id of streams) authorizeAppend('admin', streamObject(id))
      })
      return { outcome }
    },
  },
} satisfies Partial<AdminCalls>
