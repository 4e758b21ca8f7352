/**
 * Transactions that append to and read a few lists in different shards. Their history must be strictly serializable
 * (test/serializability). A "list" is a Redis list, a string, or the partition of a stream, as in an outbox.
 */

import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Reply } from '../../../src/core/commands/command.ts'
import { decodeStored, encodeRecord } from '../../../src/core/keyspace/streams/record.ts'
import { anomalyText, findAnomaly } from '../../serializability/check.ts'
import type { Step, Transaction } from '../../serializability/history.ts'
import { type Client, type Outcome, textOf } from '../client.ts'
import { type Calls, type Operation, oneOf, valuesOf } from './calls.ts'

type Item = Extract<Reply, { kind: 'list' }>['items'][number]

interface List {
  readonly key: string
  readonly type: 'list' | 'string' | 'partition'
  readonly number: number
  appends: number
}

/** An append of `element`, or a read if that is null. */
interface Intent {
  readonly list: List
  readonly element: string | null
}

/** The types of the lists in use at one time. */
const types = ['list', 'list', 'string', 'string', 'string', 'partition'] as const
/** A list is then replaced, so that reads stay short and sessions can store their replies. */
const appendsMax = 16
const elementLength = 4
/** Other workloads use the lower partitions of the stream. */
const firstPartition = 1_000
/** While one of these keys exists, the transactions that guard it are rejected. */
const gates = ['gate0', 'gate1', 'gate2']

export class ListAppend {
  private readonly calls: Calls
  private readonly history: Transaction[] = []
  private readonly all: List[] = []
  private readonly current: List[]
  private elements = 0
  private position = 0

  constructor(calls: Calls) {
    this.calls = calls
    // Streams belong to no database, and only a transaction in database 0 can append to one.
    this.current = types
      .filter(type => calls.database === 0 || type !== 'partition')
      .map(type => this.create(type))
  }

  async act(client: Client): Promise<void> {
    const { random } = client
    const draw = random.next()
    if (draw < 0.3) await this.transact(client, [])
    else if (draw < 0.42) await this.transact(client, [['KEY.GUARD', oneOf(random, gates), '0']])
    else if (draw < 0.5) await this.toggle(client, oneOf(random, gates))
    else if (draw < 0.68) await this.readThenAppend(client)
    else if (draw < 0.8) await this.readStrings(client)
    else await this.single(client, this.intent(client, oneOf(random, this.current), 0.3))
  }

  /** Reads every list once more, and checks the history. */
  async finish(client: Client): Promise<void> {
    for (const list of this.all)
      if (list.appends > 0 && (await this.single(client, { list, element: null })).kind !== 'done')
        this.calls.violated(`${list.key} cannot be read at the end: ${client.lastFailure}`)
    const anomaly = findAnomaly(this.history)
    if (anomaly !== null)
      this.calls.violated(`the transactions are not strictly serializable: ${anomalyText(anomaly)}`)
  }

  private toggle(client: Client, gate: string): Promise<Outcome> {
    return this.calls.one(client, client.random.next() < 0.4 ? ['SET', gate, 'closed'] : ['DEL', gate])
  }

  private async transact(client: Client, guards: readonly Operation[]): Promise<void> {
    const { random } = client
    const intents = Array.from({ length: 2 + random.below(3) }, () => {
      const list = oneOf(random, this.current)
      // A transaction cannot read records.
      return this.intent(client, list, list.type === 'partition' ? 1 : 0.6)
    })
    const end = this.start(client, intents)
    const outcome = await this.calls.together(client, [...guards, ...intents.map(operationOf)], {
      expected: guards.length > 0 ? ['CONDITION_NOT_MET'] : [],
    })
    end(outcome, outcome.replies.slice(guards.length))
    if (outcome.kind === 'done' && intents.some(({ list }) => list.type === 'partition'))
      this.calls.cluster.coverage.see('outboxAppended')
  }

  /** Reads with separate calls and commits under guards, as WATCH and `client.transaction` do. */
  private async readThenAppend(client: Client): Promise<void> {
    const keyed = this.current.filter(({ type }) => type !== 'partition')
    const reads = Array.from({ length: 1 + client.random.below(2) }, () =>
      this.intent(client, oneOf(client.random, keyed), 0),
    )
    const append = this.intent(client, oneOf(client.random, this.current), 1)
    const end = this.start(client, [...reads, append])
    const guards: Operation[] = []
    const replies: Reply[] = []
    for (const read of reads) {
      const guard = await this.calls.guardOf(client, read.list.key)
      const outcome = guard && (await this.calls.one(client, operationOf(read)))
      if (outcome?.kind !== 'done') return
      guards.push(guard!)
      replies.push(outcome.reply)
    }
    const outcome = await this.calls.together(client, [...guards, operationOf(append)], {
      expected: ['CONDITION_NOT_MET'],
    })
    end(outcome, [...replies, ...outcome.replies.slice(guards.length)])
    if (outcome.kind === 'rejected' && outcome.error?.code === 'CONDITION_NOT_MET')
      this.calls.cluster.coverage.see('transactionRejected')
  }

