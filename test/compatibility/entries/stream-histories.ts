/** Histories of partitions and consumer groups, named like those in key-histories.ts. */
import assert from 'node:assert/strict'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { largeGroupLimits } from '../../../src/core/keyspace/limits.ts'
import { producerIdsPerMs, producerLimits } from '../../../src/core/keyspace/streams/producers.ts'
import { encodeRecord, encodeRecords } from '../../../src/core/keyspace/streams/record.ts'
import { consumerSettings } from '../../core/commands/consumer-request.ts'
import { type History, type Log, words } from './log.ts'

const partition = ['s/0', '1', '0'] as const
const body = { key: fromUtf8('key'), value: fromUtf8('value'), headers: [], type: 0 }
const { bytes: records } = encodeRecords([body])

function produceOnce(log: Log, createdMs: number, sequence: number): void {
  const producer = String(createdMs * producerIdsPerMs)
  log.call('STREAM.PRODUCE.ONCE', ...partition, records, producer, '0', String(sequence))
}

function kafka(log: Log, name: string, request: object, waitedMs = 0): void {
  const sent = { member: 'a', instance: null, ...request, receivedMs: log.nowMs - waitedMs }
  log.call(`GROUP.KAFKA.${name}`, 'g', JSON.stringify(sent))
}

function join(log: Log, member: string): void {
  kafka(log, 'JOIN', {
    member,
    admission: 'new',
    clientId: 'test',
    host: '/127.0.0.1',
    sessionMs: 10_000,
    rebalanceMs: 25_000,
    delayMs: 0,
    protocolType: 'consumer',
    protocols: [{ name: 'range', metadata: '' }],
    reads: [{ stream: 1, partitions: 4 }],
    allowed: [],
  })
}

function joinGroup(log: Log): void {
  join(log, 'a')
  kafka(log, 'SYNC', { generation: 1, assignments: [{ member: 'a', bytes: '', partitions: [] }] })
}

function jsonOf(applied: ReturnType<Log['call']>) {
  const reply = applied?.kind === 'replies' ? applied.replies[0] : undefined
  assert(reply?.kind === 'value')
  return JSON.parse(toUtf8(reply.value))
}

/** Sends a heartbeat of the consumer protocol for a stream of six partitions, and returns the member's epoch. */
function reconcile(log: Log, member: string, epoch: number, changes: object = {}): number {
  const settings = { ...consumerSettings, assignor: 'range' }
  const subscription = epoch === 0 ? { settings, reads: [{ stream: 1, partitions: 6 }], replaced: [] } : null
  const request = { member, instance: null, epoch, subscription, owned: [], allowed: [], ...changes }
  return jsonOf(log.call('GROUP.KAFKA.RECONCILE', 'g', JSON.stringify(request))).epoch
}

function endTransaction(log: Log): void {
  const producer = { producerId: 1, epoch: 0 }
  const partitions = [0, 1].map(partition => [1, partition, 0])
  const call = (name: string, request: object) => log.call(`PRODUCER.${name}`, 'id', JSON.stringify(request))
  call('INIT', { seen: null, next: producer, previous: null, timeoutMs: 60_000 })
  call('ADD', { ...producer, partitions, groups: [] })
  const { version } = jsonOf(call('GET', {}))
  call('END', { producerId: 1, version, isCommit: true, kept: partitions.slice(1) })
}

