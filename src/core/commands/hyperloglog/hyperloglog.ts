/** HyperLogLog commands. */

import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, equalBytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { read, write } from '../command.ts'
import { writeOnly } from '../rights.ts'
import { mergedRegisters, registersIn } from '../shared/registers-at.ts'
import { count, done } from '../shared/replies.ts'
import {
  encodeRegisters,
  estimate,
  isDense,
  type Observation,
  observationOf,
  observe,
  observeDense,
  observeSparse,
  registerCount,
} from './registers.ts'

/** For more elements, decoding all registers once costs less than editing the value for each. */
const editedElementsMax = 16

const pfadd = write({
  name: 'PFADD',
  summary: 'Adds elements to a HyperLogLog; returns 1 if its count may have changed',
  usage: 'key [element …]',
  returns: 'boolean',
  rights: writeOnly,
  redis: {
    since: '2.8.9',
    group: 'hyperloglog',
    flags: 'denyoom fast',
    keyFlags: 'RW insert',
    reply: 'integer',
  },
  run: (keyspace, [key, ...elements]) => count(add(keyspace, key!, elements.map(observationOf)) ? 1 : 0),
})

/** Returns whether the key has changed. Throws WRONG_TYPE. */
function add(keyspace: Keyspace, key: Bytes, observations: readonly Observation[]): boolean {
  const string = keyspace.getParts(key)
  const isNew = string.header === undefined
  // An earlier level encodes the value again, which can give other bytes for the same registers.
  const mayEdit =
    keyspace.level >= featureLevels.proportionalCosts && observations.length <= editedElementsMax
  if (mayEdit && isDense(string)) {
    const isChanged = observations.filter(each => observeDense(string, each)).length > 0
    if (isChanged) keyspace.putParts(key, string)
    return isChanged
  }
  const old = string.read()
  let value = mayEdit && observations.length > 0 ? old : null
  for (const each of observations) value &&= observeSparse(value, each)
  if (value === null) {
    const registers = isNew ? new Uint8Array(registerCount) : registersIn(old)
    const isChanged = observations.filter(each => observe(registers, each)).length > 0
    value = isChanged || isNew ? encodeRegisters(registers) : old
  }
  if (value !== old) keyspace.putString(key, value, 'keep')
  return value !== old
}

/** The latest counts of this many keys. Each is used only for the same bytes, so no reply depends on what is here. */
const countsMax = 256
const counts = new Map<string, { readonly value: Bytes; readonly count: number }>()

/** Throws WRONG_TYPE. */
function countOf(keyspace: Keyspace, key: Bytes): number {
  const value = keyspace.getString(key)
  if (value === undefined) return 0
  const name = toLatin1(key)
  let known = counts.get(name)
  if (known === undefined || !equalBytes(known.value, value)) {
    known = { count: estimate(registersIn(value)), value: new Uint8Array(value) }
    counts.delete(name)
    if (counts.size === countsMax) counts.delete(counts.keys().next().value!)
    counts.set(name, known)
  }
  return known.count
}

const pfcount = read({
  name: 'PFCOUNT',
  summary: 'Returns the approximate number of distinct elements in HyperLogLogs',
  usage: 'key [key …]',
  keys: 'all',
  redis: { since: '2.8.9', group: 'hyperloglog', keyFlags: 'RW access', reply: 'integer' },
  across: 'read',
  run: (keyspace, keys) =>
    count(keys.length === 1 ? countOf(keyspace, keys[0]!) : estimate(mergedRegisters(keyspace, keys))),
})

const pfmerge = write({
  name: 'PFMERGE',
  summary: 'Merges HyperLogLogs into the first key',
  usage: 'destination [key …]',
  events: 'pfadd',
  keys: 'all',
  redis: { since: '2.8.9', group: 'hyperloglog', flags: 'denyoom', reply: 'ok' },
  across: 'updated',
  run(keyspace, keys) {
    keyspace.putString(keys[0]!, encodeRegisters(mergedRegisters(keyspace, keys)), 'keep')
    return done
  },
})

export const hyperLogLogCommands = [pfadd, pfcount, pfmerge]
