/**
 * Geo objects that move around a fence under faults. These are violations:
 *
 * - A read returns a position that is not the latest.
 * - An area query duplicates an object, misses one, or returns one that is elsewhere.
 * - A fence event does not follow from the writes, or is missing, duplicated or out of order.
 * - Two objects that every entry moves together are seen apart.
 *
 * One client at a time writes each object. After a write with an unknown outcome, the object is no longer written, and
 * its last events may or may not have happened.
 */

import { shardOfSlot, slotOf, slotsOfShard, tagOfSlot } from '../../src/base/api/slot.ts'
import { emptyBytes, fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import { shapeWords } from '../../src/core/keyspace/geo/fences.ts'
import { decodeStored } from '../../src/core/keyspace/streams/record.ts'
import { type DrawnArea, Road, wholeEarth } from './areas.ts'
import type { Client, Outcome } from './client.ts'
import type { SimCluster } from './sim-cluster.ts'

const namespace = 'things'
const aliveMax = 12
const readBytesMax = 2_000
/** The time until all expired objects are swept and their exit events are published. */
const sweepMsMax = 60_000
/** Expiry times and timestamps are both whole milliseconds. */
const roundingMs = 2
/** The number of objects that exist before the fence. */
const objectsBefore = 3
const fencesVersion = '2'
const pair = ['{pair}a', '{pair}b'] as const
/** A stream ID that neither the catalog nor streams.ts uses. */
const stream = 1
const partition = 90

interface GeoObject {
  readonly id: string
  /** Null if the object does not exist. */
  point: string | null
  /** Identifies the current state. A read is inconclusive if this has changed by the time it returns. */
  version: number
  isBusy: boolean
  /** Whether it is unknown if the last write or its expiry has taken effect. */
  isUnsure: boolean
  readonly events: string[]
  /** The events that may follow the certain ones. */
  readonly perhaps: string[]
}

export class GeoObjects {
  private readonly cluster: SimCluster
  /** Whether all clocks are correct, so that expired objects are swept in time. */
  private readonly isTimely: boolean
  private readonly violated: (text: string) => void
  private readonly all: GeoObject[] = []
  /**
   * Nothing else is written between the first request for the fence and its creation, because only some shards may have
   * it.
   */
  private fence: 'none' | 'requested' | 'perhaps' | 'created' = 'none'
  private isInitial: boolean | null = null
  /** The fence is set directly in the shards, so the children of a doubling would get no partition for it. */
  private readonly hasFence: boolean
  private tokens = 0
  private readonly road: Road
  private readonly fenced: DrawnArea

  constructor(cluster: SimCluster, isTimely: boolean, hasFence: boolean, violated: (text: string) => void) {
    this.hasFence = hasFence
    this.cluster = cluster
    this.isTimely = isTimely
    this.violated = violated
    const random = cluster.world.random.fork()
    this.road = new Road(random)
    this.fenced = this.road.drawArea(random)
  }

  /** Performs one random client action. */
  async act(client: Client): Promise<void> {
    if (this.fence === 'none' && this.all.length < objectsBefore) return this.write(client)
    if (this.hasFence && this.fence !== 'created') return this.createFence(client)
    const draw = client.random.next()
    if (draw < 0.5) await this.write(client)
    else if (draw < 0.55) await this.movePair(client)
    else if (draw < 0.7) await this.check(client)
    else if (draw < 0.75) await this.nearest(client)
    else if (draw < 0.77 && this.hasFence) await this.repeatOldFences(client)
    else await this.call(client)
  }

  private async createFence(client: Client): Promise<void> {
    if (this.fence === 'requested' || this.all.some(each => each.isBusy)) return
    this.fence = 'requested'
    // Every attempt uses the same value, because some shards may have the fence from the first.
    this.isInitial ??= client.random.next() < 0.5
    const { isInitial } = this
    const fence = {
      id: 1,
      namespace,
      name: 'f',
      detect: ['enter', 'exit', 'inside'],
      isInitial,
      shape: this.fenced.shape,
      events: { stream, partition, key: 'x' },
    }
    const outcome = await client.write('FENCE.SET', [fencesVersion, JSON.stringify([fence])])
    this.fence = outcome.kind === 'done' ? 'created' : 'perhaps'
    if (outcome.kind !== 'done') return this.rejection(outcome, 'a fence')
    for (const object of this.all) {
      const { point, events, perhaps, isUnsure } = object
      const reported = isInitial && point !== null && this.fenced.has(point) ? [`enter ${point}`] : []
      // An object in an unknown state may have entered already, or may still do so.
      if (isUnsure)
        perhaps.push(...perhaps.splice(0).flatMap(each => [each, each.replace(/^\w+/, 'enter')]), ...reported)
      events.splice(0, events.length, ...(isUnsure ? [] : reported))
    }
  }

  /** A late duplicate must change nothing. */
  private async repeatOldFences(client: Client): Promise<void> {
    const outcome = await client.write('FENCE.SET', ['1', '[]'])
    if (outcome.kind !== 'done') this.rejection(outcome, 'an old fence')
    else if (outcome.text !== fencesVersion) this.violated(`old fences are answered by ${outcome.text}`)
  }

  private async write(client: Client): Promise<void> {
    const { random } = client
    const idle = this.all.filter(each => !each.isBusy && !each.isUnsure)
    const isNew = idle.length < aliveMax && random.next() < 0.3
    const object = isNew || idle.length === 0 ? this.created() : idle[random.below(idle.length)]!
    const was = object.point
    object.isBusy = true
    object.version++
    if (was !== null && random.next() < 0.15) {
      const outcome = await client.write('GEO.DELETE', [namespace, object.id])
      this.written(object, null, outcome, this.fenced.has(was) ? [`exit ${was}`] : [])
      if (outcome.kind === 'done' && outcome.text !== '1')
        this.violated(`a thing that was there is deleted, and ${outcome.text} is answered`)
      return
    }
    // The latitude identifies the write.
    const point = `${++this.tokens / 1e6} ${this.road.drawLongitude(random)}`
    const ttlMs =
      this.fence !== 'created' || random.next() < 0.8
        ? null
        : random.next() < 0.7
          ? 1 + random.below(1_000)
          : 5_000
    const expiry = ttlMs === null ? [] : ['PX', String(ttlMs)]
    const { world } = this.cluster
    const startedMs = world.nowMs
    const outcome = await client.write('GEO.SAVE', [namespace, object.id, ...point.split(' '), ...expiry])
    this.written(object, point, outcome, this.eventsOfMove(was, point))
    if (ttlMs !== null) await this.outlive(client, object, point, { fromMs: startedMs + ttlMs, ttlMs })
  }

  /**
   * Saves the object again without an expiry, either long before it expires, which cancels the expiry, or just after,
   * when it may not have been swept yet.
   */
  private async outlive(
    client: Client,
    object: GeoObject,
    point: string,
    { fromMs, ttlMs }: { readonly fromMs: number; readonly ttlMs: number },
  ): Promise<void> {
    const { world } = this.cluster
    const exits = this.fenced.has(point) ? [`exit ${point}`] : []
    if (!this.isTimely || object.isUnsure || object.point !== point) {
      object.isUnsure = true
      object.perhaps.push(...exits)
      return
    }
    object.isBusy = true
    const isOver = ttlMs <= 1_000
    if (isOver) {
      await new Promise<void>(resolve => world.at(ttlMs + roundingMs, resolve))
      object.events.push(...exits)
      object.point = null
    }
    const next = `${++this.tokens / 1e6} ${this.road.drawLongitude(client.random)}`
    const outcome = await client.write('GEO.SAVE', [namespace, object.id, ...next.split(' ')])
    const was = isOver ? null : point
    // Timestamps may be half a second ahead of the median clock, and clocks drift.
    const isInTime = isOver || world.nowMs + 600 + 0.05 * world.nowMs < fromMs
    this.written(object, next, isInTime ? outcome : { kind: 'unknown' }, this.eventsOfMove(was, next))
    if (!isOver && outcome.kind === 'rejected') object.isUnsure = true
    if (object.isUnsure) object.perhaps.push(...exits, ...this.eventsOfMove(null, next))
  }

  /** Moves both objects to one point atomically. */
  private async movePair(client: Client): Promise<void> {
    const point = [String(++this.tokens / 1e6), String(this.road.drawLongitude(client.random))]
    const saves = pair.flatMap(id => ['GEO.SAVE', '4', namespace, id, ...point])
    const outcome = await client.write('ATOMIC', [pair[0], ...saves])
    if (outcome.kind !== 'done') this.rejection(outcome, 'a write to two things')
  }

  private created(): GeoObject {
    const id = `t${this.all.length}`
    const object = { id, point: null, version: 0, isBusy: false, isUnsure: false, events: [], perhaps: [] }
    this.all.push(object)
    return object
  }

  private written(
    object: GeoObject,
    point: string | null,
    outcome: Outcome,
    reported: readonly string[],
  ): void {
    object.isBusy = false
    object.version++
    if (outcome.kind === 'done') {
      object.point = point
      object.events.push(...reported)
      return
    }
    this.rejection(outcome, 'a write to a thing')
    if (outcome.kind !== 'unknown') return
    object.isUnsure = true
    object.perhaps.push(...reported)
  }

  private async check(client: Client): Promise<void> {
    const object = this.all[client.random.below(Math.max(1, this.all.length))]
    if (object === undefined) return
    const { version } = object
    const outcome = await client.read('GEO.GET', [namespace, object.id])
    if (outcome.kind !== 'done') return this.rejection(outcome, 'a look at a thing')
    if (object.version !== version || object.isBusy || object.isUnsure || outcome.text === object.point)
      return
    this.violated(`${object.id} is at ${object.point}, and ${outcome.text} is answered`)
  }

  /** Queries all objects by distance from the South Pole. */
  private async nearest(client: Client): Promise<void> {
    const versions = this.all.map(({ version }) => version)
    const outcome = await client.read('GEO.NEAREST', [namespace, '-90', '0', 'COUNT', '1000'])
    if (outcome.kind !== 'done' || outcome.reply.kind !== 'list')
      return this.rejection(outcome, 'the nearest things')
    const texts = outcome.reply.items.map(({ value }) => toUtf8(value!))
    const meters = texts.map(text => Number(text.split(' ')[2]))
    if (meters.some((each, i) => i > 0 && each < meters[i - 1]!))
      this.violated(`the nearest things are ${meters.join(', ')} m away`)
    const found = new Map(
      outcome.reply.items.map(({ key }, i) => [toUtf8(key!), texts[i]!.split(' ').slice(0, 2).join(' ')]),
    )
    this.compare(versions, found, () => true, 'the list of the nearest')
  }

  /** Reads all pages of an area or of the whole Earth. */
  private async call(client: Client): Promise<boolean> {
    const { random } = client
    const area = random.next() < 0.3 ? wholeEarth : this.road.drawArea(random)
    const versions = this.all.map(({ version }) => version)
    const electionsBefore = this.cluster.invariants?.elections
    const limit = random.next() < 0.5 ? ['LIMIT', String(1 + random.below(4))] : []
    const found = new Map<string, string>()
    for (let cursor = '0'; ; ) {
      const args = [namespace, ...shapeWords(area.shape), ...limit, 'CURSOR', cursor]
      const outcome = await client.read('GEO.WITHIN', args)
      if (outcome.kind !== 'done' || outcome.reply.kind !== 'list') {
        this.rejection(outcome, 'an area')
        return false
      }
      for (const { key, value } of outcome.reply.items) {
        const id = toUtf8(key!)
        if (found.has(id)) this.violated(`an area has ${id} at ${found.get(id)} and at ${toUtf8(value!)}`)
        found.set(id, toUtf8(value!))
      }
      cursor = toUtf8(outcome.reply.cursor ?? emptyBytes)
      if (cursor === '0') break
      // Moves the pair between their two pages, which chance alone rarely does.
      if (found.has(pair[0]) && random.next() < 0.5) await this.movePair(client)
    }
    // A leader retains the past state that a paged query needs. A different leader continues with the current state.
    const [one, other] = pair.map(id => found.get(id))
    if (one !== other && electionsBefore === this.cluster.invariants?.elections)
      this.violated(`an area has two things at ${one} and ${other}, which are always together`)
    this.compare(versions, found, area.has, 'an area')
    return true
  }

  /** `versions` holds the version of each object before the query. Objects that have moved since are skipped. */
  private compare(
    versions: readonly number[],
    found: ReadonlyMap<string, string>,
    isWanted: (point: string) => boolean,
    description: string,
  ): void {
    for (const [i, version] of versions.entries()) {
      const { id, point, isBusy, isUnsure, version: now } = this.all[i]!
      if (isBusy || isUnsure || now !== version) continue
      const wanted = point !== null && isWanted(point) ? point : undefined
      if (found.get(id) !== wanted)
        this.violated(`${description} has ${id} at ${found.get(id)}, and it is at ${point}`)
    }
  }

  /** After healing, checks that every event is present once and in order. */
  async finish(client: Client): Promise<void> {
    if (this.fence !== 'created') return
    if (!(await this.call(client))) this.violated(`an area can't be read at the end: ${client.lastFailure}`)
    const { world } = this.cluster
    const untilMs = world.nowMs + sweepMsMax
    let reported = await this.reported(client)
    const isMissing = () => this.all.some(({ id, events }) => (reported.get(id)?.length ?? 0) < events.length)
    while (isMissing() && world.nowMs < untilMs) {
      await new Promise<void>(resolve => world.at(1_000, resolve))
      reported = await this.reported(client)
    }
    for (const { id, events, perhaps } of this.all) {
      const own = reported.get(id) ?? []
      const [sure, rest] = [own.slice(0, events.length), own.slice(events.length)]
      // Any of the uncertain events may be missing.
      const isRight = sure.join() === events.join() && rest.every(each => perhaps.includes(each))
      if (!isRight || new Set(rest).size !== rest.length)
        this.violated(
          `${id}: the fence tells ${own.join(', ')} for ${events.join(', ')} (${perhaps.join(', ')})`,
        )
    }
  }

  private async reported(client: Client): Promise<ReadonlyMap<string, readonly string[]>> {
    const reported = new Map<string, string[]>()
    for (let shard = 0; shard < this.cluster.settings.shardCount; shard++)
      for (const { id, text } of await this.eventsOf(client, shard)) {
        reported.set(id, [...(reported.get(id) ?? []), text])
        this.cluster.coverage.see('fenceReported')
      }
    return reported
  }

  private async eventsOf(client: Client, shard: number): Promise<{ id: string; text: string }[]> {
    const { shardCount } = this.cluster.settings
    const key = tagOfSlot(slotsOfShard(shard, shardCount).from)
    const events: { id: string; text: string }[] = []
    for (;;) {
      const args = [key, String(stream), String(partition), String(events.length), String(readBytesMax)]
      const outcome = await client.read('STREAM.READ', args)
      if (outcome.kind !== 'done' || outcome.reply.kind !== 'list') {
        this.violated(`events of shard ${shard} can't be read at the end: ${client.lastFailure}`)
        return events
      }
      if (outcome.reply.items.length === 0) return events
      for (const { value } of outcome.reply.items) {
        const { id, event, lat, lon } = JSON.parse(toUtf8(decodeStored(value!).value)) as Record<
          string,
          string
        >
        if (shardOfSlot(slotOf(fromUtf8(id!)), shardCount) !== shard)
          this.violated(`shard ${shard} tells of ${id}, which is another's`)
        events.push({ id: id!, text: `${event} ${lat} ${lon}` })
      }
    }
  }

  /** The fence events for an object that moves from `was` to `point`. */
  private eventsOfMove(was: string | null, point: string): string[] {
    const wasInside = was !== null && this.fenced.has(was)
    if (this.fenced.has(point)) return [`${wasInside ? 'inside' : 'enter'} ${point}`]
    return wasInside ? [`exit ${point}`] : []
  }

  private rejection(outcome: Outcome, description: string): void {
    if (outcome.kind !== 'rejected' || outcome.error === null) return
    const { code, message } = outcome.error
    if (!code.startsWith('SESSION_') && !['LEVEL_TOO_LOW', 'UNKNOWN_COMMAND'].includes(code))
      this.violated(`${description} is refused: ${message}`)
  }
}
