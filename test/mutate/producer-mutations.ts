/** One mutation for each safety rule of idempotent producers, compressed batches and fetches. */
import type { Mutation } from './mutations.ts'

const file = 'src/core/keyspace/streams/producers.ts'

export const producerMutations: readonly Mutation[] = [
  {
    name: 'producer-starts-anywhere',
    reason: "A producer's second batch overtakes its failed first one, which is then lost.",
    file,
    find: 'if (sequence !== 0) this.rejectUnknown',
    replace: 'if (sequence < 0) this.rejectUnknown',
  },
  {
    name: 'producer-skips-batch',
    reason: 'A batch is appended although the one before it is missing.',
    file,
    find: 'if (sequence !== expected)',
    replace: 'if (sequence < expected)',
  },
  {
    name: 'producer-duplicate-appended',
    reason: 'A batch that is sent again is appended again.',
    file,
    find: 'if (original !== null) return original',
    replace: 'if (original !== null) return append()',
  },
  {
    name: 'producer-window-short',
    reason: 'A partition remembers too few batches, and rejects the retry of one whose response was lost.',
    file,
    find: 'batchesMax: 5,',
    replace: 'batchesMax: 2,',
  },
  {
    name: 'producer-not-fenced',
    reason: 'A late batch of an abandoned epoch is appended after records of the new one.',
    file,
    find: 'if (epoch < current)',
    replace: 'if (epoch < 0)',
  },
  {
    name: 'batch-read-from-its-start',
    reason: 'A read at an offset inside a compressed batch returns the first records of the batch.',
    file: 'src/core/keyspace/streams/expand.ts',
    find: 'for (let i = 0; i < first; i++) walk.skip()',
    replace: '',
  },
  {
    name: 'batch-trimmed-whole',
    reason:
      'Trimming inside a compressed batch that is still in memory moves the log past the start of the batch.',
    file: 'src/storage/records/record-logs.ts',
    find: 'log.start > writtenTo(log) ? unwrittenStartOf(log, log.start) : log.start',
    replace: 'log.start',
  },
  {
    name: 'fetch-misses-change',
    reason: 'A replica does not report a changed partition, so a fetch misses acknowledged records.',
    file: 'src/core/commands/machine/machine.ts',
    find: 'this.keyspace.partitions.changed.note(row)',
    replace: 'void row',
  },
  {
    name: 'fetch-unconfirmed',
    reason: 'A fetch trusts the local replica although its linearizable read has failed.',
    file: 'src/cluster/node/streams/partition-watch.ts',
    find: 'result?.ok === true && this',
    replace: 'result !== null && this',
  },
]
