/**
 * The state machine of Kafka's transactional IDs (KIP-98). cluster/node/producers/coordinator.ts drives it.
 *
 * ```
 *    init            add              end
 *   ──────▶ Empty ───────▶ Ongoing ─────────▶ CompleteCommit, CompleteAbort ──▶ add or init, as from Empty
 *                             │                                    ▲
 *                             └─ init, fence ─▶ PrepareAbort ─ end ┘
 * ```
 *
 * Invariant: a partition or group has something open for a producer only while it is listed in an unfinished transaction here.
 * It is listed before it accepts anything, and `end` is applied atomically with the end at everything that is listed.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, fromLatin1, fromUtf8, toLatin1, toUtf8 } from '../../../base/lib/bytes.ts'
import type { Keys } from '../keys.ts'
import { emptyRow, endOf, numberKey, readCount, writeCount } from '../rows/rows.ts'
import { scaled } from '../scale.ts'
import { expireEnded } from './ended.ts'
import {
  type AddRequest,
  checkProducer,
  type EndRequest,
  epochOf,
  type FenceRequest,
  type InitRequest,
  isSameEpoch,
  type ListPage,
  type ListRequest,
  type TransactionListing,
} from './requests.ts'
import {
  dueIn,
  isUnfinished,
  producerKeys,
  type Transaction,
  type TransactionalId,
  transactionalLimits,
} from './rows.ts'

/** It is not the ID itself, because a key may have the same name. */
export const transactionalIdLock = (id: Bytes): string => `\0transactional ID ${toLatin1(id)}`

export class TransactionalIds {
  private readonly keys: Keys

  constructor(keys: Keys) {
    this.keys = keys
  }

  get(id: Bytes): TransactionalId | null {
    this.keys.onAccess?.(transactionalIdLock(id))
    return this.load(toLatin1(id))
  }

  /** Starts an epoch, which fences every earlier producer. Returns null if the request is outdated. Throws TRANSACTIONS_FULL. */
  init(id: Bytes, { seen, next, previous, timeoutMs, user }: InitRequest): TransactionalId | null {
    const row = this.get(id)
    if (!isSameEpoch(row, seen)) return null
    if (row === null) this.reserve()
    return this.save(id, row, {
      ...epochOf(next),
      state: row !== null && isUnfinished(row) ? 'PrepareAbort' : 'Empty',
      previous,
      owner: row?.owner ?? user?.name ?? null,
      timeoutMs,
      transaction: row?.transaction ?? null,
    })
  }

  /**
   * Adds participants, starts a transaction if none is open, and returns its number. Throws TRANSACTIONS_FULL, and what
   * `checkProducer` throws.
   */
  add(id: Bytes, request: AddRequest): number {
    const row = checkProducer(id, this.get(id), request)
    const open = row.state === 'Ongoing' ? row.transaction! : this.nextTransaction(row)
    const all = [...open.partitions, ...request.partitions]
    const partitions = [...new Map(all.map(each => [`${each[0]}/${each[1]}`, each])).values()]
    const groups = [...new Set([...open.groups, ...request.groups])]
    const { partitionsMax, groupsMax } = transactionalLimits
    if (partitions.length > partitionsMax) throwFull('partitions in a transaction', partitionsMax)
    if (groups.length > groupsMax) throwFull('groups in a transaction', groupsMax)
    const isSecondCommit =
      this.keys.level >= featureLevels.priorTransactions &&
      request.groups.length > 0 &&
      open.groups.length > 0 &&
      open.hasSeveralCommits !== true
    if (
      partitions.length === open.partitions.length &&
      groups.length === open.groups.length &&
      !isSecondCommit
    )
      return open.number
    this.save(id, row, {
      ...row,
      state: 'Ongoing',
      // The epoch is in use now, and two producers must never share one.
      previous: null,
      owner: row.owner ?? request.user?.name ?? null,
      transaction: { ...open, partitions, groups, ...(isSecondCommit && { hasSeveralCommits: true }) },
    })
    return open.number
  }

  /** Fences the producer of one transaction, which can then only be aborted. Returns null if it has already ended. */
  fence(id: Bytes, { producer, number, isTimeout }: FenceRequest): TransactionalId | null {
    const row = this.get(id)
    if (row?.transaction?.producer !== producer || row.transaction.number !== number || !isUnfinished(row))
      return null
    if (row.state === 'PrepareAbort') return row
    const previous = isTimeout ? epochOf(row) : null
    return this.save(id, row, { ...row, state: 'PrepareAbort', epoch: row.epoch + 1, previous })
  }

