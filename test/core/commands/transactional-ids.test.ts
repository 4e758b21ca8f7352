import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels } from '../../../src/base/feature-levels.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import {
  addToTransaction,
  endOffsets,
  endTransaction,
  expireIds,
  fenceProducer,
  getId,
  initId,
  listIds,
  type ProducerCommand,
  stageOffsets,
} from '../../../src/core/commands/producers/producers.ts'
import { limits } from '../../../src/core/keyspace/limits.ts'
import { type TransactionRef, transactionalLimits } from '../../../src/core/keyspace/producers/rows.ts'
import { setLimits } from '../../support/limits/shrink.ts'
import { rejection, Shard } from './shard.ts'

const first = { producerId: 7, epoch: 0 }
const noMember = { member: '', instance: null, generation: -1 }
const offsetsOf = (offset: number) => [{ stream: 1, partition: 0, offset, metadata: '' }]
const limited = (name: keyof typeof transactionalLimits, value: number) =>
  setLimits(new Map([[`core/keyspace/producers/rows:transactionalLimits.${name}`, value]]))

class Fixture extends Shard {
  override level: number = 11

  run<Request, Result>(command: ProducerCommand<Request, Result>, key: string, request: Request): Result {
    return command.decode(fromUtf8(this.call(command.command.name, key, JSON.stringify(request)) as string))
  }

  init(id: string) {
    return this.run(initId, id, { seen: null, next: first, previous: null, timeoutMs: 1_000 })
  }

  /** Returns the row afterward. */
  add(id: string, ...partitions: number[]) {
    this.run(addToTransaction, id, {
      ...first,
      partitions: partitions.map(each => [1, each, 0] as const),
      groups: [],
    })
    return this.run(getId, id, {})!
  }

  ids(isUnfinishedOnly = false, from = ''): string[] {
    const { listings, next } = this.run(listIds, 'k', { from, isUnfinishedOnly })
    return [...listings.map(({ id }) => id), ...(next === null ? [] : this.ids(isUnfinishedOnly, next))]
  }

  transaction(number: number, timeoutMs = 3_600_000, producer = 7): TransactionRef {
    return { producer, number, deadlineMs: this.nowMs + timeoutMs }
  }

  stage(transaction: TransactionRef, offset: number, order = 1) {
    return this.run(stageOffsets, 'g', {
      ...noMember,
      id: 'a',
      transaction,
      order,
      offsets: offsetsOf(offset),
    })
  }

  /** Returns the group's offset afterward. */
  commit(transaction: TransactionRef): number | undefined {
    this.run(endOffsets, 'g', { transaction, isCommit: true })
    return JSON.parse(this.call('GROUP.KAFKA.OFFSETS', 'g', '{"streams":null}') as string)[0]?.offset
  }

  expireAfter(ms: number): void {
    this.nowMs += ms
    this.run(expireIds, 'k', {})
  }

  get ownRows(): string[] {
    return Object.keys(this.dump()).filter(key => /^(T[^c]|ot)/.test(key))
  }
}

describe('a transactional ID', () => {
  it('ignores a late copy of a request that starts an epoch or fences a transaction', () => {
    const shard = new Fixture()
    shard.init('a')
    const row = shard.add('a', 0)
    shard.run(endTransaction, 'a', { ...row, isCommit: true })
    const next = shard.add('a', 0)
    assert.equal(shard.init('a'), null)
    assert.equal(shard.run(fenceProducer, 'a', { ...row.transaction!, isTimeout: true }), null)
    assert.deepEqual(shard.run(getId, 'a', {}), next)
  })

  it('rejects an end that has missed a partition, a fence or another end', () => {
    const shard = new Fixture()
    shard.init('a')
    const outdated = [shard.add('a', 0), shard.add('a', 1)]
    const fenced = shard.run(fenceProducer, 'a', { ...outdated[0]!.transaction!, isTimeout: false })!
    for (const row of outdated)
      assert.throws(
        () => shard.run(endTransaction, 'a', { ...row, isCommit: true }),
        rejection('CONDITION_NOT_MET'),
      )
    const abort = () => shard.run(endTransaction, 'a', { ...fenced, isCommit: false })
    abort()
    assert.throws(abort, rejection('CONDITION_NOT_MET'))
  })

  it('counts a partition once toward its limit', t => {
    t.after(limited('partitionsMax', 2))
    const shard = new Fixture()
    shard.init('a')
    assert.deepEqual(shard.add('a', 0, 1, 0), shard.add('a', 1))
    assert.throws(() => shard.add('a', 2), rejection('TRANSACTIONS_FULL'))
  })

  it('expires without a trace, unless its transaction is unfinished', () => {
    const shard = new Fixture()
    for (const id of ['idle', 'open']) shard.init(id)
    const row = shard.add('open', 0)
    shard.expireAfter(transactionalLimits.idleMs - 1)
    assert.deepEqual(shard.ids(), ['idle', 'open'])
    shard.expireAfter(1)
    assert.deepEqual(shard.ids(), ['open'])
    assert.throws(() => shard.add('idle', 0), rejection('TRANSACTIONAL_ID_UNKNOWN'))
    shard.run(endTransaction, 'open', { ...row, isCommit: false })
    shard.expireAfter(transactionalLimits.idleMs)
    assert.deepEqual(shard.ownRows, [])
  })

  it('gives way in a full shard once it has been unused for a while', t => {
    t.after(limited('idsMax', 2))
    const shard = new Fixture()
    for (const id of ['a', 'b']) shard.init(id)
    shard.add('a', 0)
    assert.throws(() => shard.init('c'), rejection('TRANSACTIONS_FULL'))
    shard.nowMs += transactionalLimits.evictableMs
    shard.init('c')
    assert.deepEqual(shard.ids(), ['a', 'c'])
  })

  it('is listed in pages, whatever its name', t => {
    t.after(limited('pageIds', 1))
    const shard = new Fixture()
    const ids = ['\0', 'a b', 'é', '😀']
    for (const id of ids) shard.init(id)
    for (const id of ids.slice(2)) shard.add(id, 0)
    assert.deepEqual([shard.ids(), shard.ids(true)], [ids, ids.slice(2)])
  })
})