  private async readStrings(client: Client): Promise<void> {
    const intents = this.current
      .filter(({ type }) => type === 'string')
      .map(list => ({ list, element: null }))
    const end = this.start(client, intents)
    const outcome = await this.calls.one(client, ['MGET', ...intents.map(({ list }) => list.key)])
    const values = outcome.kind === 'done' ? valuesOf(outcome.reply) : []
    end(
      outcome,
      values.map(value => ({ kind: 'value', value: fromUtf8(value ?? '') })),
    )
  }

  /** A plain call is a transaction too, and must respect the locks of the others. */
  private async single(client: Client, intent: Intent): Promise<Outcome> {
    const end = this.start(client, [intent])
    const isPaged = intent.list.type === 'partition' && intent.element === null
    const outcome = await (isPaged
      ? this.readRecords(client, intent.list)
      : this.calls.one(client, operationOf(intent)))
    end(outcome, outcome.kind === 'done' ? [outcome.reply] : [])
    return outcome
  }

  /** A read may stop before the end that it reports. Records never change, so later reads supply the rest. */
  private async readRecords(client: Client, list: List, before: readonly Item[] = []): Promise<Outcome> {
    const outcome = await this.calls.one(client, [
      'STREAM.READ',
      ...partitionOf(list),
      String(before.length),
      '100000',
    ])
    if (outcome.kind !== 'done' || outcome.reply.kind !== 'list') return outcome
    const items = [...before, ...outcome.reply.items]
    const end = Number(toUtf8(outcome.reply.cursor!).split(' ')[1])
    if (items.length < end) return await this.readRecords(client, list, items)
    return { ...outcome, reply: { kind: 'list', items } }
  }

  /** Starts a transaction in the history. The result ends it, with one reply per intent if it is done. */
  private start({ process }: Client, intents: readonly Intent[]) {
    const calledAt = ++this.position
    return ({ kind }: Outcome, replies: readonly Reply[]) => {
      const steps = intents.flatMap((intent, i) => stepOf(intent, kind === 'done' ? replies[i]! : null))
      const outcome = ({ done: 'committed', rejected: 'aborted', unknown: 'unknown' } as const)[kind]
      this.history.push({ process, steps, outcome, calledAt, returnedAt: ++this.position })
    }
  }

  private intent({ random }: Client, list: List, appendRate: number): Intent {
    if (random.next() >= appendRate) return { list, element: null }
    if (++list.appends === appendsMax) this.current[this.current.indexOf(list)] = this.create(list.type)
    return { list, element: (++this.elements).toString(36).padStart(elementLength, '0') }
  }

  private create(type: List['type']): List {
    const number = this.all.length
    this.all.push({ key: `${type}:${number}`, type, number, appends: 0 })
    return this.all[number]!
  }
}

const partitionOf = ({ key, number }: List) => [key, '1', String(firstPartition + number)]

/** Reads of records go through `readRecords` instead. */
function operationOf({ list, element }: Intent): Operation {
  const { key, type } = list
  if (type === 'list') return element === null ? ['LRANGE', key, '0', '-1'] : ['RPUSH', key, element]
  if (type === 'string') return element === null ? ['GET', key] : ['APPEND', key, element]
  return [
    'STREAM.APPEND',
    ...partitionOf(list),
    encodeRecord({ value: fromUtf8(element!), key: null, headers: [], type: 0 }),
  ]
}

function stepOf({ list: { key, type }, element }: Intent, reply: Reply | null): Step[] {
  if (reply === null) return element === null ? [] : [{ kind: 'append', key, element }]
  if (element === null) return [{ kind: 'read', key, elements: elementsOf(type, reply) }]
  const count = Number(textOf(reply))
  const length = { list: count, string: count / elementLength, partition: count + 1 }[type]
  return [{ kind: 'append', key, element, length }]
}

function elementsOf(type: List['type'], reply: Reply): string[] {
  if (type === 'list') return valuesOf(reply).map(String)
  if (type === 'string') return textOf(reply)?.match(new RegExp(`.{1,${elementLength}}`, 'g')) ?? []
  return reply.kind === 'list' ? reply.items.map(({ value }) => toUtf8(decodeStored(value!).value)) : []
}
