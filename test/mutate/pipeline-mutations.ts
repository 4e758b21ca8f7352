/** Mutations of the code that keeps the calls of a pipeline in order. */
import type { Mutation } from './mutations.ts'

const calls = 'src/cluster/node/routing/shard-calls.ts'
const local = 'src/cluster/node/routing/replica-calls.ts'
const computed = 'src/cluster/shard/jobs/computed-series.ts'
const order = 'src/cluster/node/total-order/total-order.ts'
const gate = 'src/cluster/node/transactions/lock-gate.ts'
const batch = 'src/cluster/node/total-order/batch.ts'

export const pipelineMutations: readonly Mutation[] = [
  {
    name: 'batch-passes-a-read',
    reason: 'A bundle leaves out a read and includes the writes behind it, so the read sees later writes.',
    file: 'src/cluster/node/routing/bundle.ts',
    find: '    bundle.push(call)',
    replace: '    if (!isRead(call)) bundle.push(call)',
  },
  {
    name: 'batched-read-runs-early',
    reason:
      'A read in a bundle is served beside the log instead of at its place, and misses the writes before it.',
    file: local,
    find: "command.access === 'read' && readSession === null",
    replace: "command.access === 'read'",
  },
  {
    name: 'batched-read-runs-late',
    reason: 'No session stores the reply of a read in a bundle, so its retry sees the writes behind it.',
    file: local,
    find: 'session: readSession ?? call.session',
    replace: 'session: readSession === null ? call.session : null',
  },
  {
    name: 'batched-read-unconfirmed',
    reason: 'A read in a bundle returns what a leader has computed, although its entry is lost.',
    file: computed,
    find: 'this.callers.push(caller)',
    replace:
      "this.callers.push(caller.isRead && result.kind === 'replies' ? (caller.settle({ ok: true, replies: result.replies, index: result.revision }), { ...caller, settle() {} }) : caller)",
  },
  {
    name: 'batch-passes-declined-read',
    reason: 'The writes behind a large read are applied before it runs on its own.',
    file: computed,
    find: 'isRead === true || !isFinal',
    replace: 'isRead !== true && !isFinal',
  },
  {
    name: 'batch-passes-missing-script',
    reason: 'The calls behind a script that the shard lacks run before its second attempt.',
    file: computed,
    find: 'return !isFinal && retryRequestIn(result.replies[0]!) !== null',
    replace: 'return false',
  },
  {
    name: 'lost-batch-is-refused',
    reason:
      'When a bundle gets no response, only its first write is reported as unknown: the others are applied but reported as rejected.',
    file: calls,
    find: "if (outcome.status === 'unknown') noteUnknown(located, outcome)",
    replace: '',
  },
  {
    name: 'retry-leaves-the-line',
    reason: 'Pipelined writes that were rejected together are retried in arbitrary order.',
    file: calls,
    find: 'if (before !== null) await before',
    replace: '',
  },
  {
    name: 'order-joins-other-shard',
    reason: 'A call starts beside the running calls of another shard, and can take effect before them.',
    file: order,
    find: 'shapeOf(each, this.host!).onlyShard !== shard',
    replace: 'shapeOf(each, this.host!).onlyShard === null',
  },
  {
    name: 'order-overlaps-shards',
    reason: 'Waiting calls of several shards start together without a transaction.',
    file: order,
    find: 'if (members.length === 1 || this.areInOneShard(members)) this.startEach(members)',
    replace: 'if (members.length >= 1) this.startEach(members)',
  },
  {
    name: 'order-batch-passes-running',
    reason: 'A batch starts before the calls in front of it have ended.',
    file: order,
    find: 'if (this.running > 0) return this.join()',
    replace: 'if (this.running > 0 && this.waiting.length === 1) return this.join()',
  },
  {
    name: 'order-keeps-overtaking-read',
    reason: 'A read that was served before an earlier one of another shard keeps its older result.',
    file: 'src/cluster/node/total-order/reads.ts',
    find: 'if (outcome.revision === start.revision) return true',
    replace: 'if (outcome.revision >= start.revision) return true',
    needsTransactions: true,
  },
  {
    name: 'order-repeats-unknown-batch',
    reason: 'The calls of a batch whose outcome is unknown run again, so its writes are applied twice.',
    file: batch,
    find: 'if (mayBeApplied || !hasCode(error)) return null',
    replace: 'if (!hasCode(error)) return null',
  },
  {
    name: 'steps-share-a-revision',
    reason: 'The calls of a batch share a revision, so a compare-and-set overwrites a newer value.',
    file: 'src/core/commands/machine/key-events.ts',
    find: 'keyspace.nextRevision()',
    replace: 'void keyspace',
    needsTransactions: true,
  },
  {
    name: 'batch-replies-before-its-notice',
    reason: 'A batch is acknowledged before its leaders know that, so a later write passes it in the log.',
    file: 'src/cluster/node/transactions/jobs.ts',
    find: 'if (awaited.length === 0)',
    replace: 'if (awaited.length >= 0)',
    needsTransactions: true,
  },
  {
    name: 'write-passes-held-finish',
    reason: 'A leader proposes a write ahead of the FINISH of an acknowledged batch.',
    file: gate,
    find: 'else if (changesKeys(command)) this.hurry()',
    replace: '',
    needsTransactions: true,
  },
  {
    name: 'write-passes-inherited-piece',
    reason: 'A new leader proposes a write ahead of a batch that was acknowledged under its predecessor.',
    file: gate,
    find: 'this.inherited.isDeferring(replica) ? changeIdOf(call.located) : null',
    replace: 'null as string | null',
    needsTransactions: true,
  },
  {
    name: 'crashed-coordinator-keeps-its-lease',
    reason: 'The locks of a node that refuses connections stay for their whole lease.',
    file: 'src/cluster/node/transactions/resolver.ts',
    find: 'return this.failed.some(node => isCoordinatedBy(id, node))',
    replace: 'return false',
    needsTransactions: true,
  },
  {
    name: 'abort-needs-primary-shard',
    reason: 'A batch keeps the keys of healthy shards locked while its primary shard has no quorum.',
    file: 'src/cluster/node/transactions/attempt.ts',
    find: 'rejecting.length > 0 ? [Math.max(...rejecting)] : [...this.responsive]',
    replace: '[] as number[]',
    needsTransactions: true,
  },
  {
    name: 'withdrawal-ignores-recovery',
    reason: 'A coordinator withdraws a piece that recovery has counted, so half of a transaction is applied.',
    file: 'src/core/commands/transactions/participant.ts',
    find: 'if (held.withdrawal === withdrawals.open) this.closeWithdrawal(id)',
    replace: '',
    needsTransactions: true,
  },
]
