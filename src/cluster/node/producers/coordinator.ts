/**
 * The coordinator of Kafka's transactions. It keeps nothing between calls, so any node serves any transactional ID. The states
 * are in keyspace/producers/transactional-ids.ts.
 *
 * Batches and offsets go straight to their shards, with the number of the transaction that was open when the ID was read. Ending the
 * transaction records that number at every participant, which then rejects whatever arrives late (KIP-890).
 */
import { descendantsOf, slotOf } from '../../../base/api/slot.ts'
import { hasCode, notReady, outcomeUnknown, RoundhouseError, reasonIn } from '../../../base/errors.ts'
import { type Bytes, fromUtf8, quote } from '../../../base/lib/bytes.ts'
import {
  addToTransaction,
  getId,
  initId,
  listIds,
  listProducers,
  stageOffsets,
} from '../../../core/commands/producers/producers.ts'
import { checkGroup } from '../../../core/commands/shared/groups.ts'
import type { CommitRequest, Outcome } from '../../../core/keyspace/groups/kafka/messages.ts'
import {
  checkOwner,
  checkProducer,
  epochOf,
  fenced,
  isSameEpoch,
  type ListPage,
  mayUse,
  type TransactionListing,
  type User,
} from '../../../core/keyspace/producers/requests.ts'
import {
  isUnfinished,
  type ProducerEpoch,
  type Transaction,
  type TransactionalId,
  type TransactionRef,
  transactionalLimits,
} from '../../../core/keyspace/producers/rows.ts'
import type { ProducerState } from '../../../core/keyspace/streams/producers.ts'
import type { StreamRecord } from '../../../core/metadata/metadata.ts'
import type { PartitionLocation } from '../../../core/metadata/partition-slots.ts'
import { Component } from '../part.ts'
import type { NodeContext } from '../routing/context.ts'
import { underOneCount } from '../routing/one-count.ts'
import type { StreamService } from '../streams/streams.ts'
import { type CallOptions, ProducerCalls, resultOf } from './calls.ts'
import { attemptsMax, awaitEnded, contended, fenceAndAbort, refOf, settle, tryEnd } from './ending.ts'
import type { Admission, InitOptions, ListOptions, Participants, Producer } from './ports.ts'

export interface ProducerCoordinatorOptions extends CallOptions, Pick<NodeContext, 'metadata'> {
  readonly streams: Pick<StreamService, 'newProducerId' | 'known' | 'list' | 'catchUp'>
}

/**
 * Every call may be repeated, through any node. Those that take a `Producer` throw TRANSACTION_FENCED, TRANSACTIONAL_ID_UNKNOWN,
 * TRANSACTION_STATE and DENIED.
 */
export type ProducerService = Omit<ProducerCoordinator, 'calls'>

export class ProducerCoordinator extends Component<ProducerCoordinatorOptions> {
  readonly calls = new ProducerCalls(this.options)

  /** Fences the earlier producers of the ID, and aborts their transaction. */
  async init({ id, timeoutMs, previous, user, confirm }: InitOptions): Promise<Producer> {
    const key = fromUtf8(id)
    for (let attempt = 0; attempt < attemptsMax; attempt++) {
      const seen = await this.describe(id, user)
      // A repeated request gets a further epoch. Reusing the first request's epoch would be unsafe if the two came from different
      // producers.
      if (seen && previous && !isSameEpoch(previous, seen) && !isSameEpoch(previous, seen.previous))
        throw fenced(key)
      const next = await this.nextEpoch(seen)
      const request = {
        seen: seen && epochOf(seen),
        next,
        previous: previous ? epochOf(previous) : null,
        timeoutMs,
        user,
      }
      await confirm?.()
      const row = await this.calls.run(initId, key, request)
      if (row === null) continue
      await settle(this.calls, key, row)
      return { id, ...next }
    }
    throw contended()
  }

