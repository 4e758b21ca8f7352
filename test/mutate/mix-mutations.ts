/** Mutations of the features that ordinary seeds mix into their load (test/sim/mix.ts). */
import type { Mutation } from './mutations.ts'

export const mixMutations: readonly Mutation[] = [
  // --- Flushes ----------------------------------------------------------------------------------------------------------
  {
    name: 'flushed-key-loaded',
    reason: 'A command finds a flushed key until the sweep has removed it.',
    file: 'src/keyspace/keys.ts',
    find: '(flushedBefore > 0 && revisionOfHeader(bytes) < flushedBefore)',
    replace: 'false',
  },
  {
    name: 'flushed-key-listed',
    reason: 'Once a flushed database has a new key, a scan also returns the flushed ones.',
    file: 'src/keyspace/scan.ts',
    find: 'header.revision >= flushedBefore && wanted(name, header)',
    replace: 'wanted(name, header)',
  },
  {
    name: 'flush-ends-early',
    reason: 'The first sweep ends a flush, and the keys that it has not reached come back.',
    file: 'src/keyspace/sweep.ts',
    find: 'flushes.advance(database, next)',
    replace: 'flushes.advance(database, null)',
  },
  {
    name: 'flush-sweeps-new-keys',
    reason: 'The sweep of a flush also removes the keys that were written after it.',
    file: 'src/keyspace/keys.ts',
    find: 'bytes === undefined || revisionOfHeader(bytes) >= flushedBefore',
    replace: 'bytes === undefined',
  },
  {
    name: 'flush-ignores-locks',
    reason:
      'A flush deletes a key that a prepared transaction has read, so the transaction applies another result.',
    file: 'src/keyspace/keys.ts',
    find: 'this.onAccess !== null || this.hasStored',
    replace: 'this.hasStored',
    needsTransactions: true,
  },
  {
    name: 'flush-deletes-locked-key',
    reason: 'A flush of few keys deletes those that a prepared transaction has locked.',
    file: 'src/keyspace/keyspace.ts',
    find: 'if (!keys.isLocked(name)) found.push(',
    replace: 'found.push(',
    needsTransactions: true,
  },
  {
    name: 'install-misses-flush',
    reason:
      'A replica that installs a snapshot with an unfinished flush takes the flushed keys for live ones.',
    file: 'src/commands/machine/machine.ts',
    find: 'this.keyspace.flushes.reload()\n    this.keyspace.geoObjects.reload()',
    replace: 'this.keyspace.geoObjects.reload()',
  },
  {
    name: 'flush-keeps-key-count',
    reason: 'The size of a database still counts its flushed keys.',
    file: 'src/keyspace/keys.ts',
    find: 'writeCount(this.rows, systemRows.keys, 0)',
    replace: '',
  },
  // --- Restores ---------------------------------------------------------------------------------------------------------
  {
    name: 'merge-replaces-kept-key',
    reason: 'A restore that must keep existing keys overwrites them.',
    file: 'src/commands/keys/image-commands.ts',
    find: 'if (isOverwriting || !isTaken) addWhole',
    replace: 'addWhole',
  },
  {
    name: 'merge-keeps-replaced-key',
    reason: 'A restore that must overwrite existing keys keeps them.',
    file: 'src/commands/keys/image-commands.ts',
    find: "const isTaken = exists(own, row)\n        if (isTaken) image[isOverwriting ? 'replaced' : 'kept']++\n        if (isOverwriting || !isTaken)",
    replace: 'const isTaken = exists(own, row)\n        if (isTaken) image.kept++\n        if (!isTaken)',
  },
  {
    name: 'merge-ignores-locks',
    reason: 'A restore replaces a key that a prepared transaction has locked.',
    file: 'src/commands/keys/image-commands.ts',
    find: 'const isOverwriting = overwrites(args[2]!)',
    replace: 'const isOverwriting = overwrites(args[2]!); keyspace.keys.onAccess = null',
    needsTransactions: true,
  },
  // --- Compressed batches -----------------------------------------------------------------------------------------------
  {
    name: 'read-skips-rest-of-batch',
    reason: 'A read that stops inside a compressed batch continues with the next batch.',
    file: 'src/keyspace/streams/expand.ts',
    find: 'return next === batch.count',
    replace: 'return true',
  },
  {
    name: 'batch-exceeds-read-limit',
    reason: 'A read returns the rest of a compressed batch, whatever its limit.',
    file: 'src/keyspace/streams/expand.ts',
    find: 'if (found.length > 0 && found.bytes + size > bytesMax) break',
    replace: '',
  },
  {
    name: 'batch-counts-as-one-record',
    reason: 'A read that starts inside a compressed batch also skips records of the next.',
    file: 'src/keyspace/streams/expand.ts',
    find: 'offset += batch.count',
    replace: 'offset++',
  },
  {
    name: 'fetch-returns-trimmed-records',
    reason: 'A fetch returns a whole compressed batch, although its first records are trimmed.',
    file: 'src/keyspace/streams/partitions.ts',
    find: 'keepsBatches && run.from >= logStart(found)',
    replace: 'keepsBatches',
  },
  // --- Snapshots --------------------------------------------------------------------------------------------------------
  {
    name: 'offer-replaces-install',
    reason: 'The offer of a later leader replaces the staged snapshot that is being installed.',
    file: 'src/shard/catch-up/snapshot-receiver.ts',
    find: 'if (running.isTaken) return',
    replace: '',
  },
  // --- Membership -------------------------------------------------------------------------------------------------------
  {
    name: 'canceled-leave-completes',
    reason: 'A node is removed by a request that was sent before its removal was canceled.',
    file: 'src/metadata/commands.ts',
    find: 'if (isOutdated && keyspace.level >= featureLevels.canceledLeaves) return json(known)',
    replace: '',
  },
]
