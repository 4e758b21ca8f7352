/**
 * What an import has itself written to streams and groups. Clients may move to the destination while it runs, and it deletes or
 * rewinds only what is recorded here. A record that a crash has kept from the ledger makes data look like a client's, which is safe.
 *
 * ```
 *  STREAM_ID/PARTITION        the end of the copied records
 *  STREAM_ID/PARTITION GROUP  a copied offset; while it is being replaced, the old and the new one
 *  STREAM_ID/settings         likewise, the settings
 * ```
 */
import { isDeepStrictEqual } from 'node:util'
import { quote, toLatin1 } from '../../../base/lib/bytes.ts'
import { crc32 } from '../../../base/lib/crc.ts'
import type { Ledger } from '../follow/ledger.ts'
import type { Cluster, Offset } from './ports.ts'
import { activeGroupsOf, describe, groupsOf, rangeOf } from './reads.ts'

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
    for await (const keys of ledger.pages('own writes'))
      for (const [i, text = '[]'] of (await ledger.valuesOf('own writes', keys)).entries())
        own.values.set(toLatin1(keys[i]!), JSON.parse(text))
    return own
  }

  of(key: string): readonly string[] {
    return this.values.get(key) ?? []
  }

  endOf(id: bigint, partition: number): number {
    return Math.max(0, ...this.of(keyOf(id, partition)).map(Number))
  }

  async set(changes: readonly Values[]): Promise<void> {
    const entries = changes
      .filter(([key, values]) => !isDeepStrictEqual(values, this.of(key)))
      .map(
        ([key, values]) =>
          [Buffer.from(key, 'latin1'), values.length > 0 ? JSON.stringify(values) : null] as const,
      )
    await this.ledger.put('own writes', entries)
    for (const [key, values] of changes)
      if (values.length > 0) this.values.set(key, values)
      else this.values.delete(key)
  }

  /** `group` is absent for the end of a partition, and for settings. */
  async forget(isForgotten: (id: bigint, group?: string) => boolean): Promise<void> {
    const keys = [...this.values.keys()].filter(key => {
      const [, id, group] = /^(\d+)\/\w+(?: (.*))?$/s.exec(key)!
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
