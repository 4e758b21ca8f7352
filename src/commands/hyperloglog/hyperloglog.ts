/** HyperLogLog commands. */

import { read, write } from '../command.ts'
import { writeOnly } from '../rights.ts'
import { mergedRegisters, registersAt } from '../shared/registers-at.ts'
import { count, done } from '../shared/replies.ts'
import { addElement, encodeRegisters, estimate, registerCount } from './registers.ts'

const pfadd = write({
  name: 'PFADD',
  summary: 'Adds elements to a HyperLogLog; returns 1 if its count may have changed',
  usage: 'key [element …]',
  returns: 'boolean',
  rights: writeOnly,
  redis: { since: '2.8.9', group: 'hyperloglog', flags: 'denyoom fast', reply: 'integer' },
  since: 3,
  run(keyspace, [key, ...elements]) {
    const old = registersAt(keyspace, key!)
    const registers = old ?? new Uint8Array(registerCount)
    let isChanged = old === undefined
    for (const element of elements) if (addElement(registers, element)) isChanged = true
    if (isChanged) keyspace.putString(key!, encodeRegisters(registers), 'keep')
    return count(isChanged ? 1 : 0)
  },
})

const pfcount = read({
  name: 'PFCOUNT',
  summary: 'Returns the approximate number of distinct elements in HyperLogLogs',
  usage: 'key [key …]',
  keys: 'all',
  redis: { since: '2.8.9', group: 'hyperloglog', reply: 'integer' },
  since: 3,
  across: 'read',
  run: (keyspace, keys) => count(estimate(mergedRegisters(keyspace, keys))),
})

const pfmerge = write({
  name: 'PFMERGE',
  summary: 'Merges HyperLogLogs into the first key',
  usage: 'destination [key …]',
  events: 'pfadd',
  keys: 'all',
  redis: { since: '2.8.9', group: 'hyperloglog', flags: 'denyoom', reply: 'ok' },
  since: 3,
  across: 'updated',
  run(keyspace, keys) {
    keyspace.putString(keys[0]!, encodeRegisters(mergedRegisters(keyspace, keys)), 'keep')
    return done
  },
})

export const hyperLogLogCommands = [pfadd, pfcount, pfmerge]
