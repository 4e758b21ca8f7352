import { archiveMutations } from './archive-mutations.ts'
import { catchUpMutations } from './catch-up-mutations.ts'
import { doublingMutations } from './doubling-mutations.ts'
import { effectsMutations } from './effects-mutations.ts'
import { evictionMutations } from './eviction-mutations.ts'
import { exactlyOnceMutations } from './exactly-once-mutations.ts'
import { failoverMutations } from './failover-mutations.ts'
import { imageMutations } from './image-mutations.ts'
import { kafkaGroupMutations } from './kafka-group-mutations.ts'
import { mixMutations } from './mix-mutations.ts'
import { pipelineMutations } from './pipeline-mutations.ts'
import { producerMutations } from './producer-mutations.ts'
import { rollbackMutations } from './rollback-mutations.ts'
import { rowMutations } from './row-mutations.ts'
import { transactionMutations } from './transaction-mutations.ts'

/**
 * Mutations: one-line bugs in the real source that the simulator must catch. `find` must occur exactly once in `file`, which
 * mutations.test.ts checks.
 */
export interface Mutation {
  readonly name: string
  /** The bug and its consequence. */
  readonly reason: string
  readonly file: string
  readonly find: string
  readonly replace: string
  /** Whether only the seeds about transactions across shards can catch it. */
  readonly needsTransactions?: boolean
  /** Only the seeds that double the shards can catch it. */
  readonly needsDoubling?: true
  /** Only the seeds that list keys can catch it. */
  readonly needsLists?: true
}

