/**
 * A stream key with one consumer group. Every acknowledged entry is stored once, under the ID that was returned, and
 * IDs follow the order of the calls. The group delivers each entry once and skips none, whatever is retried.
 */
import { type Plain, plain } from '../core/commands/shard.ts'
import type { Client, Outcome } from './client.ts'

const key = 'xs'
const order = (id: string) => id.split('-').reduce((high, low) => (high << 64n) + BigInt(low), 0n)

type Entry = readonly [id: string, fields: readonly [name: string, value: string]]

export class StreamKey {
  private readonly violated: (text: string) => void
  /** The value of each ID that any reply has shown. */
  private readonly values = new Map<string, string>()
  private readonly started = new Set<string>()
  private readonly delivered = new Set<string>()
  /** Delivered entries for which no XACK has been sent. */
  private readonly pending: string[] = []
  private readonly acknowledged = new Set<string>()
  private highest = 0n
  private hasGroup = false
  private isDeliveryUnknown = false

  constructor(violated: (text: string) => void) {
    this.violated = violated
  }

  async act(client: Client): Promise<void> {
    const draw = client.random.next()
    if (!this.hasGroup) await this.createGroup(client)
    else if (draw < 0.5) await this.add(client)
    else if (draw < 0.75) await this.deliver(client)
    else if (draw < 0.9) await this.acknowledge(client)
    else await this.readNewest(client)
  }

  private async createGroup(client: Client): Promise<void> {
    const outcome = await client.write('XGROUP', ['CREATE', key, 'g', '0', 'MKSTREAM'])
    if (outcome.kind === 'done' || codeOf(outcome) === 'STREAM_KEY_GROUP_EXISTS') this.hasGroup = true
  }

  private async add(client: Client): Promise<void> {
    const value = `${client.name}-${this.started.size}`
    const { highest } = this
    this.started.add(value)
    const outcome = await client.write('XADD', [key, '*', 'v', value])
    if (outcome.kind !== 'done') return
    if (order(outcome.text!) <= highest)
      this.violated(`XADD returned ${outcome.text}, which is not the highest ID`)
    this.see([outcome.text!, ['v', value]])
  }

  private see([id, [, value]]: Entry): void {
    if (!this.started.has(value)) this.violated(`the stream key has ${value}, which no client added`)
    if ((this.values.get(id) ?? value) !== value) this.violated(`the ID ${id} was given to two entries`)
    this.values.set(id, value)
    if (order(id) > this.highest) this.highest = order(id)
  }

  private async deliver(client: Client): Promise<void> {
    const count = String(1 + client.random.below(200))
    const outcome = await client.write('XREADGROUP', [
      'GROUP',
      'g',
      client.name,
      'COUNT',
      count,
      'STREAMS',
      key,
      '>',
    ])
    if (outcome.kind === 'unknown') this.isDeliveryUnknown = true
    if (codeOf(outcome) === 'NO_STREAM_KEY_GROUP') this.violated('the group of the stream key is gone')
    for (const entry of (itemsIn(outcome)?.[1] ?? []) as Entry[]) {
      this.see(entry)
      if (this.delivered.has(entry[0])) this.violated(`XREADGROUP delivered ${entry[0]} twice`)
      this.delivered.add(entry[0])
      this.pending.push(entry[0])
    }
  }

  private async acknowledge(client: Client): Promise<void> {
    const ids = this.pending.splice(0, 3)
    if (ids.length === 0) return
    const outcome = await client.write('XACK', [key, 'g', ...ids])
    if (outcome.kind !== 'done') return
    if (Number(outcome.text) !== ids.length)
      this.violated(`XACK found only ${outcome.text} of ${ids} pending`)
    for (const id of ids) this.acknowledged.add(id)
  }

  private async readNewest(client: Client): Promise<void> {
    const { highest } = this
    const entries = itemsIn(await client.read('XREVRANGE', [key, '+', '-', 'COUNT', '1'])) as Entry[] | null
    if (entries === null) return
    if (order(entries[0]?.[0] ?? '0') < highest)
      this.violated('XREVRANGE missed an entry that a client had seen')
    for (const entry of entries) this.see(entry)
  }

  async finish(client: Client): Promise<void> {
    if (!this.hasGroup) return
    const entries = itemsIn(await client.read('XRANGE', [key, '-', '+'])) as Entry[] | null
    const listed = itemsIn(await client.read('XPENDING', [key, 'g', '-', '+', '1000000'])) as
      | string[][]
      | null
    if (entries === null || listed === null) {
      this.violated(`the stream key cannot be read at the end: ${client.lastFailure}`)
      return
    }
    const stored = new Set(entries.map(([id]) => id))
    for (const id of this.values.keys()) if (!stored.has(id)) this.violated(`the stream key lost ${id}`)
    for (const entry of entries) this.see(entry)
    if (new Set(this.values.values()).size < this.values.size) this.violated('an XADD was applied twice')
    const pending = new Set(listed.map(([id]) => id!))
    for (const id of this.pending) if (!pending.has(id)) this.violated(`${id} is no longer pending`)
    for (const id of pending) if (this.acknowledged.has(id)) this.violated(`${id} is pending after XACK`)
    const lastDelivered = entries.findLastIndex(([id]) => this.delivered.has(id) || pending.has(id))
    for (const [id] of entries.slice(0, lastDelivered + 1))
      if (!this.delivered.has(id) && !(this.isDeliveryUnknown && pending.has(id)))
        this.violated(`the group passed ${id}, which no consumer received`)
  }
}

const codeOf = (outcome: Outcome) => (outcome.kind === 'rejected' ? outcome.error?.code : undefined)

const itemsIn = (outcome: Outcome) =>
  outcome.kind === 'done' ? (plain(outcome.reply) as Plain[] | null) : null
