/** Mutations of the code that runs scripts at the leader and replicates their effects. */
import type { Mutation } from './mutations.ts'

const applier = 'src/core/commands/effects/applier.ts'
const series = 'src/cluster/shard/jobs/computed-series.ts'
const phases = 'src/cluster/shard/replica/phases.ts'
const runs = 'src/cluster/shard/jobs/leader-runs.ts'

export const effectsMutations: readonly Mutation[] = [
  {
    name: 'outdated-effects-applied',
    reason: 'Effects are applied although another entry has changed the rows from which they were computed.',
    file: applier,
    find: 'index === head.index + head.chunks + 1',
    replace: 'index > head.index',
  },
  {
    name: 'effects-ignore-session',
    reason: 'Two copies of a script in one series are both applied.',
    file: applier,
    find: "if (check.kind === 'new') return null",
    replace: "if (check.kind !== 'rejected') return null",
  },
  {
    name: 'effects-outlive-duplicate',
    reason:
      'The effects of a script are applied although they build on those of a duplicate, which were not.',
    file: applier,
    find: 'if (rejection !== null) break',
    replace: 'if (rejection !== null) continue',
  },
  {
    name: 'chunks-forgotten-on-reload',
    reason: 'A replica that restarts between two chunks skips the write.',
    file: applier,
    find: 'this.chunks = readCount(this.options.base, systemRows.chunks)',
    replace: 'this.chunks = 0',
  },
  {
    name: 'batch-forgets-earlier-writes',
    reason: 'A script does not see the writes of the scripts before it in its series.',
    file: 'src/cluster/shard/jobs/series-runner.ts',
    find: 'runner.keep()',
    replace: '',
  },
  {
    name: 'batch-starts-early',
    reason: 'A script that only reads overtakes a write that is already in the log.',
    file: runs,
    find: 'return this.replica.appliedIndex === this.replica.raft.lastIndex',
    replace: 'return true',
  },
  {
    name: 'unchanged-script-unconfirmed',
    reason: 'A leader that has been replaced answers a script from its old rows.',
    file: runs,
    find: 'this.replica.enqueueRead({ command: confirmation, args: [], deadline, settle })',
    replace: 'settle({ ok: true, replies: [], index: this.options.machine.revision })',
  },
  {
    name: 'write-overtakes-batch',
    reason: 'A plain write is proposed while an earlier script of its connection is still running.',
    file: phases,
    find: "running:       row('wait',",
    replace: "running:       row('go',",
  },
  {
    name: 'unchanged-script-not-stored',
    reason: 'A retry of a script that changed nothing runs again, and writes.',
    file: series,
    find: 'session !== null && caller.isOnlyCopy !== true',
    replace: 'false',
  },
  {
    name: 'retry-counts-as-only-copy',
    reason: 'The retry of a script changes nothing and is not stored. Its delayed first copy then writes.',
    file: 'src/cluster/node/routing/located-call.ts',
    find: 'located.args = asFurtherCopy(located.args)',
    replace: 'return',
  },
  {
    name: 'retried-script-follows-successor',
    reason:
      'A forwarded script changes nothing and is not stored. Its retry runs after the next write of its pipeline.',
    file: series,
    find: ' || this.laterWrites.size > 0',
    replace: '',
  },
  {
    name: 'script-reports-uncommitted-expiry',
    reason: 'A script reports a key as expired, and a leader with a slower clock brings it back.',
    file: series,
    find: ' || effects.needsClock',
    replace: '',
  },
  {
    name: 'read-sees-partial-effects',
    reason: 'A read is served while a large write is only partly applied.',
    file: 'src/cluster/shard/reads/reads.ts',
    find: "if (this.replica.rules.read !== 'go') return true",
    replace: '',
  },
  {
    name: 'checkpoint-of-partial-effects',
    reason: 'A checkpoint holds a part of a large write, and has lost the chunks that were already moved.',
    file: 'src/cluster/shard/upkeep/checkpointer.ts',
    find: "if (replica.rules.checkpoint !== 'go') return false",
    replace: 'if (replica.halted !== null || replica.isInstalling) return false',
  },
  {
    name: 'passing-entry-advances-clock',
    reason: 'A read sees a key expire because of a VERIFY entry, and a long script then renews it.',
    file: 'src/cluster/shard/writes/writes.ts',
    find: '{ ...envelope, timestampMs: this.options.machine.logClockMs }',
    replace: 'envelope',
  },
  {
    name: 'heartbeat-hides-running-script',
    reason: 'A stale read at a follower sees a key expire, and a long script then renews it.',
    file: 'src/cluster/shard/reads/stale-reads.ts',
    find: ' && !isUnsettled',
    replace: '',
  },
  {
    name: 'leader-settled-during-script',
    reason: 'A stale read at the leader sees a key expire, and a long script then renews it.',
    file: 'src/cluster/shard/replica/replica.ts',
    find: ' && !hasSeries(this.phase)',
    replace: '',
  },
  {
    name: 'packed-write-without-session',
    reason: 'The retry of a packed write is applied again.',
    file: 'src/cluster/node/routing/packed-writes.ts',
    find: 'changedCall(call, {})',
    replace: '{ ...call, session: null }',
  },
  {
    name: 'packed-write-in-database-0',
    reason: 'A packed write for another database is applied to database 0.',
    file: 'src/cluster/node/routing/packed-writes.ts',
    find: 'changedCall(call, {})',
    replace: '{ ...call, database: 0 }',
  },
  {
    name: 'packed-write-overtakes',
    reason: 'A packed write is applied before an earlier write of its connection that is being retried.',
    file: 'src/cluster/node/routing/packed-writes.ts',
    find: 'await ticket?.previous',
    replace: '',
  },
]
