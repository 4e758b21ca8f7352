/** One mutation for each safety rule of transactions across shards. */
import type { Mutation } from './mutations.ts'

const participant = 'src/commands/transactions/participant.ts'

const all: readonly Mutation[] = [
  {
    name: 'read-ignores-locks',
    why: 'A read does not wait for a locked key, and misses a transaction that was acknowledged.',
    file: 'src/keyspace/transactions/locks.ts',
    find: 'if ((isExclusive || isHeldExclusively) &&',
    replace: 'if (isExclusive &&',
  },
  {
    name: 'shared-lock-admits-writes',
    why: 'A key that a prepared transaction has read or guarded changes before the commit.',
    file: 'src/keyspace/transactions/locks.ts',
    find: 'if ((isExclusive || isHeldExclusively) &&',
    replace: 'if (isHeldExclusively &&',
  },
  {
    name: 'locks-not-reloaded',
    why: 'A replica forgets its locks after a restart or a snapshot, and never applies their pieces.',
    file: participant,
    find: 'this.locks.reload(this.rows)',
    replace: '',
  },
  {
    name: 'abort-not-recorded',
    why: 'A participant drops its piece, and a slow coordinator still commits.',
    file: participant,
    find: 'if (known === undefined && !isOver) this.rows.put(row, outcome)',
    replace: '',
  },
  {
    name: 'commit-after-deadline',
    why: 'A very slow coordinator commits after the record of its abort was removed.',
    file: participant,
    find: 'outcome !== undefined || this.isOver(id)',
    replace: 'outcome !== undefined',
  },
  {
    name: 'late-prepare-applied',
    why: 'A duplicate of PREPARE that arrives after FINISH is applied a second time.',
    file: participant,
    find: "verdict === 'commit' && held.revision === revision &&",
    replace: "verdict === 'commit' &&",
  },
  {
    name: 'duplicate-prepare-replaces-piece',
    why: 'A duplicate of PREPARE changes the revision of the piece, which home then does not recognize.',
    file: participant,
    find: 'if (isRepeated) return responseOf([held.revision], replies)',
    replace: '',
  },
  {
    name: 'finish-at-later-time',
    why: 'A key expires between PREPARE and FINISH, so the piece does not do what its replies said.',
    file: participant,
    find: 'runner.run(piece, operation)\n      this.noteTransacted()',
    replace: 'runner.run({ ...piece, timeMs: this.keyspace.nowMs }, operation)\n      this.noteTransacted()',
  },
  {
    name: 'sweep-removes-locked-key',
    why: 'The sweeper removes an expired key that a prepared piece still needs.',
    file: 'src/keyspace/sweep.ts',
    find: "if ((kind === 'key' || kind === 'fields') && keys.isLocked(name)) continue",
    // Without the replacement, the general lock check would still reject the whole sweep.
    replace: 'if (keys.isLocked(name)) keys.onAccess = null',
  },
  {
    name: 'outcome-removed-early',
    why: 'Home removes an outcome while a participant still has its piece, which is then aborted.',
    file: 'src/node/transactions/resolver.ts',
    find: "old.delete(id ?? '')",
    replace: 'void id',
  },
  {
    name: 'outcome-never-removed',
    why: 'Outcomes accumulate forever.',
    file: participant,
    find: 'if (this.isOver(id)) this.rows.delete(prefixes.outcome + id)',
    replace: 'void id',
  },
  {
    name: 'lock-never-resolved',
    why: 'The locks of a crashed coordinator stay forever.',
    file: 'src/node/transactions/resolver.ts',
    find: 'nowMs - firstMs >= transactionLimits.abandonedMs',
    replace: 'false',
  },
  {
    name: 'rejection-bypasses-session',
    why: 'A retry reports a failed guard although an earlier attempt has committed or still will.',
    file: 'src/node/transactions/coordinator.ts',
    find: 'if (retried === null) throw error',
    replace: 'if (retried !== undefined) throw error',
  },
  {
    name: 'commit-without-session',
    why: 'A retry at another node applies the transaction again.',
    file: 'src/node/transactions/attempt.ts',
    find: 'steps.send(home, commit, args, progress.deadline, session)',
    replace: 'steps.send(home, commit, args, progress.deadline, null)',
  },
  {
    name: 'trial-not-validated',
    why: 'LMOVE or RENAME commits what it computed from a stale replica.',
    file: 'src/node/transactions/coordinator.ts',
    find: 'equalBytes(bytes, trial.pieces.get(shard)!.expected)',
    replace: 'true',
  },
  {
    name: 'read-not-validated',
    why: 'MGET returns the shards as of different moments.',
    file: 'src/node/transactions/snapshot.ts',
    find: 'if (changed === 1) isConsistent = false',
    replace: '',
  },
  {
    name: 'read-misses-deletion',
    why: 'MGET or EXISTS does not notice that a key was deleted while it read other shards.',
    file: participant,
    find: 'this.removals.note(row, this.keyspace.revision)',
    replace: 'void row',
  },
  {
    name: 'backup-misses-transaction',
    why: 'A backup without a barrier has a transfer in the shards that it copied later, and not in the others.',
    file: 'src/backup/dump/transactions.ts',
    find: 'startRevision !== null && lastTransactedIn(rows) > startRevision',
    replace: 'false',
  },
  {
    name: 'backup-ignores-prepared-piece',
    why: 'A backup has a committed transfer at home, and not in the shard that has yet to apply it.',
    file: 'src/backup/dump/transactions.ts',
    find: 'if (writes.length > 0) return true',
    replace: 'void writes',
  },
]

export const transactionMutations = all.map(mutation => ({ ...mutation, needsTransactions: true }))