describe('the offsets of a transaction', () => {
  it('are rejected at any time after its end, and leave no row behind', () => {
    const shard = new Fixture()
    const long = shard.transaction(1, 3_000)
    shard.commit(long)
    shard.commit(shard.transaction(2, 1_000))
    for (const ms of [0, 1_000, 1_999, 1]) {
      shard.expireAfter(ms)
      assert.throws(() => shard.stage(long, 5), rejection('TRANSACTION_ENDED'))
    }
    assert.deepEqual(shard.ownRows, [])
  })

  it('are not affected by the end of another transaction of their producer', () => {
    const shard = new Fixture()
    shard.commit(shard.transaction(2))
    shard.stage(shard.transaction(3), 5)
    assert.equal(shard.commit(shard.transaction(1)), undefined)
    assert.throws(() => shard.stage(shard.transaction(2), 4), rejection('TRANSACTION_ENDED'))
    assert.equal(shard.commit(shard.transaction(3)), 5)
  })

  it('are not replaced by a late copy of earlier ones', () => {
    const shard = new Fixture()
    const transaction = shard.transaction(1)
    for (const offset of [3, 5, 3]) shard.stage(transaction, offset, offset)
    assert.equal(shard.commit(transaction), 5)
  })

  it('do not replace offsets that were sent later, whichever transaction ends first', () => {
    for (const order of [
      [0, 1],
      [1, 0],
    ]) {
      const shard = new Fixture()
      const transactions = [7, 8].map(producer => shard.transaction(1, 1_000, producer))
      for (const each of transactions) {
        shard.stage(each, each.producer)
        shard.nowMs++
      }
      assert.equal(order.map(i => shard.commit(transactions[i]!))[1], 8)
    }
  })

  it('keep their group from expiring, and go with it if it is deleted by force', () => {
    const shard = new Fixture()
    const transaction = shard.transaction(1)
    shard.stage(transaction, 5)
    shard.call('GROUP.KAFKA.LEAVE', 'g', '{"members":[]}')
    shard.nowMs += 2 * limits.kafkaUnusedGroupMs
    shard.sweep()
    assert.equal(shard.commit(transaction), 5)
    shard.stage(shard.transaction(2), 6)
    shard.call('GROUP.DELETE', 'g', 'FORCE')
    assert.equal(shard.commit(shard.transaction(2)), undefined)
  })

  it('are rejected beyond their limit, and by a group of native consumers', t => {
    t.after(limited('offsetBytesMax', 10))
    const shard = new Fixture()
    assert.throws(() => shard.stage(shard.transaction(1), 5), rejection('TRANSACTIONS_FULL'))
    shard.call('GROUP.JOIN', 'g', 'm', '10000', 'sticky', '1', '1')
    assert.deepEqual(shard.stage(shard.transaction(1), 5), { kind: 'rejected', error: 'UNKNOWN_MEMBER_ID' })
  })
})

describe('an ended transaction', () => {
  for (const [level, count] of [
    [featureLevels.shortEndedTransactions, 1],
    [featureLevels.shortEndedTransactions - 1, 3],
  ] as const)
    it(`keeps ${count} of its three partitions at feature level ${level}`, () => {
      const shard = Object.assign(new Fixture(), { level })
      shard.init('a')
      const row = shard.add('a', 0, 1, 2)
      shard.run(endTransaction, 'a', { ...row, isCommit: true, kept: row.transaction!.partitions.slice(2) })
      assert.equal(shard.run(getId, 'a', {})!.transaction!.partitions.length, count)
    })
})
