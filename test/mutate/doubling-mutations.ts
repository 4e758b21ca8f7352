/** Mutations of the steps of a doubling. */
import type { Mutation } from './mutations.ts'

const splits = 'src/cluster/node/doubling/splits.ts'
const children = 'src/cluster/shard/doubling/children.ts'

const all: readonly Mutation[] = [
  {
    name: 'children-miss-later-writes',
    reason:
      'The children are not told of rows that change after they were copied, so they lose those writes.',
    file: children,
    find: '(row === null ? this.drop() : halves.note(row))',
    replace: '(row === null ? this.drop() : undefined)',
  },
  {
    name: 'children-without-cached-sessions',
    reason: 'The children lack the clock and the sessions that their parent had only in memory.',
    file: children,
    find: 'if (children !== null) parent.prepareCheckpoint()',
    replace: '',
  },
  {
    name: 'children-without-records',
    reason: 'The children get the rows of their partitions, but not the records.',
    file: children,
    find: 'await child.inheritRecords(parent.state)',
    replace: '',
  },
  {
    name: 'decision-with-pieces',
    reason:
      'The count changes while a shard has a piece, so a transaction is applied in only some of its shards.',
    file: 'src/core/commands/doubling/steps.ts',
    find: 'isClosed && participantOf(keyspace).locks.size === 0',
    replace: 'isClosed',
    needsTransactions: true,
  },
  {
    name: 'released-shard-stays-closed',
    reason: 'A shard rejects transactions forever after a hold that was released.',
    file: splits,
    find: 'if (isReleased || isForgotten) this.proposeOnce(',
    replace: 'if (isForgotten) this.proposeOnce(',
  },
  {
    name: 'call-under-another-count',
    reason:
      'A node accepts a call that was routed under another shard count, so it reaches a shard without its key.',
    file: 'src/cluster/node/routing/shard-calls.ts',
    find: 'return shardEpoch !== this.options.sharding().shardEpoch',
    replace: 'return shardEpoch < 0',
  },
  {
    name: 'parent-applies-after-its-end',
    reason: 'A parent goes on applying entries, so its replicas derive different children.',
    file: 'src/cluster/shard/replica/replica.ts',
    find: "    this.advance({ kind: 'split' })\n",
    replace: '',
  },
  {
    name: 'parents-destroyed-before-quorum',
    reason: 'The parents are destroyed before a majority of each child has their rows.',
    file: splits,
    find: "if (steps === 1 && metadata.doubling?.phase === 'splitting') return",
    replace: '',
  },
  {
    name: 'child-starts-twice',
    reason:
      'A parent that is still there after a restart builds its children again, which forget their votes and entries.',
    file: splits,
    find: 'return replicas.has(firstId) || replicas.has(firstId + 1) ? undefined : firstId',
    replace: 'return firstId',
  },
]

export const doublingMutations = all.map((each): Mutation => ({ ...each, needsDoubling: true }))