  /**
   * Throws CONDITION_NOT_MET if the row has changed since the coordinator read it. The producer may have been fenced, or the
   * transaction may have ended or gained a participant.
   */
  end(id: Bytes, { producerId, version, isCommit, kept }: EndRequest): void {
    const row = this.get(id)
    if (row?.producerId !== producerId || row.version !== version)
      throw new RoundhouseError('CONDITION_NOT_MET', { operation: 1, command: 'PRODUCER.END' })
    const isShortened = kept !== undefined && this.keys.level >= featureLevels.shortEndedTransactions
    const transaction = isShortened ? { ...row.transaction!, partitions: kept } : row.transaction
    this.save(id, row, { ...row, state: isCommit ? 'CompleteCommit' : 'CompleteAbort', transaction })
  }

  /** Removes a page of what has expired. It meets no lock, because only an ID with an unfinished transaction can have one. */
  expire(): void {
    const { rows, logNowMs } = this.keys
    for (const name of dueIn(rows, producerKeys.idle, logNowMs, transactionalLimits.pageIds))
      this.remove(name)
    expireEnded(this.keys)
  }

  list({ from, isUnfinishedOnly }: ListRequest): ListPage {
    const prefix = isUnfinishedOnly ? producerKeys.unfinished : producerKeys.ids
    const listings: TransactionListing[] = []
    for (const [key] of this.keys.rows.range(prefix + from, endOf(prefix))) {
      const position = key.slice(prefix.length)
      if (listings.length >= transactionalLimits.pageIds) return { listings, next: position }
      const name = isUnfinishedOnly ? position.slice(8) : position
      const { producerId, state, owner, transaction } = this.load(name)!
      const startedMs = isUnfinished({ state }) ? transaction!.startedMs : null
      listings.push({ id: toUtf8(fromLatin1(name)), producerId, state, owner, startedMs })
    }
    return { listings, next: null }
  }

  private nextTransaction({ producerId, state, transaction, timeoutMs }: TransactionalId): Transaction {
    const { logNowMs, level } = this.keys
    return {
      producer: producerId,
      // With the time, a shard that has lost entries does not repeat a number that its participants have seen.
      number: Math.max((transaction?.number ?? 0) + 1, logNowMs),
      ...(level >= featureLevels.priorTransactions && {
        priorNumber: state === 'Empty' ? null : transaction!.hasSeveralCommits ? 0 : transaction!.number,
      }),
      startedMs: logNowMs,
      deadlineMs: logNowMs + timeoutMs,
      partitions: [],
      groups: [],
    }
  }

  /** Counts a new ID. */
  private reserve(): void {
    const { rows, logNowMs } = this.keys
    const { idleMs, evictableMs } = transactionalLimits
    const count = readCount(rows, producerKeys.count)
    const idsMax = scaled(rows, transactionalLimits.idsMax, count)
    if (count >= idsMax) {
      const [oldest] = dueIn(rows, producerKeys.idle, logNowMs + idleMs - evictableMs, 1)
      this.remove(oldest ?? throwFull('transactional IDs in use in a shard', idsMax))
    }
    writeCount(rows, producerKeys.count, readCount(rows, producerKeys.count) + 1)
  }

  private remove(name: string): void {
    const { rows } = this.keys
    rows.delete(indexKey(name, this.load(name)!))
    rows.delete(producerKeys.ids + name)
    writeCount(rows, producerKeys.count, readCount(rows, producerKeys.count) - 1)
  }

  private load(name: string): TransactionalId | null {
    const bytes = this.keys.rows.get(producerKeys.ids + name)
    return bytes === undefined ? null : JSON.parse(toUtf8(bytes))
  }

  private save(
    id: Bytes,
    old: TransactionalId | null,
    fields: Omit<TransactionalId, 'changedMs' | 'version'>,
  ): TransactionalId {
    const { rows, logNowMs } = this.keys
    const name = toLatin1(id)
    const row = { ...fields, changedMs: logNowMs, version: (old?.version ?? 0) + 1 }
    if (old !== null) rows.delete(indexKey(name, old))
    rows.put(indexKey(name, row), emptyRow)
    rows.put(producerKeys.ids + name, fromUtf8(JSON.stringify(row)))
    return row
  }
}

function indexKey(name: string, { state, transaction, changedMs }: TransactionalId): string {
  const { idleMs, abortMs } = transactionalLimits
  if (!isUnfinished({ state })) return producerKeys.idle + numberKey(changedMs + idleMs) + name
  const dueMs = Math.min(transaction!.deadlineMs, state === 'Ongoing' ? Infinity : changedMs + abortMs)
  return producerKeys.unfinished + numberKey(dueMs) + name
}

function throwFull(what: string, max: number): never {
  throw new RoundhouseError('TRANSACTIONS_FULL', { what, max })
}
