/** One mutation for each safety rule of Kafka's transactions (sim/exactly-once). */
import type { Mutation } from './mutations.ts'

export const exactlyOnceMutations: readonly Mutation[] = [
  {
    name: 'aborted-records-read',
    reason: 'A read does not skip the records of an aborted transaction.',
    file: 'src/core/keyspace/streams/partitions.ts',
    find: 'from < state.abortedTo ?',
    replace: 'from < 0 ?',
  },
  {
    name: 'open-records-read',
    reason: 'A consumer reads past the stable offset.',
    file: 'src/core/keyspace/streams/partitions.ts',
    find: "isolation === 'committed' ? stable : end",
    replace: 'end',
  },
  {
    name: 'aborted-records-compacted',
    reason: 'Compaction retains an aborted record as the latest of its key.',
    file: 'src/core/keyspace/streams/partitions.ts',
    find: "this.hiddenFrom(id, found, from, 'committed')",
    replace: '[]',
  },
  {
    name: 'commit-loses-records',
    reason: 'A partition aborts the records of a committed transaction.',
    file: 'src/core/keyspace/streams/transactional-producers.ts',
    find: 'isCommit && latest?.number === number',
    replace: 'isCommit && latest?.number === number && id.partition === 0',
  },
  {
    name: 'transactional-duplicate-appended',
    reason: 'A batch of a transaction that is sent again is appended again.',
    file: 'src/core/keyspace/streams/transactional-producers.ts',
    find: 'producers.appendOnce(transactionalSide(id), batch, count,',
    replace:
      'producers.appendOnce(transactionalSide(id), { ...batch, epoch: keys.revision, sequence: 0 }, count,',
  },
  {
    name: 'late-batch-appended',
    reason: 'A batch that arrives after the abort opens its transaction again, and nothing ends it.',
    file: 'src/core/keyspace/streams/transactional-producers.ts',
    find: 'if (hasEnded || keys.logNowMs > deadlineMs)',
    replace: 'if (keys.logNowMs > deadlineMs)',
  },
  {
    name: 'aborted-offsets-committed',
    reason: 'A group takes the offsets of an aborted transaction.',
    file: 'src/core/keyspace/groups/kafka/pending-offsets.ts',
    find: 'staged === undefined || !isCommit',
    replace: 'staged === undefined',
  },
  {
    name: 'zombie-not-fenced',
    reason: 'A producer of an earlier epoch acts on the transaction of its successor.',
    file: 'src/core/keyspace/producers/requests.ts',
    find: 'row.epoch !== request.epoch ||',
    replace: 'row.epoch < request.epoch ||',
  },
  {
    name: 'commit-acknowledged-early',
    reason: 'A commit is acknowledged before every shard shows it.',
    file: 'src/cluster/node/producers/coordinator.ts',
    find: 'await awaitEnded(this.calls, key, ended)',
    replace: 'void ended',
  },
  {
    name: 'transaction-never-times-out',
    reason: 'The transaction of a dead producer holds back the stable offset forever.',
    file: 'src/cluster/node/producers/timeouts.ts',
    find: 'row.transaction!.deadlineMs > nowMs',
    replace: 'row.transaction!.deadlineMs > 0',
  },
  {
    name: 'backup-ends-at-open-transaction',
    reason: 'A backup omits the committed records behind an open transaction, but has their offsets.',
    file: 'src/backup/dump/dump.ts',
    find: 'decided(rows, partition)',
    replace: 'decided(rows, { ...partition, end: partition.transactions?.firstOpen || partition.end })',
  },
  {
    name: 'restore-shows-aborted',
    reason: 'A restore does not load the ranges of aborted and open transactions.',
    file: 'src/backup/restore/streams/read-streams.ts',
    find: 'transactionRows.put(row, Uint8Array.from(value))',
    replace: 'continue',
  },
  {
    name: 'commit-outlives-restore',
    reason: 'A transaction commits although a restore has discarded its first records.',
    file: 'src/cluster/node/producers/coordinator.ts',
    find: 'if (isRestoredOver && ',
    replace: 'if (false && ',
  },
]
