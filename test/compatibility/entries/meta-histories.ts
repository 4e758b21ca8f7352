/** Histories of the meta shard, named like those in key-histories.ts. */
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
import { bootstrapRequest, joinRequest } from '../../cluster/node/meta-shard.ts'
import { sessionOf } from './key-histories.ts'
import type { History, Log } from './log.ts'

/** Returns a history that starts with a cluster of two members. */
function inCluster(write: (log: Log) => void, fromLevel = 4): History {
  return {
    levels: [fromLevel, Number.POSITIVE_INFINITY],
    write(log) {
      log.request('META.FOUND', bootstrapRequest())
      log.request('META.JOIN', joinRequest('node2'))
      log.request('META.STATE', { nodeId: 'node2', state: 'member' })
      write(log)
    },
  }
}

function createStream(log: Log, name: string): void {
  const settings = { partitions: 1, retentionMs: null, retentionBytes: null }
  log.request('META.STREAM.CREATE', { name, ...settings, nonce: log.entries.length, ifMissing: false })
}

function restore(log: Log, note: string | null, more: object = {}): void {
  log.request('META.RESTORE', { note, holdsClients: false, replacedStreams: [], ...more })
}

const replicaOn = (node: string, replica: number | null) => ({ voters: [{ node, replica }], learners: [] })

export const metaHistories: Record<string, History> = {
  eventLog: inCluster(
    log => log.request('META.OPEN', { group: 0, replaces: 0, ...replicaOn('node2', null) }),
    2,
  ),
  pagedCatalog: inCluster(log => createStream(log, 'orders')),
  canceledLeaves: inCluster(log => {
    log.request('META.STATE', { nodeId: 'node2', state: 'leaving', members: ['node2'] })
    log.request('META.STATE', { nodeId: 'node2', state: 'leaving' })
    log.request('META.STATE', { nodeId: 'node2', state: 'left', members: ['node2'] })
  }),
  awaitedRestores: inCluster(log => {
    restore(log, 'running', { holdsClients: true })
    restore(log, null)
  }),
  stagedStreams: inCluster(log => {
    restore(log, 'running', { id: 'first', continues: true })
    restore(log, 'running', { id: 'second' })
  }),
  liveRewinds: inCluster(log => {
    createStream(log, 'orders')
    log.request('META.REWIND.START', { restoreId: 'rewind', note: '{}', selection: 'all', resumeCommand: [] })
    const streams = [{ name: 'orders', partitions: 1, slots: [7], isReplacing: true }]
    log.request('META.STREAM.STAGE', { restoreId: 'rewind', leastId: 100, streams })
  }, 14),
  transientRejections: inCluster(log => {
    restore(log, 'running', { id: 'first' })
    const streams = [{ name: 'orders', partitions: 1, slots: [7], isReplacing: false }]
    log.request('META.STREAM.STAGE', { restoreId: 'first', leastId: 100, streams })
    const stream = { name: 'orders', partitions: 1, retentionMs: null, retentionBytes: null }
    const create = { ...stream, nonce: 1, ifMissing: false }
    const session = sessionOf(log, 1)
    log.request('META.STREAM.CREATE', create, session)
    restore(log, null)
    log.request('META.STREAM.CREATE', create, session)
  }, 15),
  keysStay: inCluster(log => {
    createStream(log, 'table')
    log.request('META.STREAM.CHANGE', { name: 'table', id: 1, compactAfterMs: 1_000 })
    log.request('META.STREAM.EXTEND', { name: 'table', id: 1, partitions: 1, slots: [7] })
  }, 14),
  doubling: {
    levels: [15, Number.POSITIVE_INFINITY],
    write(log) {
      const node = { ...bootstrapRequest().node, level: 14 }
      log.request('META.FOUND', bootstrapRequest({ node, isShardCountAuto: true }))
    },
  },
  // A fence fixes the shard count, and a doubling extends its stream.
  fenceRanges: {
    levels: [15, 15],
    write(log) {
      const node = { ...bootstrapRequest().node, level: 15 }
      log.request('META.FOUND', bootstrapRequest({ node, isShardCountAuto: true }))
      const slots = Array.from({ length: 8 }, (_, shard) => 2_048 * shard + 1_000 + 10 * shard)
      const settings = { partitions: 8, slots, retentionMs: null, retentionBytes: null }
      log.request('META.STREAM.PLACE', { name: 'events', ...settings, nonce: 1, ifMissing: true })
      const shape = { kind: 'circle', latitude: 1, longitude: 2, meters: 3 }
      const fence = { namespace: 'fleet', name: 'depot', shape, detect: ['enter'], isInitial: false }
      log.request('META.FENCE.CREATE', { ...fence, stream: 'events', streamId: 1 })
      log.request('META.SHARD_COUNT', { count: 'auto', cause: 'a request' })
      log.request('META.DOUBLING.START', { doublings: 0, cause: 'sizes' })
      log.request('META.SHARD_COUNT', { count: 16, cause: 'a request' })
      log.request('META.DOUBLING.HOLD', { doublings: 0 })
      log.request('META.DOUBLING.DECIDE', { hold: log.nowMs })
      log.request('META.FENCE.LIST', {})
    },
  },
  latePlans: inCluster(log => {
    log.request('META.OPEN', { group: 0, replaces: 0, ...replicaOn('node2', 999) })
    log.request('META.OPEN', { group: 1, replaces: 0, ...replicaOn('node2', null) })
    log.request('META.REPORT', {
      group: 1,
      forcedAt: 5,
      lastOperation: 50,
      index: 9,
      ...replicaOn('node1', 3),
    })
  }),
  lostStores: inCluster(log => {
    log.request('META.REPLACE', { nodeId: 'node2', storeId: 'store-node2' })
    log.request('META.JOIN', joinRequest('node2', { storeId: 'new' }))
    log.request('META.STATE', { nodeId: 'node2', state: 'left' })
    log.request('META.JOIN', joinRequest('node2'))
  }),
  recoveredIds: inCluster(log => {
    log.request('META.REPORT', { group: metaGroup, forcedAt: 5_000, index: 9, ...replicaOn('node1', 1) })
    createStream(log, 'orders')
  }),
  guardedRequests: inCluster(log => {
    log.request('META.PAUSE', { isPaused: true })
    log.request('META.PAUSE', { isPaused: false, seenEpoch: 1, requestId: 7 })
  }),
  oneEventPerSilence: inCluster(log => {
    for (const level of [12, 13])
      for (const lead of [1, 2]) {
        const [atMs, key] = [level * 1_000_000, `election node2 ${lead} ${level}`]
        const report = { kind: 'election', atMs, key, nodes: ['node2'], message: 'elected', cause: 'silence' }
        log.write([{ command: 'META.EVENTS', args: [fromUtf8(JSON.stringify({ reports: [report] }))] }], {
          level,
        })
      }
  }, 13),
}