export const mutations: readonly Mutation[] = [
  ...transactionMutations,
  ...rollbackMutations,
  ...catchUpMutations,
  ...imageMutations,
  ...rowMutations,
  ...evictionMutations,
  ...effectsMutations,
  ...pipelineMutations,
  ...doublingMutations,
  ...kafkaGroupMutations,
  ...producerMutations,
  ...exactlyOnceMutations,
  ...mixMutations,
  ...archiveMutations,
  ...failoverMutations,
  // --- Geo objects ------------------------------------------------------------------------------------------------------
  {
    name: 'moved-thing-stays-behind',
    reason: 'A moved object keeps its old cell row: an area query returns it twice, or at its old position.',
    file: 'src/core/keyspace/geo/objects.ts',
    find: 'if (oldCell !== cell) rows.delete(oldCell)',
    replace: '',
  },
  {
    name: 'area-forgets-its-moment',
    reason:
      'Old values are not retained during a paged query, so its pages reflect different points in time.',
    file: 'src/core/keyspace/geo/objects.ts',
    find: 'this.views.note(namespace, id, value, this.keys.logNowMs)',
    replace: '',
  },
  {
    name: 'deleted-thing-stays-in-fence',
    reason: 'Deletion and expiry emit no exit event, so a consumer believes that the object is still inside.',
    file: 'src/core/keyspace/geo/objects.ts',
    find: 'this.fences.changed(namespace, id, object, null)',
    replace: '',
  },
  {
    name: 'fence-forgets-where-things-were',
    reason: 'An object that moves within a fence emits an enter event on every move.',
    file: 'src/core/keyspace/geo/fences.ts',
    find: "stays ? 'inside' : 'enter'",
    replace: "'enter'",
  },
  {
    name: 'expired-thing-leaves-unnoticed',
    reason: 'An object expires, and no fence emits an exit event.',
    file: 'src/core/keyspace/geo/fences.ts',
    find: "if (isOver) this.emit(fence, 'exit', id, old.position, old.expiresAtMs!)",
    replace: '',
  },
  {
    name: 'leaving-is-no-exit',
    reason: 'An object that moves out of a fence is not reported.',
    file: 'src/core/keyspace/geo/fences.ts',
    find: "else if (stays) this.emit(fence, 'exit', id, position ?? old.position, logNowMs)",
    replace: '',
  },
  {
    name: 'expired-thing-is-still-inside',
    reason:
      'An expired object that is saved again exits the fence, and is then reported as moving within it.',
    file: 'src/core/keyspace/geo/fences.ts',
    find: 'const stays = was && !isOver',
    replace: 'const stays = was',
  },
  {
    name: 'fence-ignores-who-is-there',
    reason: 'A fence that should start with the objects already inside it starts empty.',
    file: 'src/core/keyspace/geo/fences.ts',
    find: "after: isInitial ? '' : null",
    replace: 'after: null',
  },
  {
    name: 'old-fences-replace-new',
    reason: 'A delayed list of fences replaces a newer one, which deletes fences and their events.',
    file: 'src/core/keyspace/geo/fences.ts',
    find: 'if (version <= this.version) return',
    replace: '',
  },
  {
    name: 'old-expiry-outlives-save',
    reason: 'An object that is saved again without an expiry is deleted at its old expiry time.',
    file: 'src/core/keyspace/geo/objects.ts',
    find: 'if (old.expiresAtMs !== null && old.expiresAtMs !== expiresAtMs)',
    replace: 'if (false)',
  },
  {
    name: 'edge-is-outside',
    reason: 'An area excludes the points on its eastern edge.',
    file: 'src/core/geometry/area.ts',
    find: 'longitude >= west && longitude <= east\n}',
    replace: 'longitude >= west && longitude < east\n}',
  },
  {
    name: 'box-ends-at-antimeridian',
    reason: 'An area that crosses the antimeridian covers only its western part.',
    file: 'src/core/geometry/area.ts',
    find: '{ west: -180, east },',
    replace: '',
  },
  {
    name: 'polygon-without-edges',
    reason: 'A point on the edge of a polygon is inside or outside, depending on which edge it is.',
    file: 'src/core/geometry/area.ts',
    find: 'if (side === 0 && isBeside) return true',
    replace: '',
  },
  {
    name: 'circle-searched-in-part',
    reason: 'The cells searched for a circle do not cover its full width.',
    file: 'src/core/geometry/area.ts',
    find: 'const side = width * (1 + slackDegrees)',
    replace: 'const side = width / 2',
  },
  {
    name: 'area-without-its-rim',
    reason: 'The search skips cells that an area covers only partly.',
    file: 'src/core/geometry/cover.ts',
    find: 'next.forEach(take)',
    replace: '',
  },
  {
    name: 'page-repeats-its-last',
    reason: 'A page of results repeats the last object of the previous page.',
    file: 'src/core/keyspace/geo/objects.ts',
    find: 'if (after !== null && id <= after) continue\n        const',
    replace: 'if (after !== null && id < after) continue\n        const',
  },
  {
    name: 'nearest-by-shard',
    reason:
      'Nearest objects are returned shard by shard: the order is wrong, and a limit drops nearer objects.',
    file: 'src/core/commands/geo/geo-nearest.ts',
    find: 'order.sort(byDistance)',
    replace: '',
  },

  // --- Backups ----------------------------------------------------------------------------------------------------------
  {
    name: 'copy-of-earlier-checkpoint',
    reason: 'A backup uses the existing checkpoint, so it lacks the writes acknowledged since then.',
    file: 'src/cluster/node/backup/shard-copies.ts',
    find: 'const index = await confirmedIndex(this.options, replica, this.options.timeoutMsMax)\n    await this.options.host.checkpointer.cover(replica, index)',
    replace: '',
  },
  {
    name: 'restored-over-what-is-there',
    reason: 'A repeated restore appends to the keys that it already wrote, which duplicates their elements.',
    file: 'src/core/commands/keys/load.ts',
    find: "if (how === 'replace') keyspace.deleteKey(key)",
    replace: '',
  },

  // --- Elections ------------------------------------------------------------------------------------------------------
  {
    name: 'vote-not-persisted',
    reason: 'A voter that crashed votes again in the same term: two leaders (Raft §5.2).',
    file: 'src/cluster/shard/loop/ready.ts',
    find: 'message.term === 0 ? null : { term: message.term, vote: message.vote, commit: message.commit }',
    replace: 'message.term === 0 ? null : { term: message.term, vote: 0, commit: message.commit }',
  },
  {
    name: 'two-votes-a-term',
    reason: 'A voter votes for a second candidate in the same term.',
    file: 'src/core/raft/raft.ts',
    find: '(this.vote === none && this.leader === none) ||',
    replace: 'this.leader === none ||',
  },
  {
    name: 'up-to-date-by-and',
    reason:
      'A candidate needs both a later last term and a longer log, so the only complete log may lose the election (§5.4.1).',
    file: 'src/core/raft/raft-log.ts',
    find: 'return lastTerm > term || (lastTerm === term && lastIndex >= this.lastIndex())',
    replace: 'return lastTerm >= term && lastIndex >= this.lastIndex()',
  },
  {
    name: 'longest-log-wins',
    reason: 'Only the length of a log counts: a long unacknowledged tail overwrites committed entries.',
    file: 'src/core/raft/raft-log.ts',
    find: 'return lastTerm > term || (lastTerm === term && lastIndex >= this.lastIndex())',
    replace: 'return lastIndex >= this.lastIndex()',
  },
  {
    name: 'lead-before-own-vote',
    reason:
      'A leader crashes before its own vote is durable, restarts in an older term and leads the same term twice.',
    file: 'src/core/raft/raft.ts',
    find: 'if (this.tracker.votes.get(this.id) !== true) return',
    replace: '',
  },
  {
    name: 'old-leader-accepted',
    reason: 'An append from a deposed leader is accepted as if it belonged to the current term (§5.1).',
    file: 'src/core/raft/raft.ts',
    find: '} else if (message.term !== 0 && message.term < this.term) {',
    replace: "} else if (message.term !== 0 && message.term < this.term && message.kind !== 'MsgApp') {",
  },
  {
    name: 'joint-vote-by-half',
    reason: 'In a joint configuration the incoming voters elect alone (§6).',
    file: 'src/core/raft/quorum.ts',
    find: 'if (one === two) return one',
    replace: 'return one',
  },
  {
    name: 'pre-votes-elect',
    reason: 'Pre-votes are not cleared before the election, so they count as real votes (thesis §9.6).',
    file: 'src/core/raft/raft.ts',
    find: '    this.tracker.resetVotes()\n    const last',
    replace: '    const last',
  },
  {
    name: 'pre-vote-moves-vote',
    reason: 'Responding to a pre-vote overwrites the vote cast in this term, so the voter votes twice.',
    file: 'src/core/raft/raft.ts',
    find: '      if (!isPreVote) {\n        this.electionElapsed = 0',
    replace: '      {\n        this.electionElapsed = 0',
  },
  {
    name: 'campaign-over-change',
    reason:
      'A replica campaigns in a configuration that a committed change has replaced: two majorities may not overlap.',
    file: 'src/core/raft/raft.ts',
    find: '    if (this.hasUnappliedConfChange()) return\n    this.startCampaign(kind)',
    replace: '    this.startCampaign(kind)',
  },

  // --- Replication ----------------------------------------------------------------------------------------------------
  {
    name: 'acknowledge-before-sync',
    reason: 'Votes and acknowledgments are sent before the state that they promise is durable.',
    file: 'src/core/raft/raft.ts',
    find: 'this.messagesAfterAppend.push(message)',
    replace: 'this.messages.push(message)',
  },
  {
    name: 'commit-older-terms',
    reason:
      'An entry of an earlier term is committed by counting (§5.4.2, figure 8): another leader may still overwrite it.',
    file: 'src/core/raft/raft.ts',
    find: 'if (index <= this.log.committed || !this.log.matchTerm(index, this.term)) return false',
    replace: 'if (index <= this.log.committed) return false',
  },
  {
    name: 'commit-past-quorum',
    reason: 'An entry commits with one replica fewer than a majority.',
    file: 'src/core/raft/quorum.ts',
    find: 'return scratch[count - quorumOf(voters)]!',
    replace: 'return scratch[Math.min(count - 1, count - quorumOf(voters) + 1)]!',
  },
  {
    name: 'joint-commit-by-half',
    reason: 'In a joint configuration the incoming voters commit alone (§6).',
    file: 'src/core/raft/quorum.ts',
    find: 'return Math.min(majorityIndex(voters, acked), majorityIndex(outgoing, acked))',
    replace: 'return majorityIndex(voters, acked)',
  },
  {
    name: 'late-append-truncates',
    reason:
      'A delayed, shorter append truncates the acknowledged entries after it (§5.3: only a conflict truncates).',
    file: 'src/core/raft/raft-log.ts',
    find: 'if (this.matchTerm(entry.index, entry.term)) continue',
    replace: 'if (entry.index <= this.committed) continue',
  },
  {
    name: 'commit-of-refused-append',
    reason:
      'The commit index of a rejected append is accepted, so entries that the leader does not have count as committed.',
    file: 'src/core/raft/raft-log.ts',
    find: 'if (!this.matchTerm(index, term)) return null',
    replace:
      'if (!this.matchTerm(index, term)) { this.commitTo(Math.min(committedByLeader, this.lastIndex())); return null }',
  },
  {
    name: 'no-consistency-check',
    reason:
      'An append is accepted without a check of the entry before it: logs with the same end differ in the middle (§5.3).',
    file: 'src/core/raft/raft-log.ts',
    find: 'if (!this.matchTerm(index, term)) return null',
    replace: 'if (index > this.lastIndex()) return null',
  },
  {
    name: 'heartbeat-commits-what-is-missing',
    reason: 'A heartbeat carries a commit index beyond what the follower has acknowledged.',
    file: 'src/core/raft/raft.ts',
    find: 'message.commit = Math.min(this.tracker.progress.get(id)!.match, this.log.committed)',
    replace: 'message.commit = this.log.committed',
  },
  {
    name: 'commit-of-what-is-missing',
    reason: 'A commit is announced to a replica that may not have the entry.',
    file: 'src/core/raft/raft.ts',
    find: 'const commit = Math.min(progress.match, this.log.committed)',
    replace: 'const commit = this.log.committed',
  },
  {
    name: 'storage-ack-of-any-term',
    reason: 'The acknowledgment of an overwritten entry counts for its replacement.',
    file: 'src/core/raft/raft.ts',
    find: '// Snapshots are not affected: they hold only committed entries, which cannot be replaced.',
    replace: 'this.log.unstable.stableTo(message.index, this.log.term(message.index) ?? 0)',
  },
  {
    name: 'apply-before-durable',
    reason:
      'Entries are applied before they are in the journal: after a crash, the rows are ahead of the log.',
    file: 'src/core/raft/raft-log.ts',
    find: 'return Math.min(this.committed, this.unstable.offset - 1)',
    replace: 'return this.committed',
  },
  {
    name: 'match-outlives-leadership',
    reason:
      'A re-elected leader trusts the acknowledgments of its earlier term, although those entries were overwritten since.',
    file: 'src/core/raft/raft.ts',
    find: 'if (id === this.id) progress.match = last',
    replace: 'progress.match = id === this.id ? last : this.tracker.progress.get(id)!.match',
  },
  {
    name: 'leader-counts-unwritten',
    reason: 'A leader counts its own copy of an entry before it is on its disk (thesis §10.2.1).',
    file: 'src/core/raft/raft.ts',
    find: '    this.sendAfterAppend(ack)',
    replace: '    this.messages.push(ack)',
  },
  {
    name: 'answer-before-write-ends',
    reason: 'A duplicate append is acknowledged immediately, while its entries are still being written.',
    file: 'src/cluster/shard/loop/ready.ts',
    find: 'const isDurable = !isUpdate && !journal.isPending(replica.id)',
    replace: 'const isDurable = !isUpdate && !journal.isQueued(replica.id)',
  },

  // --- Configurations and moves ---------------------------------------------------------------------------------------
  {
    name: 'two-changes-at-once',
    reason: 'A second configuration change is proposed while the first is in progress (thesis §4.1).',
    file: 'src/core/raft/raft.ts',
    find: "if (this.pendingConfIndex > this.log.applied) return 'confChangePending'",
    replace: '',
  },
  {
    name: 'configuration-applied-twice',
    reason: 'A committed change takes effect twice: a joint configuration is entered from itself.',
    file: 'src/cluster/shard/replica/replica.ts',
    find: 'const confState = this.raft.applyConfChange(change)',
    replace: 'this.raft.applyConfChange(change); const confState = this.raft.applyConfChange(change)',
  },
  {
    name: 'old-configuration-after-restart',
    reason: 'A restarted replica uses its initial configuration instead of the one in its checkpoint.',
    file: 'src/cluster/shard/replica/configuration.ts',
    find: 'const configuration = isForced ? noted : saved',
    replace: 'const configuration = noted',
  },
  {
    name: 'replica-id-reused',
    reason: 'The cluster metadata assigns the same ID twice.',
    file: 'src/core/metadata/commands.ts',
    find: 'storeCluster(keyspace, { ...cluster, nextReplica, nextOperation: cluster.nextOperation + 1 })',
    replace: 'storeCluster(keyspace, { ...cluster, nextOperation: cluster.nextOperation + 1 })',
  },
  {
    name: 'delete-before-move-confirmed',
    reason: 'A replica deletes its rows as soon as the placement omits it, before the group has removed it.',
    file: 'src/core/metadata/metadata.ts',
    find: 'if (record === undefined || record.voters.some(member => member.replica === replica)) return false',
    replace:
      'if (record === undefined) return false; if (record.operation !== null) return ![...record.operation.voters, ...record.operation.learners].some(each => each.replica === replica)',
  },
  {
    name: 'absent-learner-never-created',
    reason:
      'A node that was down while it got a learner never creates it, so the shard has one copy too few.',
    file: 'src/cluster/node/control/controller.ts',
    find: 'operation === null ? learners :',
    replace: 'operation === null ? [] :',
  },
  {
    name: 'lost-replica-created-again',
    reason: 'A node that has lost its directory creates a voter again, empty and under its old ID.',
    file: 'src/cluster/node/control/controller.ts',
    find: ' || unfit.includes(replica)) continue',
    replace: ') continue',
  },
  {
    name: 'promote-unconfirmed',
    reason: 'A learner becomes a voter when it has responded, although it has no entry of a short log.',
    file: 'src/cluster/node/control/controller.ts',
    find: "syncOf(leader, member) === 'in_sync'",
    replace: "syncOf(leader, member) !== 'behind'",
  },
  {
    name: 'waiting-write-overtakes',
    reason:
      'A write that waits at the leader is applied before the retry of an earlier one that Raft has dropped.',
    file: 'src/cluster/node/routing/call-order.ts',
    find: 'this.queue.retries++',
    replace: '',
  },
  {
    name: 'promote-who-lags',
    reason:
      'A learner becomes a voter before it has the log: after a joint change, no quorum may have everything.',
    file: 'src/cluster/node/control/next-step.ts',
    find: 'if (late !== undefined) return {',
    replace: 'if (late === null) return {',
  },
  {
    name: 'change-without-joint',
    reason:
      'A change of several voters skips the joint configuration: the old and new majorities may not overlap (§6).',
    file: 'src/core/raft/confchange.ts',
    find: '  for (const id of tracker.config.voters) next.outgoing.add(id)\n',
    replace: '\n',
  },
  {
    name: 'unknown-id-is-out',
    reason: 'A node with outdated cluster metadata mistakes a new replica for a removed one and deletes it.',
    file: 'src/core/metadata/metadata.ts',
    find: '  if (replica >= (record.forgottenFrom ?? metadata.nextReplica)) return false\n',
    replace: '',
  },
  {
    name: 'install-keeps-configuration',
    reason: 'A replica keeps its old configuration after it installs a snapshot.',
    file: 'src/cluster/shard/replica/replica.ts',
    find: '    this.configuration = decodeConfiguration(meta.configuration)\n    this.appliedIndex',
    replace: '    this.appliedIndex',
  },

  // --- The journal ----------------------------------------------------------------------------------------------------
  {
    name: 'commit-not-journaled',
    reason:
      'The commit index is not written with the entries: a restarted replica campaigns in an outdated configuration.',
    file: 'src/core/raft/raw-node.ts',
    find: 'append.commit = hardState.commit',
    replace: '',
  },
  {
    name: 'truncate-on-corruption',
    reason:
      'The log is truncated at the first invalid frame, as for a torn write: acknowledged entries are silently lost.',
    file: 'src/storage/journal/journal-recovery.ts',
    find: 'const rows = position + header.length <= bytes.length ? decodeRecords(bytes, header) : null',
    replace:
      'const rows = position + header.length <= bytes.length ? decodeRecords(bytes, header) : null; if (rows?.every(isIntact) !== true) return { frames, end: position, gapFrom: null, isTorn: true }',
  },
  {
    name: 'torn-tail-is-rot',
    reason: 'A torn last frame, never acknowledged, counts as corruption: every power loss costs replicas.',
    file: 'src/storage/journal/journal-recovery.ts',
    find: 'if (!lastFrame.isValid && lastScan.gapFrom === null && !lastScan.isTorn) {',
    replace: 'if (journalId < 0) {',
  },
  {
    name: 'seal-shares-page',
    reason: 'A seal is in the page of the frames that it protects, so the loss of that page goes unnoticed.',
    file: 'src/storage/journal/journal.ts',
    find: 'records.length === 0 && position % pageBytes === 0',
    replace: 'records.length === 0',
  },
  {
    name: 'entry-checksum-ignored',
    reason: 'An entry is returned although its checksum is wrong.',
    file: 'src/storage/journal/frame.ts',
    find: 'const isIntact = entryChecksum(entryData, incarnation, replica, first + i) === crc',
    replace: 'const isIntact = true',
  },
  {
    name: 'recycled-frame-accepted',
    reason: 'A frame from an earlier use of the file is replayed.',
    file: 'src/storage/journal/journal-recovery.ts',
    find: 'return isOurs ? header : null',
    replace: 'return header',
  },
  {
    name: 'copy-truncates',
    reason: 'An entry that was carried forward truncates the log when it is replayed.',
    file: 'src/storage/journal/journal-log.ts',
    find: 'replayCopy(record: Copy<StoredEntry>, segment: number): void {',
    replace:
      'replayCopy(record: Copy<StoredEntry>, segment: number): void { this.index.truncate(record.first + record.entries.length)',
  },
  {
    name: 'opening-frame-forgets-votes',
    reason: 'A new segment omits the votes, so they are lost with the old segment.',
    file: 'src/storage/journal/journal-log.ts',
    find: "kind: 'full',\n      replica,\n      hardState,",
    replace: "kind: 'full',\n      replica,\n      hardState: { ...hardState, vote: 0 },",
  },
  {
    name: 'segment-goes-with-entries',
    reason: 'A segment is reused while it has entries that are not checkpointed.',
    file: 'src/storage/journal/journal.ts',
    find: 'return Math.min(referenced?.number ?? Number.POSITIVE_INFINITY, this.files.current.number)',
    replace: 'return referenced === undefined ? this.files.current.number : this.files.current.number',
  },
  {
    name: 'failed-sync-tried-again',
    reason: 'A failed sync is repeated: the kernel reports success, and the pages are lost (fsyncgate).',
    file: 'src/storage/journal/journal.ts',
    find: 'this.isToBeTriedAgain(error, () => this.commit(frame))) return',
    // Repeats only the sync. Rewritten bytes would really be synced, and nothing would be lost.
    replace:
      'this.isToBeTriedAgain(error, () => this.commit(frame))) return; if (error !== null && frame.chunks.length > 0) return this.commit({ ...frame, chunks: [] })',
  },
  {
    name: 'batch-forgets-first-hard-state',
    reason:
      'When a batch holds two Readies and the second has no vote change, it erases the vote of the first.',
    file: 'src/cluster/shard/loop/journal-batch.ts',
    find: 'hardState: later.hardState ?? earlier.hardState,',
    replace: 'hardState: later.hardState,',
  },

  // --- Checkpoints and snapshots --------------------------------------------------------------------------------------
  {
    name: 'journal-dropped-before-checkpoint',
    reason: 'The journal drops applied entries before a checkpoint has them.',
    file: 'src/cluster/shard/upkeep/compactor.ts',
    find: 'return replica.state.checkpointed?.index ?? 0',
    replace: 'return replica.appliedIndex',
  },
  {
    name: 'frozen-rows-go-early',
    reason: 'The frozen rows are dropped before reads see the checkpoint: for a moment, neither has them.',
    file: 'src/storage/state/state.ts',
    find: 'this.frozen = frozen\n    this.memtable = new Memtable()',
    replace: 'this.memtable = new Memtable()',
  },
  {
    name: 'install-over-rows',
    reason: 'A snapshot is installed over existing rows: older rows stay visible.',
    file: 'src/storage/state/state.ts',
    find: 'replace(() => {\n        this.memtable = new Memtable()',
    replace: 'replace(() => {',
  },
  {
    name: 'install-keeps-key-index',
    reason:
      'The key index describes the rows from before a snapshot, so a SET miscounts keys or leaves an expiry behind.',
    file: 'src/storage/state/state.ts',
    find: 'this.keys.clear()\n        this.keys = new KeyIndex(this.indexBudget, false)',
    replace: '',
  },
  {
    name: 'key-index-complete-after-restart',
    reason: 'A restarted replica takes the keys that it has not written since for missing.',
    file: 'src/storage/state/state.ts',
    find: 'new KeyIndex(indexBudget, this.record === null)',
    replace: 'new KeyIndex(indexBudget, true)',
  },
  {
    name: 'full-key-index-stays-complete',
    reason: 'A key that did not fit in the index is taken for missing.',
    file: 'src/storage/state/caches/key-index.ts',
    find: 'this.scannedTo = null\n      const {',
    replace: 'const {',
  },
  {
    name: 'key-scan-ignores-memtable',
    reason:
      'The scan that completes the key index replaces what it knows with an older row from the checkpoint.',
    file: 'src/storage/state/state.ts',
    find: 'if (!this.isInMemtables(key)) ',
    replace: '',
  },
  {
    name: 'snapshot-forgets-sessions',
    reason: 'A snapshot lacks the sessions: a retried write is applied again after it.',
    file: 'test/storage/state/row-writer.ts',
    find: 'const row = Buffer',
    replace: "if (key[0] === 's') return; const row = Buffer",
  },
  {
    name: 'snapshot-stepped-before-pulled',
    reason: 'Raft treats a snapshot as installed before its rows have arrived.',
    file: 'src/cluster/shard/catch-up/snapshot-receiver.ts',
    find: 'void this.pull(replica, offer.node, incoming)',
    replace: 'void this.pull(replica, offer.node, incoming); replica.step(message)',
  },
  {
    name: 'install-keeps-clock',
    reason: 'A replica keeps its old log clock and revision after it installs a snapshot.',
    file: 'src/cluster/shard/replica/replica.ts',
    find: '    this.machine.reload()\n',
    replace: '',
  },
  {
    name: 'applied-over-snapshot',
    reason: 'Entries that were queued for apply are applied on top of a newer snapshot.',
    file: 'src/cluster/shard/replica/apply-queue.ts',
    find: 'of this.queue.splice(0))',
    replace: 'of this.queue.splice(0, 0))',
  },
  {
    name: 'entries-before-reset',
    reason:
      'Entries that arrive while a snapshot is installed are written before the log is reset, and the reset deletes them.',
    file: 'src/cluster/shard/loop/ready.ts',
    find: "const isForStorage = message.kind === 'MsgStorageAppend' || message.kind === 'MsgStorageApply'",
    replace: "const isForStorage = message.kind === 'MsgStorageApply'",
  },
  {
    name: 'passed-over-is-refused',
    reason:
      'A write whose entry was replaced by a snapshot is reported as rejected, although the snapshot may contain it.',
    file: 'src/cluster/shard/writes/writes.ts',
    find: '      abandon(entry.writes, reason)',
    replace:
      "if (reason.includes('snapshot')) reject(entry.writes, this.replica.notLeader()); else abandon(entry.writes, reason)",
  },

  // --- Quarantine -----------------------------------------------------------------------------------------------------
  {
    name: 'damaged-replica-speaks',
    reason: 'A replica that may have lost acknowledged entries continues to vote and to acknowledge.',
    file: 'src/cluster/shard/loop/recovery.ts',
    find: 'if (damaged !== null && damaged.to > applied.index + 1)',
    replace: 'if (damaged !== null && damaged.to < 0)',
  },
  {
    name: 'quarantine-forgotten',
    reason: 'A restart lifts the quarantine: the replica responds to heartbeats, votes and confirms reads.',
    file: 'src/cluster/shard/loop/recovery.ts',
    find: 'if (noted?.quarantined !== undefined) return noted.quarantined',
    replace: '',
  },
  {
    name: 'lost-entries-unnoticed',
    reason: 'A replica does not detect that it has lost entries that the leader relies on.',
    file: 'src/core/raft/raft.ts',
    find: "return (kind === 'MsgHeartbeat' || kind === 'MsgCommit') && commit > this.log.lastIndex()",
    replace: "return (kind === 'MsgHeartbeat' || kind === 'MsgCommit') && commit < 0",
  },

  // --- Reads, sessions, clocks ----------------------------------------------------------------------------------------
  {
    name: 'read-acks-outlive-their-term',
    reason:
      'Read IDs restart in each term of leadership, so responses from an earlier term count: a minority confirms a read.',
    file: 'src/core/raft/read-only.ts',
    find: '    this.acked.clear()\n',
    replace: '',
  },
  {
    name: 'read-without-confirmation',
    reason: 'A leader serves reads without confirming its leadership (thesis §6.4).',
    file: 'src/core/raft/raft.ts',
    find: "if (this.config.readOnly === 'leaseBased' || this.tracker.isSoleVoter(this.id)) {",
    replace: 'if (this.id !== none) {',
  },
  {
    name: 'read-before-first-commit',
    reason: 'A new leader serves reads before it knows the commit index of its predecessor (§8).',
    file: 'src/core/raft/raft.ts',
    find: 'if (!this.hasCommittedInTerm()) {',
    replace: 'if (this.id === none) {',
  },
  {
    name: 'round-ignores-terms',
    reason: 'A replica confirms a term that it has left, so a deposed leader serves reads.',
    file: 'src/cluster/shard/reads/read-rounds.ts',
    find: 'raft.term !== queries[at + 2] || raft.lead === 0',
    replace: 'raft.lead === 0',
  },
  {
    name: 'round-numbers-repeat',
    reason: 'A late response to a round of an earlier process confirms reads of this one.',
    file: 'src/cluster/shard/reads/read-rounds.ts',
    find: 'epoch === this.epoch ? this.rounds.get(number) : undefined',
    replace: 'this.rounds.get(number)',
  },
  {
    name: 'round-confirms-later-reads',
    reason: 'A round confirms reads that arrived after it had started.',
    file: 'src/cluster/shard/reads/read-rounds.ts',
    find: 'replica.reads.confirm(wave, index,',
    replace: 'replica.reads.confirm(replica.reads.lastWave, index,',
  },
  {
    name: 'joint-round-by-half',
    reason: 'In a joint configuration the incoming voters alone decide a round (§6).',
    file: 'src/core/raft/quorum.ts',
    find: 'votersOutgoing.length === 0 || isMajority(votersOutgoing, ids)',
    replace: 'true',
  },
  {
    name: 'round-before-first-commit',
    reason:
      'A round uses the commit index of a new leader, which may be behind that of its predecessor (§8).',
    file: 'src/core/raft/raw-node.ts',
    find: 'this.isLeader ? this.raft.knownCommit() : 0',
    replace: 'this.isLeader ? this.raft.log.committed : 0',
  },
  {
    name: 'follower-counts-own-configuration',
    reason: 'A follower counts a quorum of a configuration that its leader has replaced.',
    file: 'src/cluster/shard/reads/read-rounds.ts',
    find: 'if (confirmation !== null && confirmation.configurationIndex !== configuration.index) return false',
    replace: '',
  },
  {
    name: 'follower-reads-at-own-commit',
    reason: 'A follower serves a read at the commit index that it knows instead of that of the leader.',
    file: 'src/cluster/shard/reads/read-rounds.ts',
    find: 'query.index = confirmation.commit',
    replace: 'query.index = query.replica.raft.raft.log.committed',
  },
  {
    name: 'follower-ignores-leaders-clock',
    reason: 'A follower returns keys that have expired by the clock of the leader.',
    file: 'src/cluster/shard/reads/reads.ts',
    find: 'Math.max(leaderMs, machine.logClockMs)',
    replace: 'machine.logClockMs',
  },
  {
    name: 'read-before-applied',
    reason: 'A confirmed read is served before its index is applied.',
    file: 'src/cluster/shard/reads/reads.ts',
    find: 'this.confirmed[0]!.index <= appliedIndex',
    replace: 'true',
  },
  {
    name: 'stale-read-after-restart',
    reason: 'After a restart, a replica serves stale reads from older rows than before.',
    file: 'src/cluster/shard/reads/stale-reads.ts',
    find: 'return isReplayed && this.freshFrom !== null && appliedIndex >= this.freshFrom',
    replace: 'return true',
  },
  {
    name: 'wrong-entry-acknowledged',
    reason: 'A write is reported as successful when another leader’s entry is applied at its index.',
    file: 'src/cluster/shard/writes/writes.ts',
    find: 'waiting.term !== entry.term || ',
    replace: '',
  },
  {
    name: 'batch-shares-revision',
    reason:
      'The writes of one entry get the same revision, so a watch or a compare-and-set cannot tell them apart.',
    file: 'src/core/commands/machine/machine.ts',
    find: 'index + this.raised + i',
    replace: 'index + this.raised',
  },
  {
    name: 'batch-revisions-not-stored',
    reason:
      'A restarted replica forgets the revisions that batches have used, and numbers later writes differently.',
    file: 'src/core/commands/machine/machine.ts',
    find: 'writeCount(this.base, systemRows.raised, this.raised)',
    replace: '',
  },
  {
    name: 'batch-shares-result',
    reason: 'All writes of one entry get the result of the first.',
    file: 'src/cluster/shard/writes/writes.ts',
    find: 'settledOf(results[i]!)',
    replace: 'settledOf(results[0]!)',
  },
  {
    name: 'batch-overtakes-large-write',
    reason: 'A small write joins the batch in front of a large write that was sent before it.',
    file: 'src/cluster/shard/writes/entry-writer.ts',
    find: 'this.open = null\n      return data.length',
    replace: 'return data.length',
  },
  {
    name: 'one-sequence-instead-of-window',
    reason:
      'A session remembers only its last sequence number, so a delayed duplicate of an earlier write is applied again.',
    file: 'src/core/keyspace/sessions.ts',
    find: 'const below = lowerBound(row.sequences, row.mark)',
    replace: 'const below = lowerBound(row.sequences, use.sequence)',
  },
  {
    name: 'checkpoint-without-cached-sessions',
    reason:
      'A checkpoint lacks the sessions that changed in memory, so a retry is applied again after a restart.',
    file: 'src/cluster/shard/replica/replica.ts',
    find: '    this.machine.flush()\n',
    replace: '',
  },
  {
    name: 'install-keeps-cached-sessions',
    reason:
      'Sessions that are cached from before a snapshot hide its newer ones, so a retry is applied again.',
    file: 'src/core/commands/machine/machine.ts',
    find: 'this.keyspace.sessions.store.clear()',
    replace: '',
  },
  {
    name: 'sweep-misses-cached-sessions',
    reason: 'A sweep judges a session by its row, which lacks the latest writes, and removes it too early.',
    file: 'src/core/keyspace/sessions.ts',
    find: 'this.store.flush()',
    replace: '',
  },
  {
    name: 'stale-sequence-applied',
    reason:
      'A write below the acknowledged sequence number, whose reply has been discarded, is applied again.',
    file: 'src/core/keyspace/sessions.ts',
    find: 'if (use.sequence < mark)',
    replace: 'if (use.sequence < 0)',
  },
  {
    name: 'expire-by-own-clock',
    reason: 'Each replica decides expiry by its own clock, so the replicas diverge.',
    file: 'src/cluster/shard/replica/replica.ts',
    find: 'results = this.machine.applyEntry(entry.index, entry.data, entry.term)',
    replace:
      '{ Object.assign(this.machine, { clockMs: Math.max(this.machine.logClockMs, Math.floor(this.options.clock.wall())) }); results = this.machine.applyEntry(entry.index, entry.data, entry.term) }',
  },
  {
    name: 'stamp-by-any-clock',
    reason: 'One clock that is years ahead expires all keys.',
    file: 'src/cluster/shard/replica/replica.ts',
    find: 'return Number.isNaN(clusterMs) ? null : Math.max(this.machine.logClockMs, Math.floor(clusterMs))',
    replace:
      'return Number.isNaN(clusterMs) ? null : Math.max(this.machine.logClockMs, Math.floor(this.options.clock.wall()))',
  },
  {
    name: 'step-believed-at-once',
    reason:
      'Cluster time follows wall clock steps immediately: a one-minute jump of all clocks expires every TTL.',
    file: 'src/cluster/node/control/cluster-clock.ts',
    find: 'if (this.options.jumpMsMax !== 0 && nowMs - this.step.sinceMs < holdMs) return',
    replace: '',
  },
  {
    name: 'step-caught-up-slowly',
    reason:
      'After a lasting step of all clocks, cluster time runs fast instead of jumping, and so does every new TTL.',
    file: 'src/cluster/node/control/cluster-clock.ts',
    find: 'if (gap > stepMs) this.origin = walls',
    replace: 'if (gap > stepMs) this.origin = origin + passedMs',
  },
  {
    name: 'start-by-own-clock',
    reason: 'A starting node trusts its own clock instead of the time that the running nodes report.',
    file: 'src/cluster/node/control/cluster-clock.ts',
    find: 'if (running.length > 0) this.origin = this.preferOwn(median(running, running[0]!))',
    replace: 'if (running.length > 0) this.origin = this.ownWall',
  },
  {
    name: 'stale-read-of-expired',
    reason:
      'A replica of an idle shard returns long-expired keys to stale reads, because no entry has advanced its clock.',
    file: 'src/cluster/shard/reads/stale-reads.ts',
    find: 'let result = short.run(command, args, { wallNowMs: clusterMs, ...options })',
    replace: 'let result = short.run(command, args, { nowMs: 0, wallNowMs: null, database })',
  },
  {
    name: 'expired-without-clock-entry',
    reason:
      'A read returns keys that have expired by the leader’s clock until a write advances the log clock.',
    file: 'src/core/commands/machine/machine.ts',
    find: "return keyspace.clockWanted ? { kind: 'clock-wanted' } : result",
    replace: 'return result',
  },
  {
    name: 'tick-burst-after-stall',
    reason:
      'A stalled process runs all missed ticks at once, so it campaigns against a live leader or steps down.',
    file: 'src/cluster/shard/loop/host.ts',
    find: 'if (isTick) this.tickAll()',
    replace:
      'if (isTick) { const me = this as { lastTickMs?: number }; const nowMs = this.options.clock.now(); for (let n = Math.max(1, Math.round((nowMs - (me.lastTickMs ?? nowMs)) / 50)); n > 0; n--) this.tickAll(); me.lastTickMs = nowMs }',
  },
  {
    name: 'offset-left-out',
    reason: 'The end offset of a partition is one too high, which leaves a gap in the offsets.',
    file: 'src/core/keyspace/streams/partitions.ts',
    find: 'records.reduce((end, { count }) => end + count, found.end)',
    replace: 'records.reduce((end, { count }) => end + count, found.end + 1)',
  },
  {
    name: 'append-answered-with-its-end',
    reason: 'A producer gets the offset after its records instead of the first.',
    file: 'src/core/keyspace/streams/partitions.ts',
    find: '    return found.end\n',
    replace: '    return records.reduce((end, { count }) => end + count, found.end)\n',
  },
  {
    name: 'records-unsynced',
    reason: 'A checkpoint is durable before the records that its rows refer to.',
    file: 'src/storage/records/record-logs.ts',
    find: 'await settled(done => log.segments!.sync(done, directories))',
    replace: '',
  },
  {
    name: 'snapshot-forgets-records',
    reason: 'A snapshot has the rows of partitions, but not their records.',
    file: 'src/storage/state/state.ts',
    find: 'return logs?.files() ?? []',
    replace: 'return []',
  },
  {
    name: 'guard-ignored',
    reason: 'An atomic entry is applied although the condition of one of its commands is not met.',
    file: 'src/core/commands/machine/operations.ts',
    find: 'if (commands.length > 1 && isUnmet',
    replace: 'if (commands.length < 1 && isUnmet',
  },
  {
    name: 'time-in-files-only',
    reason:
      'A timestamp lookup searches only the files, not the records in memory, so the reader gets earlier records.',
    file: 'src/storage/records/record-logs.ts',
    find: 'waiting > 0 || segments === null',
    replace: 'segments === null',
  },
  {
    name: 'time-in-the-last-file',
    reason: 'A timestamp lookup searches only the newest file, so the reader misses records.',
    file: 'src/storage/log/segmented-log.ts',
    find: 'each => each.firstMs < timeMs',
    replace: '() => true',
  },
  {
    name: 'trim-goes-back',
    reason: 'Trimming to an offset that is already gone moves the start of a partition back.',
    file: 'src/core/keyspace/streams/partitions.ts',
    find: 'if (start <= found.start) return found.start',
    replace: 'if (start === found.start) return found.start',
  },
  {
    name: 'outdated-settings-followed',
    reason:
      "A shard applies a compaction that was planned before an acknowledged change of the stream's settings.",
    file: 'src/core/keyspace/streams/partitions.ts',
    find: 'return revision < readCount(this.keys.rows, settingsRow(stream))',
    replace: 'return revision + 1 < readCount(this.keys.rows, settingsRow(stream))',
  },
  {
    name: 'read-at-applied',
    reason: 'A new leader serves reads at its applied index instead of the commit index.',
    file: 'src/core/raft/raft.ts',
    find: 'this.readOnly.add(request, this.log.committed, this.id)',
    replace: 'this.readOnly.add(request, this.log.applied, this.id)',
  },
  {
    name: 'later-write-acknowledges-earlier',
    reason:
      'A session discards the replies to earlier writes when a later one arrives, so their retries are applied again.',
    file: 'src/core/keyspace/sessions.ts',
    find: 'const below = lowerBound(row.sequences, row.mark)',
    replace: 'const below = lowerBound(row.sequences, use.sequence)',
  },
  {
    name: 'read-joins-earlier-round',
    reason:
      'A read is confirmed by heartbeats sent before it arrived, although the leader may have been replaced since.',
    file: 'src/core/raft/read-only.ts',
    find: '    this.latest++\n',
    replace: '    if (this.waiting.length === 0) this.latest++\n',
  },
  {
    name: 'joint-read-by-half',
    reason: 'In a joint configuration the incoming voters confirm a read alone (§6).',
    file: 'src/core/raft/raft.ts',
    find: 'jointIndex(voters, votersOutgoing, this.readOnly)',
    replace: 'jointIndex(voters, votersOutgoing.slice(0, 0), this.readOnly)',
  },
  {
    name: 'mark-goes-back',
    reason:
      'A delayed write lowers the acknowledged sequence number of its session, so earlier writes are applied again.',
    file: 'src/core/keyspace/sessions.ts',
    find: 'row.mark = Math.max(row.mark, use.ackedBelow)',
    replace: 'row.mark = use.ackedBelow',
  },

  // --- Bounds ---------------------------------------------------------------------------------------------------------
  {
    name: 'uncommitted-unbounded',
    reason: 'A leader without a quorum accepts proposals until its memory is full.',
    file: 'src/core/raft/raft.ts',
    find: 'this.uncommittedBytes + bytes > this.config.maxUncommittedEntriesSize',
    replace: 'this.uncommittedBytes + bytes < 0',
  },
  {
    name: 'node-uncommitted-unbounded',
    reason: 'Each group limits its uncommitted bytes, but the node has no overall limit.',
    file: 'src/cluster/shard/loop/host.ts',
    find: 'bytesLeft -= raft.uncommittedBytes',
    replace: 'bytesLeft -= 0',
  },
  {
    name: 'window-of-bytes-ignored',
    reason: 'Appends to an unresponsive follower are limited by count, not by bytes.',
    file: 'src/core/raft/tracker.ts',
    find: 'return this.used === this.messagesMax || (this.bytesMax !== 0 && this.usedBytes >= this.bytesMax)',
    replace: 'return this.used === this.messagesMax',
  },
  {
    name: 'inbox-unbounded',
    reason: 'Messages to a stalled process accumulate without a limit.',
    file: 'src/cluster/shard/loop/host.ts',
    find: 'if (this.inbox.length >= this.limits.inboxMax) {',
    replace: 'if (this.inbox.length < 0) {',
  },
  {
    name: 'session-row-unbounded',
    reason: 'A client that acknowledges nothing makes its session keep every reply.',
    file: 'src/core/keyspace/sessions.ts',
    find: 'if (row.sequences.length - lowerBound(row.sequences, mark) >= limits.sessionSequencesMax)',
    replace: 'if (row.sequences.length < 0)',
  },
  {
    name: 'session-table-unbounded',
    reason: 'Every new client gets a session row for an hour, without a limit.',
    file: 'src/core/keyspace/sessions.ts',
    find: 'if (count >= originMax)',
    replace: 'if (count < 0)',
  },
  {
    name: 'receipts-unbounded',
    reason: 'Every idempotency key is kept for an hour, without a limit.',
    file: 'src/core/keyspace/receipts.ts',
    find: 'if (count > max)',
    replace: 'if (count < 0)',
  },
  {
    name: 'evicted-receipt-taken-for-new',
    reason: 'A retry whose receipt was evicted is applied again.',
    file: 'src/core/keyspace/receipts.ts',
    find: 'return rowOf(id, sequence) <= this.horizon',
    replace: 'return false',
  },
  {
    name: 'session-drops-its-receipts',
    reason:
      'A new session row does not adopt the receipt of the first write, so a retry of that write is applied again.',
    file: 'src/core/keyspace/sessions.ts',
    find: 'this.receipts.count === 0 ? [] : this.receipts.of(id)',
    replace: 'this.receipts.of(id).slice(0, 0)',
  },
  {
    name: 'session-forgets-lost-receipts',
    reason: 'A session row created after its receipt was evicted accepts the first write again.',
    file: 'src/core/keyspace/sessions.ts',
    find: 'if ((row.flags & flagReceiptsLost) !== 0 && mayHaveReceipt(use)) return receiptLost(this.rows)',
    replace: '',
  },
  {
    name: 'changes-unbounded',
    reason: 'The key changes retained for watches are never discarded.',
    file: 'src/core/keyspace/watch/changes.ts',
    find: 'if (this.bytes > this.bytesMax || this.next - this.first > this.changesMax) this.trim()',
    replace: '',
  },
  {
    name: 'memtable-unbounded',
    reason:
      'Checkpoints are due by age and number of entries only: with large values, the memtable grows without a limit.',
    file: 'src/cluster/shard/upkeep/checkpointer.ts',
    find: 'Math.max(bytes / memtableBytesMax, entries',
    replace: 'Math.max(0, entries',
  },

  // --- Addresses ------------------------------------------------------------------------------------------------------
  {
    name: 'address-behind-the-quorum',
    reason:
      'Addresses in the cluster metadata override those that nodes announce: after all addresses change, no quorum can form to update the metadata.',
    file: 'src/cluster/node/control/node-table.ts',
    find: 'return this.detector.view.member(node)?.peerAddress ?? this.addresses.get(node)?.peer ?? null',
    replace:
      'return this.metadata()?.nodes.find(each => each.nodeId === node)?.peerAddress ?? this.addresses.get(node)?.peer ?? null',
  },

  // --- Network partitions ---------------------------------------------------------------------------------------------
  {
    name: 'cut-leader-waited-for',
    reason:
      'A call in flight to a partitioned leader waits until its deadline, although a new leader has been elected.',
    file: 'src/cluster/node/routing/forwarded-calls.ts',
    find: 'if (isLost && (',
    replace: 'if (isElsewhere && isPartitioned && (',
  },
  {
    name: 'cut-off-and-silent',
    reason: 'A node that cannot reach a quorum blocks every call and reports itself as ready.',
    file: 'src/cluster/node/control/status.ts',
    find: 'return voters.length === 0 || responsive.length > voters.length / 2',
    replace: 'return voters.length >= 0 || responsive.length > voters.length / 2',
  },
  {
    name: 'given-up-is-undone',
    reason:
      'A write in flight to a partitioned leader is reported as rejected, and is applied when the connection recovers.',
    file: 'src/cluster/node/routing/forwarded-calls.ts',
    find: 'failureOf(outcomeUnknown(why))',
    replace: "failureOf(new RoundhouseError('NOT_READY', { why }))",
  },

  // --- Releases -------------------------------------------------------------------------------------------------------
  {
    name: 'unknown-entry-skipped',
    reason: 'A replica skips an entry that its release does not support, and diverges from the others.',
    file: 'src/cluster/shard/replica/replica.ts',
    find: "this.halt(error.message, error.code !== 'UNSUPPORTED_ENTRY')\n      return",
    replace: "if (error.code !== 'UNSUPPORTED_ENTRY') return this.halt(error.message)",
  },
  {
    name: 'level-of-the-newest',
    reason:
      'The feature level rises when one member supports it: the others stop at the first entry that they do not know.',
    file: 'src/core/metadata/feature-level.ts',
    find: 'return levels.length === 0 ? 1 : Math.min(...levels)',
    replace: 'return levels.length === 0 ? 1 : Math.max(...levels)',
  },
  {
    name: 'level-ignored',
    reason: 'A command of a new release is written while members run an old one.',
    file: 'src/core/metadata/feature-level.ts',
    find: 'if (needed <= level) return',
    replace: 'if (level > 0) return',
  },

  // --- Consumer groups ------------------------------------------------------------------------------------------------
  {
    name: 'fenced-commit-taken',
    reason: 'A consumer that stalled during a commit completes it after the partition has been reassigned.',
    file: 'src/core/keyspace/groups/groups.ts',
    find: 'if (generation < found.generation)',
    replace: 'if (generation < 0)',
  },
  {
    name: 'partition-given-early',
    reason: 'A partition is reassigned before its old owner has released it, so two consumers read it.',
    file: 'src/core/keyspace/groups/rebalance.ts',
    find: 'if (held.has(key)) target.awaits.set(key, partitions[index]!)',
    replace: 'if (held.size < 0) target.awaits.set(key, partitions[index]!)',
  },
  {
    name: 'offset-goes-back',
    reason: 'A late commit replaces a later one: records are consumed again.',
    file: 'src/core/keyspace/groups/groups.ts',
    find: 'if (committed === undefined || committed.offset < offset || isStart(committed))',
    replace: 'if (committed === undefined || committed.offset !== offset)',
  },
  {
    name: 'member-out-early',
    reason: 'The timeout of a consumer is counted from the wrong moment, and a healthy one is removed.',
    file: 'src/core/keyspace/groups/rebalancer.ts',
    find: 'const endsMs = Math.min(lastMs + timeoutMs,',
    replace: 'const endsMs = Math.min(lastMs + timeoutMs / 4,',
  },
  {
    name: 'generation-used-twice',
    reason: 'A group that was deleted and created again reuses generations: late commits are accepted.',
    file: 'src/core/keyspace/groups/store.ts',
    find: 'if (row.generation > highest)',
    replace: 'if (row.generation < 0)',
  },

  // --- The log of a node ----------------------------------------------------------------------------------------------
  {
    name: 'log-waited-for',
    reason:
      'A line that does not fit in the queue is written synchronously, so a blocked log stalls the node.',
    file: 'src/base/lib/log-writer.ts',
    find: 'this.dropped++',
    replace: 'this.dropped += 1 + this.sink.writeNow(new Uint8Array())',
  },
  {
    name: 'log-gap-miscounted',
    reason: 'Some lines lost to a full disk are not counted, so the log hides the loss.',
    file: 'src/base/lib/log-writer.ts',
    find: 'this.dropped++',
    replace: 'this.dropped = 1',
  },
  {
    name: 'unknown-old-session-taken',
    reason: 'An expired session is treated as new, so its writes are applied again.',
    file: 'src/core/keyspace/sessions.ts',
    find: 'if (-aheadMs >= limits.sessionIdleMs - limits.sessionAheadMs)',
    replace: 'if (logNowMs < 0)',
  },
  {
    name: 'late-write-is-refused',
    reason:
      'A write that is still in progress is reported as rejected, and its client sends it again as a new write.',
    file: 'src/cluster/shard/writes/writes.ts',
    find: 'abandon([write], ',
    replace: 'reject([write], this.replica.notLeader()); void (',
  },

  // --- Operator accidents ---------------------------------------------------------------------------------------------
  {
    name: 'committed-conflict-unreported',
    reason:
      'A follower whose committed entries the leader contradicts is never quarantined, and the loss is not reported.',
    file: 'src/core/raft/raft.ts',
    find: "if (conflict <= message.commit) return 'diverged'",
    replace: '',
  },
  {
    name: 'fingerprints-ignored',
    reason:
      'Two leaders of one term write different entries at the same index, and their logs are taken to match.',
    file: 'src/core/raft/raft-log.ts',
    find: 'return ownFingerprint !== 0 && ownFingerprint !== fingerprint',
    replace: 'return false',
  },
  {
    name: 'uncompared-entries-acknowledged',
    reason:
      'A follower with a longer log from another leader of the same term acknowledges it, and keeps its own entries.',
    file: 'src/core/raft/raft.ts',
    find: 'if (!response.reject) this.limitToCompared(response, message.index + message.entries.length)',
    replace: '',
  },
  {
    name: 'vote-despite-missing-commit',
    reason:
      'A candidate that lacks the committed entries of its voters wins, and the majority is quarantined.',
    file: 'src/core/raft/raft.ts',
    find: '!message.reject && !lacksCommit',
    replace: '!message.reject',
  },
  {
    name: 'diverged-data-discarded',
    reason:
      'A diverged replica is replaced before its rows are saved, which destroys the only copy of the lost writes.',
    file: 'src/cluster/node/control/controller.ts',
    find: 'if (replica.isDiverged) this.saveDiverged(metadata, replica)',
    replace: 'if (replica.isDiverged && replica.halted !== null) replica.abandonDiverged()',
  },
  {
    name: 'clone-gossips-at-once',
    reason:
      'A clone announces its address before checking for the original, and takes over its Raft traffic.',
    file: 'src/cluster/node/control/heartbeats.ts',
    find: "processGuard.mayAnnounce ? (membership.clusterId ?? '') : ''",
    replace: "membership.clusterId ?? ''",
  },
  {
    name: 'clone-outranks-original',
    reason: 'A clone that was never admitted wins against the running original.',
    file: 'src/cluster/node/control/process-guard.ts',
    find: 'Number(a.isAdmitted) - Number(b.isAdmitted) || ',
    replace: '',
  },
  {
    name: 'displaced-process-stays',
    reason: 'A process that was replaced during a partition keeps running beside its successor.',
    file: 'src/cluster/node/control/process-guard.ts',
    find: '!this.isAdmitted || compareVersions(known, self) > 0',
    replace: '!this.isAdmitted',
  },
  {
    name: 'own-address-unchecked',
    reason: 'A clone that advertises the address of the original keeps running.',
    file: 'src/cluster/node/control/process-guard.ts',
    find: 'void this.probe(self.peerAddress, 1)',
    replace: '',
  },
  {
    name: 'any-row-retracted',
    reason:
      'A row that is put and deleted between two checkpoints leaves no tombstone, so its checkpointed version reappears.',
    file: 'src/storage/state/state.ts',
    find: 'this.isOnlyInMemtable(key) && ',
    replace: '',
  },
  {
    name: 'last-rows-outlive-checkpoint',
    reason: 'Rows that a checkpoint has added after the last row of their namespace are taken for missing.',
    file: 'src/storage/state/state.ts',
    find: 'this.lastRows.clear()',
    replace: '',
  },
]