export const streamHistories: Record<string, History> = {
  appendTime: { write: log => void log.call('STREAM.PRODUCE', ...partition, records) },
  producerEviction: {
    write(log) {
      produceOnce(log, log.nowMs, 0)
      produceOnce(log, log.nowMs - producerLimits.youngMs, 5)
      log.wait(producerLimits.idleMs + 1)
    },
  },
  exactCopies: {
    write(log) {
      const record = encodeRecord(body)
      log.call('STREAM.PLACE', ...partition, '0', '3', '100', record, '7', '100', record)
    },
  },
  largeGroups: {
    levels: [5, 5],
    write(log) {
      log.call('GROUP.RESET', 'g', '1', '0', '5')
      for (const stream of [1, 2, 3])
        log.call('GROUP.RESET', 'g', ...words(3_000, i => `${stream} ${i} 5`).split(' '))
    },
  },
  renewingStarts: {
    write(log) {
      log.call('GROUP.RESET', 'g', '1', '0', '5')
      log.wait(1_000)
      log.call('GROUP.START', 'g', '1', '1', '5')
    },
  },
  groupStalls: {
    levels: [5, 15],
    write(log) {
      joinGroup(log)
      log.nowMs += 4_000
      kafka(log, 'HEARTBEAT', { generation: 1 }, 3_000)
      for (let i = 0; i < 4; i++) log.wait(4_000)
    },
  },
  kafkaFields: {
    levels: [5, 15],
    write(log) {
      joinGroup(log)
      const offsets = [{ stream: 1, partition: 0, offset: 5, metadata: '', leaderEpoch: 3 }]
      kafka(log, 'COMMIT', { generation: 1, offsets })
      kafka(log, 'SYNC', { generation: 1, assignments: [], protocol: 'other' })
    },
  },
  groupElections: {
    levels: [5, 15],
    write(log) {
      joinGroup(log)
      log.nowMs += 4_000
      log.term++
      kafka(log, 'HEARTBEAT', { generation: 1 })
      for (let i = 0; i < 6; i++) log.wait(4_000)
    },
  },
  offsetExpiry: {
    levels: [11, 15],
    write(log) {
      joinGroup(log)
      kafka(log, 'COMMIT', { generation: 1, offsets: [{ stream: 2, partition: 0, offset: 5, metadata: '' }] })
      log.nowMs += 31 * 24 * 3_600_000
      kafka(log, 'HEARTBEAT', { generation: 1 })
    },
  },
  shortEndedTransactions: { levels: [11, 15], write: endTransaction },
  transactionNumbers: { levels: [11, 15], write: endTransaction },
  priorTransactions: {
    levels: [13, 15],
    write(log) {
      endTransaction(log)
      log.call(
        'PRODUCER.ADD',
        'id',
        JSON.stringify({ producerId: 1, epoch: 0, partitions: [], groups: ['g'] }),
      )
    },
  },
  subscriptionTimes: { levels: [14, 15], write: log => void reconcile(log, 'a', 0) },
  groupAges: { levels: [13, 15], write: joinGroup },
  keptOffsets: {
    levels: [13, 15],
    write(log) {
      const resets = (from: number) => Array.from({ length: 500 }, (_, i) => `GROUP.RESET g${from + i} 1 0 5`)
      for (let from = 0; from <= largeGroupLimits.groupsMax; from += 500) log.together(resets(from).join(';'))
    },
  },
  revocationsFirst: {
    levels: [12, 15],
    write(log) {
      const epochs = new Map(['a', 'b', 'c'].map(member => [member, reconcile(log, member, 0)]))
      const beat = (member: string, changes = {}) =>
        epochs.set(member, reconcile(log, member, epochs.get(member)!, changes))
      for (const member of 'aabc') beat(member)
      reconcile(log, 'a', -1)
      for (const member of 'bc') beat(member, { owned: null })
      reconcile(log, 'd', 0)
      for (const member of 'bc') beat(member, { owned: null })
      for (const member of 'bcbc') beat(member)
      for (let i = 0; i < 4; i++) log.wait(25_000)
    },
  },
  memberTallies: {
    levels: [12, 15],
    write(log) {
      for (let i = 0; i <= 40; i++) join(log, `m${i % 40}`)
      for (const member of ['m1', 'm0', 'm2']) kafka(log, 'SYNC', { member, generation: 2, assignments: [] })
      for (let i = 0; i < 4; i++) log.wait(4_000)
    },
  },
  postponedRebalances: {
    levels: [12, 15],
    write(log) {
      const first = reconcile(log, 'z', 0)
      for (let i = 0; i < 40; i++) reconcile(log, `m${i}`, 0, { instance: i % 2 === 0 ? `i${i}` : null })
      reconcile(log, 'z', reconcile(log, 'z', first))
      reconcile(log, 'm0', -2, { instance: 'i0' })
      reconcile(log, 'next', 0, { instance: 'i0' })
      reconcile(log, 'm3', 0)
      log.nowMs += 1_000
      reconcile(log, 'm1', -1)
    },
  },
}

/** Release 0.14.0 records level 1 in its own sweeps, but applies those of a later leader too. */
for (const name of ['producerEviction', 'groupStalls', 'groupElections', 'revocationsFirst', 'memberTallies'])
  streamHistories[`${name} with sweeps of level 14`] = { ...streamHistories[name]!, levels: [14, 14] }
