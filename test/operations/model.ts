/**
 * The model says which states a cluster may have after a step. A step is one operation, and the writes of the clients that
 * run beside it. The model starts from the state that the previous check found, and allows each write to take effect before
 * or after the operation. A write with an unknown outcome may take effect at any later time, or never.
 */

import { Fault } from './fault.ts'
import {
  defaultSettings,
  emptyPartition,
  emptyState,
  type Item,
  itemOf,
  kafkaTopic,
  nameOf,
  type Settings,
  type State,
} from './state.ts'
import {
  type Append,
  aged,
  type ExpectedStream,
  expectedOf,
  type Outcome,
  streamFault,
} from './stream-model.ts'

/** Null stands for an item that does not exist. */
export type Value = string | null

export interface Write {
  readonly name: string
  readonly value: Value
  outcome: Outcome
}

/** Returns what an operation may turn an item's value into. */
export type Effect = (item: Item, value: Value) => readonly Value[]
/** Returns what an operation may turn a stream into. */
export type StreamEffect = (stream: ExpectedStream | null) => readonly (ExpectedStream | null)[]

/** What a backup, an export or a mirror holds. It is complete once its step has ended. */
export interface Copy {
  /** The values that each item had at some time during the step. */
  values(): ReadonlyMap<string, readonly Value[]>
  readonly streams: ReadonlyMap<string, ExpectedStream>
}

export const newStream = (partitions: number, settings: Partial<Settings>): ExpectedStream =>
  expectedOf({
    settings: { ...defaultSettings, ...settings },
    partitions: new Array(partitions).fill(emptyPartition),
  })

export class Model {
  /** What the last check found. */
  state: State = emptyState
  /** In the order in which they were sent. Each item has one client, which waits for each response. */
  writes: Write[] = []
  appends: Append[] = []
  /** A Kafka client has requested its topic during this step. */
  mayAutoCreate = false
  private effects: Effect[] = []
  /** The items that effects may create. */
  private created: string[] = []
  private streamEffects: (readonly [name: string, effect: StreamEffect])[] = []

  change(effect: Effect, created: Iterable<string> = []): void {
    this.effects.push(effect)
    this.created.push(...created)
  }

  set(item: Item, ...values: Value[]): void {
    const name = nameOf(item)
    this.change((each, value) => (nameOf(each) === name ? values : [value]), [name])
  }

  remove(isRemoved: (item: Item) => boolean): void {
    this.change((item, value) => [isRemoved(item) ? null : value])
  }

  changeStream(name: string, effect: StreamEffect): void {
    this.streamEffects.push([name, effect])
  }

  /** Call it as soon as the change is acknowledged: no later deletion may follow the old settings. */
  alter(name: string, changes: Partial<Settings>): void {
    const earlier = this.possibleStreams(name)
      .filter(each => each !== null)
      .map(aged)
    this.changeStream(name, () =>
      earlier.map(each => ({ ...each, settings: { ...each.settings, ...changes } })),
    )
  }

  deleteStream(name: string): void {
    this.changeStream(name, () => [
      null,
      ...this.autoCreated(name).map(each => ({ ...each, isReplacement: true })),
    ])
    this.remove(item => item.kind === 'offset' && item.stream === name)
  }

  /** Call it when the copy has been made. */
  copy(): Copy {
    const { state, writes, appends } = this
    const streams = [...state.streams].map(([name, stream]) => {
      const mayHave = () => appends.filter(each => each.stream === name && each.outcome !== 'rejected')
      // A copy of a compacted stream needs only the latest record of each key.
      const compactedUntilMs = stream.settings.compactAfterMs === null ? 0 : Number.POSITIVE_INFINITY
      return [name, { ...aged(expectedOf(stream)), mayHave, compactedUntilMs }] as const
    })
    const values = () => {
      const all = new Map<string, Value[]>([...state.values].map(([name, value]) => [name, [value]]))
      for (const { name, value, outcome } of writes)
        if (outcome !== 'rejected') all.set(name, [...(all.get(name) ?? [null]), value])
      return all
    }
    return { values, streams: new Map(streams) }
  }

  /** Returns a model for a check in the middle of a step. */
  clone(): Model {
    const { effects, created, streamEffects } = this
    return Object.assign(new Model(), this, {
      effects: [...effects],
      created: [...created],
      streamEffects: [...streamEffects],
    })
  }

  /** Ends the step. Throws Fault if the model does not allow this state. */
  check(found: State): void {
    for (const name of new Set([
      ...this.state.streams.keys(),
      ...found.streams.keys(),
      ...this.streamEffects.map(([name]) => name),
    ])) {
      const appends = this.appends.filter(each => each.stream === name)
      const faults = this.possibleStreams(name).map(each =>
        streamFault(name, each, found.streams.get(name) ?? null, appends),
      )
      if (!faults.includes(null)) throw faults.find(each => !/^a stream/.test(each!.rule)) ?? faults[0]
    }
    for (const name of new Set([
      ...this.state.values.keys(),
      ...found.values.keys(),
      ...this.created,
      ...this.writes.map(each => each.name),
    ])) {
      const [possible, value] = [this.possibleValues(name), found.values.get(name) ?? null]
      if (!possible.has(value))
        throw new Fault(
          `${nouns[itemOf(name).kind]} is wrong`,
          `${name} is ${value}, expected ${[...possible].map(String).join(' or ')}`,
        )
    }
    const stored = new Set(
      [...found.streams.values()].flatMap(({ partitions }) =>
        partitions.flatMap(({ records }) => records.map(each => each.value)),
      ),
    )
    this.state = found
    this.writes = this.writes.filter(each => each.outcome === 'unknown')
    this.appends = this.appends.filter(each => each.outcome === 'unknown' && !stored.has(each.value))
    this.mayAutoCreate = false
    this.effects = []
    this.created = []
    this.streamEffects = []
  }

  private possibleValues(name: string): Set<Value> {
    const item = itemOf(name)
    const writes = this.writes.filter(each => each.name === name)
    const last = writes.findLast(each => each.outcome === 'acknowledged')
    const written = writes.filter(each => each === last || each.outcome === 'unknown').map(each => each.value)
    let values = last === undefined ? [this.state.values.get(name) ?? null, ...written] : written
    for (const effect of this.effects) values = values.flatMap(value => effect(item, value))
    return new Set([...values, ...written])
  }

  private possibleStreams(name: string): readonly (ExpectedStream | null)[] {
    const stream = this.state.streams.get(name)
    let streams: readonly (ExpectedStream | null)[] =
      stream === undefined ? [null, ...this.autoCreated(name)] : [expectedOf(stream)]
    for (const [changed, effect] of this.streamEffects)
      if (changed === name) streams = streams.flatMap(effect)
    return streams
  }

  private autoCreated(name: string): ExpectedStream[] {
    return name === kafkaTopic && this.mayAutoCreate ? [newStream(1, { partitioner: 'murmur2' })] : []
  }
}

const nouns = { key: 'a key', geo: 'a geo object', offset: 'a group offset' } as const