  /** Starts a transaction if none is open. Returns its number, or null if an entry below `featureLevels.transactionNumbers` has replied. */
  async add(
    { id, producerId, epoch, user }: Producer,
    { partitions = [], groups = [] }: Participants,
  ): Promise<number | null> {
    // An invalid group name would later make the command that ends the transaction fail.
    for (const group of groups) checkGroup(addToTransaction.command, fromUtf8(group))
    const added = partitions.map(each => [each.id, each.partition, slotOf(each.key)] as const)
    return this.calls.run(addToTransaction, fromUtf8(id), {
      producerId,
      epoch,
      user,
      partitions: added,
      groups,
    })
  }

  /** Reads the open transaction, for the batches of one request. */
  async admit(producer: Producer): Promise<Admission> {
    const { partitions, number, deadlineMs } = (await this.openOf(producer)).transaction
    const added = new Set(partitions.map(([stream, partition]) => `${stream}/${partition}`))
    return (stream, partition) => {
      if (added.has(`${stream}/${partition}`)) return { id: producer.id, number, deadlineMs }
      throw invalidState(producer, 'the partition was not added to the transaction')
    }
  }

  /** `confirm` is as for `init`, and gets the open transaction. */
  async stageOffsets(
    producer: Producer,
    group: string,
    request: CommitRequest,
    confirm?: (transaction: Transaction) => Promise<void>,
  ): Promise<Outcome> {
    const { transaction, revision } = await this.openOf(producer)
    if (!transaction.groups.includes(group))
      throw invalidState(producer, 'the group was not added to the transaction')
    await this.abortIfRestoredOver(producer, transaction, request.offsets)
    await confirm?.(transaction)
    return this.calls.run(stageOffsets, fromUtf8(group), {
      ...request,
      id: producer.id,
      transaction: refOf(transaction),
      order: revision,
    })
  }

  /** Resolves once every partition and group shows the outcome. `confirm` is as for `init`, and gets the open transaction. */
  async end(
    producer: Producer,
    outcome: 'commit' | 'abort',
    confirm?: (transaction: Transaction) => Promise<void>,
  ): Promise<void> {
    const key = fromUtf8(producer.id)
    const ended = await this.decide(key, producer, outcome === 'commit', confirm)
    try {
      await awaitEnded(this.calls, key, ended)
    } catch (error) {
      if (!hasCode(error)) throw error
      throw outcomeUnknown(`a shard has not confirmed the ${outcome}: ${reasonIn(error)}`)
    }
  }

  /** Aborts the open transaction for an operator, and fences its producer. Returns false if none is open, or if it is not `only`. */
  async abort(id: string, only?: Pick<TransactionRef, 'producer' | 'number'>): Promise<boolean> {
    const row = await this.describe(id)
    if (row === null || !isUnfinished(row)) return false
    return fenceAndAbort(this.calls, fromUtf8(id), { ...(only ?? row.transaction!), isTimeout: false })
  }

  async describe(id: string, user?: User): Promise<TransactionalId | null> {
    const key = fromUtf8(id)
    const row = await this.calls.run(getId, key, {})
    checkOwner(key, row, user)
    return row
  }

  async list({ shards, isUnfinishedOnly = false, user }: ListOptions = {}): Promise<TransactionListing[]> {
    const { calls } = this
    // An ID that starts another transaction between two pages can be on both.
    const found = new Map<string, TransactionListing>()
    const first = calls.sharding()
    const given = [...(shards ?? new Array(first.shardCount).keys())]
    await underOneCount(calls, async ({ shardEpoch }) => {
      for (const shard of descendantsOf(given, shardEpoch - first.shardEpoch))
        for (let from: string | null = ''; from !== null; ) {
          const page: ListPage = await calls.run(listIds, calls.keyOfShard(shard), { from, isUnfinishedOnly })
          for (const each of page.listings) if (mayUse(each, user)) found.set(each.id, each)
          from = page.next
        }
    })
    return [...found.values()]
  }

