/** One mutation for each safety rule of transactions across shards. */
import type { Mutation } from './mutations.ts'

const participant = 'src/core/commands/transactions/participant.ts'
const recovery = 'src/cluster/node/transactions/recovery.ts'

const all: readonly Mutation[] = [
  {
    name: 'piece-samples',
    reason: 'Each run of a piece draws for itself, so SPOP removes other members than it has returned.',
    file: 'src/core/commands/transactions/piece.ts',
    find: "{ kind: 'given', rowNames: operation.drawn ?? [] }",
    replace: "{ kind: 'sample' }",
  },
  {
    name: 'read-ignores-locks',
    reason: 'A read does not wait for a locked key, and misses a transaction that was acknowledged.',
    file: 'src/core/keyspace/transactions/locks.ts',
    find: 'if ((isExclusive || isHeldExclusively) &&',
    replace: 'if (isExclusive &&',
  },
  {
    name: 'shared-lock-admits-writes',
    reason: 'A key that a prepared transaction has read or guarded changes before the commit.',
    file: 'src/core/keyspace/transactions/locks.ts',
    find: 'if ((isExclusive || isHeldExclusively) &&',
    replace: 'if (isHeldExclusively &&',
  },
  {
    name: 'locks-not-reloaded',
    reason: 'A replica forgets its locks after a restart or a snapshot, and never applies their pieces.',
    file: participant,
    find: 'this.locks.reload(this.rows)',
    replace: '',
  },
  {
    name: 'abort-not-recorded',
    reason: 'A participant drops its piece, and a slow coordinator still commits.',
    file: participant,
    find: 'this.rows.put(row, outcome)',
    replace: '',
  },
  {
    name: 'commit-after-deadline',
    reason: 'A very slow coordinator commits after the record of its abort was removed.',
    file: participant,
    find: 'outcome !== undefined || this.isOver(id)',
    replace: 'outcome !== undefined',
  },
  {
    name: 'late-prepare-applied',
    reason: 'A duplicate of PREPARE that arrives after FINISH is applied a second time.',
    file: participant,
    find: "verdict === 'commit' && held.revision === revision",
    replace: "verdict === 'commit'",
  },
  {
    name: 'duplicate-prepare-replaces-piece',
    reason:
      'A duplicate of PREPARE changes the revision of the piece, which the primary shard then does not recognize.',
    file: participant,
    find: 'if (isRepeated) return responseOf([held.revision], replies)',
    replace: '',
  },
  {
    name: 'finish-at-later-time',
    reason: 'A key expires between PREPARE and FINISH, so the piece does not do what its replies said.',
    file: participant,
    find: 'runner.increments(piece, operation)\n        if (runner.endsIncrement',
    replace:
      'runner.increments({ ...piece, timeMs: this.keyspace.nowMs }, operation)\n        if (runner.endsIncrement',
  },
  {
    name: 'steps-ignore-session',
    reason: 'A large COMMIT that its session has already applied is applied again.',
    file: 'src/core/commands/machine/machine.ts',
    find: 'isNew ? yield* runAhead(command, args, this.participant) : command',
    replace: 'yield* runAhead(command, args, this.participant)',
  },
  {
    name: 'sweep-removes-locked-key',
    reason: 'The sweeper removes an expired key that a prepared piece still needs.',
    file: 'src/core/commands/server/sweep.ts',
    find: 'const rowsMax = ',
    // The sweep, its schedule and the general lock check each protect the key, so the mutation hides it from all of them.
    replace: 'Object.assign(keyspace.keys, { isLocked: () => false, onAccess: null }); const rowsMax = ',
  },
  {
    name: 'outcome-removed-early',
    reason:
      'The primary shard removes an outcome while a participant still has its piece, which is then aborted.',
    file: 'src/cluster/node/transactions/resolver.ts',
    find: "old.delete(id ?? '')",
    replace: 'void id',
  },
  {
    name: 'outcome-never-removed',
    reason: 'Outcomes accumulate forever.',
    file: participant,
    find: 'if (this.isOver(id) && !isNeeded(id)) this.rows.delete(prefixes.outcome + id)',
    replace: 'void id',
  },
  {
    name: 'lock-never-resolved',
    reason: 'The locks of a crashed coordinator stay forever.',
    file: 'src/cluster/node/transactions/resolver.ts',
    find: 'age.silentMs >= transactionLimits.abandonedMs',
    replace: 'false',
  },
  {
    name: 'unsent-commit-keeps-locks',
    reason:
      'A transaction whose COMMIT never reached its primary shard keeps keys in healthy shards locked for the whole outage.',
    file: 'src/cluster/node/transactions/next-steps.ts',
    find: "return { state: failed(outcome), finish: 'abort' }",
    replace: "return { state: failed(outcome), finish: 'resolve' }",
  },
  {
    name: 'unknown-commit-drops-pieces',
    reason:
      'A coordinator drops the pieces after a COMMIT without a response, and the transaction is half applied.',
    file: 'src/cluster/node/transactions/next-steps.ts',
    find: "? { state: { name: 'resolving', cause: outcome } }",
    replace: "? { state: failed(outcome), finish: 'abort' }",
  },
  {
    name: 'rejection-bypasses-session',
    reason: 'A retry reports a failed guard although an earlier attempt has committed or still will.',
    file: 'src/cluster/node/transactions/coordinator.ts',
    find: 'if (retried === null) throw error',
    replace: 'if (retried !== undefined) throw error',
  },
  {
    name: 'commit-without-session',
    reason: 'A retry at another node applies the transaction again.',
    file: 'src/cluster/node/transactions/attempt.ts',
    find: 'steps.call(this.primary, commit, args, this.transactionState, session)',
    replace: 'steps.call(this.primary, commit, args, this.transactionState, null)',
  },
  {
    name: 'trial-not-validated',
    reason: 'LMOVE or RENAME commits what it computed from a stale replica.',
    file: 'src/cluster/node/transactions/coordinator.ts',
    find: 'equalBytes(bytes, trial.pieces.get(shard)!.expected)',
    replace: 'true',
  },
  {
    name: 'read-not-validated',
    reason: 'MGET returns the shards as of different moments.',
    file: 'src/cluster/node/transactions/snapshot.ts',
    find: 'if (changed === 1) isConsistent = false',
    replace: '',
  },
  {
    name: 'earlier-step-replaces-piece',
    reason: 'A delayed request that only locks keys replaces the prepared piece, whose writes are then lost.',
    file: participant,
    find: 'held !== undefined && held.step > step',
    replace: 'held !== undefined && held.step < 0',
  },
  {
    name: 'late-release-drops-piece',
    reason: 'A delayed release drops the piece that was prepared after it.',
    file: participant,
    find: "verdict === 'release' && held.revision !== revision",
    replace: "verdict === 'release' && held.revision < 0",
  },
  {
    name: 'read-misses-expiry',
    reason: 'A read of several shards does not notice that a key has expired since it started.',
    file: participant,
    find: 'expiresWithin(headers, key, sinceMs, nowMs)',
    replace: 'expiresWithin(headers, key, nowMs, nowMs)',
  },
  {
    name: 'read-misses-swept-field',
    reason: 'A read of several shards does not notice that a sweep has removed a field since it started.',
    file: participant,
    find: '(value === null || this.isSweep)',
    replace: 'value === null',
  },
  {
    name: 'read-misses-field-expiry',
    reason: 'A read of several shards does not notice that a field has expired since it started.',
    file: 'src/core/keyspace/transactions/versions.ts',
    find: 'header.expiringFields === 0',
    replace: 'header.expiringFields >= 0',
  },
  {
    name: 'read-misses-deletion',
    reason: 'MGET or EXISTS does not notice that a key was deleted while it read other shards.',
    file: participant,
    find: 'this.removals.note(row, this.keyspace.revision)',
    replace: 'void row',
  },
  {
    name: 'missing-piece-accepted-later',
    reason: 'A coordinator acknowledges a parallel commit that a resolver has aborted for lack of a piece.',
    file: participant,
    find: 'step === pieceSteps.parallel && this.hasEnded(id)',
    replace: 'step === pieceSteps.parallel && this.isOver(id)',
  },
  {
    name: 'recovery-commits-without-piece',
    reason: 'A resolver commits a parallel commit of which one shard has no piece.',
    file: recovery,
    find: 'isCommitted ? response.result : aborted',
    replace: 'isCommitted ? response.result : { isCommitted: true, participants }',
  },
  {
    name: 'recovery-aborts-complete-commit',
    reason: 'A resolver aborts a parallel commit that has all its pieces and was acknowledged.',
    file: recovery,
    find: 'resolve(applied({ isCommitted: true, participants }))',
    replace: 'resolve(applied(aborted))',
  },
  {
    name: 'early-finish-leaves-no-record',
    reason:
      'A piece is applied before the primary shard has the outcome, and a resolver then takes it for missing.',
    file: 'src/cluster/node/transactions/finisher.ts',
    find: 'isRecorded ? undefined : participants',
    replace: 'isRecorded || shard !== primary ? undefined : participants',
  },
  {
    name: 'resolver-leaves-no-record',
    reason: 'A PREPARE that is sent again after a resolver has applied its piece is committed a second time.',
    file: 'src/cluster/node/transactions/resolver.ts',
    find: 'revision > 0 && step !== pieceSteps.piece',
    replace: 'revision < 0 && step !== pieceSteps.piece',
  },
  {
    name: 'parallel-failure-drops-pieces',
    reason: 'A coordinator drops the pieces of a parallel commit that a resolver has committed.',
    file: 'src/cluster/node/transactions/next-steps.ts',
    find: "return { state: { name: 'resolving', cause } }",
    replace: 'return abortBeforeCommit(cause)',
  },
  {
    name: 'abort-forgotten-before-piece',
    reason:
      'The abort of a parallel commit is removed while all its pieces remain, so a resolver commits it.',
    file: participant,
    find: '&& !isNeeded(id)',
    replace: '',
  },
  {
    name: 'parallel-trial-not-validated',
    reason: 'A parallel commit applies what its trial has computed from a stale replica.',
    file: participant,
    find: 'expected.length > 0 && !equalBytes(expected, replies)',
    replace: 'expected.length < 0',
  },
  {
    name: 'blind-piece-ignores-locks',
    reason: 'A piece of plain writes is prepared although another transaction has locked its keys.',
    file: participant,
    find: 'for (const key of accessed.keys()) this.locks.check(key, !isDry, id)',
    replace: '',
  },
  {
    name: 'backup-misses-transaction',
    reason:
      'A backup without a barrier has a transfer in the shards that it copied later, and not in the others.',
    file: 'src/backup/dump/transactions.ts',
    find: 'startRevision !== null && lastTransactedIn(rows) > startRevision',
    replace: 'false',
  },
  {
    name: 'backup-ignores-prepared-piece',
    reason:
      'A backup has a committed transfer at the primary shard, and not in the shard that has yet to apply it.',
    file: 'src/backup/dump/transactions.ts',
    find: 'if (writes.length > 0) return true',
    replace: 'void writes',
  },
]

export const transactionMutations = all.map(mutation => ({ ...mutation, needsTransactions: true }))
