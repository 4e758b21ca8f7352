/**
 * What an import has itself written to streams and groups. Clients may move to the destination while it runs, and it deletes or
 * rewinds only what is recorded here. A record that a crash has kept from the ledger makes data look like a client's, which is safe.
 *
 * ```
 *  VALUE STREAM_ID/PARTITION        the end of the copied records
 *  VALUE STREAM_ID/PARTITION GROUP  a copied offset; while it is being replaced, the old and the new one
 * ```
 */
import { quote } from '../../../base/lib/bytes.ts'
import { crc32 } from '../../../base/lib/crc.ts'
import type { Ledger } from '../follow/ledger.ts'
import { namesIn } from './context.ts'
import type { Cluster, Offset } from './ports.ts'
import { activeGroupsOf, describe, groupsOf, rangeOf } from './reads.ts'

const space = 'own writes'

export type Values = readonly [key: string, values: readonly string[]]

/** The ID is that of the copy, and the group's name is in latin1. */
export const keyOf = (id: bigint, partition: number, group?: string) =>
  `${id}/${partition}${group === undefined ? '' : ` ${group}`}`

export const offsetText = ({ offset, metadata = '', leader_epoch: epoch = -1 }: Offset) =>
  `${offset}:${epoch}:${crc32(Buffer.from(metadata))}`

export class OwnWrites {
  private readonly ledger: Ledger
  private readonly values = new Map<string, readonly string[]>()

  private constructor(ledger: Ledger) {
    this.ledger = ledger
  }

  static async load(ledger: Ledger): Promise<OwnWrites> {
    const own = new OwnWrites(ledger)
    for (const entry of await namesIn(ledger, space)) {
      const [, value, key] = /^(\S+) (.*)$/s.exec(entry.toString('latin1'))!
      own.values.set(key!, [...own.of(key!), value!])
    }
    return own
  }

  of(key: string): readonly string[] {
    return this.values.get(key) ?? []
  }

  endOf(id: bigint, partition: number): number {
    return Math.max(0, ...this.of(keyOf(id, partition)).map(Number))
  }

  async set(changes: readonly Values[]): Promise<void> {
    const without = (key: string, values: readonly string[], others: readonly string[]) =>
      values.filter(each => !others.includes(each)).map(each => Buffer.from(`${each} ${key}`, 'latin1'))
    const added = changes.flatMap(([key, values]) => without(key, values, this.of(key)))
    const removed = changes.flatMap(([key, values]) => without(key, this.of(key), values))
    await this.ledger.add(space, added)
    await this.ledger.remove(space, removed)
    for (const [key, values] of changes)
      if (values.length > 0) this.values.set(key, values)
      else this.values.delete(key)
  }

  /** `group` is absent for the end of a partition. */
  async forget(isForgotten: (id: bigint, group?: string) => boolean): Promise<void> {
    const keys = [...this.values.keys()].filter(key => {
      const [, id, group] = /^(\d+)\/\d+(?: (.*))?$/s.exec(key)!
      return isForgotten(BigInt(id!), group)
    })
    await this.set(keys.map(key => [key, []]))
  }

  /** Says how clients have used this stream of the destination, or returns null if it has only what was copied. */
  async useOf(target: Cluster, name: string): Promise<string | null> {
    const { stream, partitions } = await describe(target, name)
    const { id } = stream!
    const grown = partitions.find(each => rangeOf(each).logEnd > this.endOf(id, each.partition))
    if (grown !== undefined) return `${name}/${grown.partition} has records that are not known to be copies`
    const committed = [...(await groupsOf(target, [stream!]))].filter(([group, offsets]) =>
      [...offsets.values()].some(
        each => !this.of(keyOf(id, each.partition, group)).includes(offsetText(each)),
      ),
    )
    const [group] = [...committed.map(([name]) => name), ...(await activeGroupsOf(target, [stream!]))]
    return group === undefined ? null : `the group ${quote(Buffer.from(group, 'latin1'))} reads it here`
  }
}
