import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { decodeRegisters, registerCount } from '../hyperloglog/registers.ts'

/** Returns undefined if the key is missing. Throws WRONG_TYPE. */
function registersAt(keyspace: Keyspace, key: Bytes): Uint8Array | undefined {
  const value = keyspace.getString(key)
  return value && registersIn(value)
}

/** Throws WRONG_TYPE. */
export function registersIn(value: Bytes): Uint8Array {
  const registers = decodeRegisters(value)
  if (registers !== undefined) return registers
  throw new RoundhouseError('WRONG_TYPE', {
    actual: 'string',
    wanted: 'HyperLogLog',
    words: 'Key is not a valid HyperLogLog string value.',
  })
}

/** Returns the registers of the union of the keys. */
export function mergedRegisters(keyspace: Keyspace, keys: readonly Bytes[]): Uint8Array {
  const merged = new Uint8Array(registerCount)
  for (const key of keys) {
    const registers = registersAt(keyspace, key)
    if (registers === undefined) continue
    for (let i = 0; i < registerCount; i++) if (registers[i]! > merged[i]!) merged[i] = registers[i]!
  }
  return merged
}