  /** The idempotent and transactional producers that a partition remembers. If they are too many, the oldest are omitted. */
  async ofPartition(
    { key, id, partition }: PartitionLocation,
    countMax?: number,
  ): Promise<readonly ProducerState[]> {
    return this.calls.run(listProducers, key, { stream: id, partition, countMax })
  }

  private async nextEpoch(row: ProducerEpoch | null): Promise<ProducerEpoch> {
    if (row !== null && row.epoch + 1 < transactionalLimits.epochMax)
      return { producerId: row.producerId, epoch: row.epoch + 1 }
    return { producerId: await this.options.streams.newProducerId(), epoch: 0 }
  }

  private async openOf(producer: Producer): Promise<{ transaction: Transaction; revision: number }> {
    const key = fromUtf8(producer.id)
    const result = await this.calls.execute(getId.operation(key, {}))
    const { state, transaction } = checkProducer(key, resultOf(getId, result), producer)
    if (state !== 'Ongoing') throw invalidState(producer, 'no transaction is open')
    return { transaction: transaction!, revision: result.revision }
  }

  /** Returns the producer's transaction once it has this outcome. */
  private async decide(
    key: Bytes,
    producer: Producer,
    isCommit: boolean,
    confirm?: (transaction: Transaction) => Promise<void>,
  ): Promise<Transaction> {
    let number: number | undefined
    let unknown: Error | null = null
    for (let attempt = 0; attempt < attemptsMax; attempt++)
      try {
        const row = checkProducer(key, await this.calls.run(getId, key, {}), producer)
        const { state, transaction } = row
        number ??= transaction?.number
        // The producer may have repeated this request elsewhere and moved on. A retry here must not end its next transaction.
        if (transaction === null || transaction.number !== number)
          throw invalidState(producer, 'no transaction is open')
        if (state === (isCommit ? 'CompleteCommit' : 'CompleteAbort')) return transaction
        if (state !== 'Ongoing') throw invalidState(producer, `its state is ${state}`)
        if (isCommit) await this.abortIfRestoredOver(producer, transaction)
        // Every attempt confirms, because it may be the first whose read succeeded, and may have read the producer's next transaction.
        await confirm?.(transaction)
        if (await tryEnd(this.calls, key, row, isCommit)) return transaction
      } catch (error) {
        // One more attempt rides out an election. If that fails too, its error must not suggest that the first attempt had no effect.
        if (unknown !== null || !hasCode(error) || error.kind !== 'outcome_unknown') throw unknown ?? error
        unknown = error
      }
    throw unknown ?? contended()
  }

  /**
   * Aborts the transaction if a restore has replaced one of its topics. A deleted topic is skipped, as in Kafka. A restore, however,
   * discards only what the transaction has written so far, and the rest must not commit. Throws TRANSACTION_FENCED, NOT_READY.
   */
  private async abortIfRestoredOver(
    { id }: Producer,
    transaction: Transaction,
    offsets: CommitRequest['offsets'] = [],
  ): Promise<void> {
    const { streams } = this.options
    const used = new Set([
      ...transaction.partitions.map(([stream]) => stream),
      ...offsets.map(({ stream }) => stream),
    ])
    const isReplacement = ({ replacedId, createdMs }: StreamRecord) =>
      replacedId !== undefined && createdMs > transaction.startedMs
    // Stale metadata is safe here: if it misses that all of these streams were replaced, nothing of the transaction remains.
    if ([...used].map(stream => streams.known(stream)).every(each => each && !isReplacement(each))) return
    if (!(await streams.catchUp())) throw notReady('it cannot read the current list of streams')
    const isRestoredOver = streams
      .list()
      .some(each => used.has(each.replacedId ?? 0) || (used.has(each.id) && isReplacement(each)))
    if (isRestoredOver && (await this.abort(id, transaction)))
      throw fenced(fromUtf8(id), 'a restore has replaced a topic of its transaction')
  }
}

function invalidState({ id }: Producer, why: string): RoundhouseError {
  return new RoundhouseError('TRANSACTION_STATE', { id: quote(fromUtf8(id)), why })
}
