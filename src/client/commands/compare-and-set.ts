/**
 * Writes a key only if it has not changed since a revision.
 *
 * IFREV compares for equality with the revision of the key's last change. A read reports the revision of the whole shard at that time,
 * which is usually later. If the key has not changed since the read, both revisions identify the same version of the key. This function
 * therefore accepts either, and sends IFREV with the key's own revision.
 */
import { noRevision } from '../../base/api/revisions.ts'
import type { Input } from '../core/input.ts'
import { amount, flag, moment, wordsOf } from '../core/options.ts'
import type { SetOptions } from './generated/options.ts'

type ExpiryOption = 'ex' | 'px' | 'exAt' | 'pxAt' | 'keepTtl'
export type CompareAndSetOptions = Pick<SetOptions, ExpiryOption | Uppercase<ExpiryOption>>

const expiryOptions = {
  ex: amount(1_000),
  px: amount(1),
  exAt: moment(1_000),
  pxAt: moment(1),
  keepTtl: flag,
}

/** Runs a command linearizably. */
type Execute = (
  command: string,
  ...args: Input[]
) => Promise<{ readonly value: unknown; readonly revision: number }>

/** The revision that the client reports for a call across shards. It matches no key, whereas 0 would match a key that was deleted. */
const absent = -1

/** A node of release 0.15.0 can send 0 instead of `noRevision`. */
export const revisionIn = ({ revision }: { readonly revision: bigint }): number =>
  revision > noRevision ? Number(revision) : absent

export async function compareAndSet(
  execute: Execute,
  key: Input,
  value: Input,
  revision: number,
  options: CompareAndSetOptions | undefined,
): Promise<number | null> {
  if (revision === absent) return null
  if (!Number.isSafeInteger(revision) || revision < 0)
    throw new TypeError(`compareAndSet: revision: expected an integer of at least 0, got ${String(revision)}`)
  const expiry = wordsOf([options], expiryOptions, 'compareAndSet')
  const set = (...condition: Input[]) => execute('SET', key, value, ...expiry, ...condition)
  const first = await (revision === 0 ? set('NX') : set('IFREV', revision))
  if (first.value === true) return first.revision
  // No earlier response of this shard can have carried a revision as high as that of the failed write.
  if (revision === 0 || revision >= first.revision) return null
  const changedAt = (await execute('KEY.REVISION', key)).value as number
  if (changedAt === 0 || changedAt > revision) return null
  const second = await set('IFREV', changedAt)
  return second.value === true ? second.revision : null
}
