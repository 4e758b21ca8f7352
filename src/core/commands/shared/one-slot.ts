import { slotOf } from '../../../base/api/slot.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, quote } from '../../../base/lib/bytes.ts'
import type { Command } from '../command.ts'

/** Geo objects, consumer groups and the administration of streams have state that only a `lockOf` protects. */
export function maySpanShards({ name, dataKind, lockOf }: Command): boolean {
  return dataKind === 'key' || name === 'STREAM.APPEND' || lockOf !== undefined
}

/** Checks that two keys can be in one entry. Throws CROSS_SHARD, which names both. */
export function checkOneSlot(first: Bytes, other: Bytes): void {
  const [firstSlot, otherSlot] = [slotOf(first), slotOf(other)]
  if (firstSlot === otherSlot) return
  throw new RoundhouseError('CROSS_SHARD', { first: quote(first), firstSlot, other: quote(other), otherSlot })
}
