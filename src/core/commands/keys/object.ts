import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { read } from '../command.ts'
import { encodingOf } from '../shared/encoding.ts'
import { rejectOptions } from '../shared/errors.ts'
import { count, nil } from '../shared/replies.ts'

/** For tools that inspect keys. */
export const object = read({
  name: 'OBJECT',
  summary:
    'Returns the encoding that Redis 7.0 would use for a key; REFCOUNT is 1, and IDLETIME and FREQ are not supported',
  usage: 'ENCODING | REFCOUNT | IDLETIME | FREQ key',
  returns: 'custom',
  keys: 'behind-first',
  redis: {
    since: '2.2.3',
    group: 'generic',
    subcommands: ['ENCODING', 'FREQ', 'IDLETIME', 'REFCOUNT'],
    reply: ([description]) => (nameOf(description!) === 'ENCODING' ? 'bulk' : 'integer'),
  },
  check([description]) {
    if (!['ENCODING', 'REFCOUNT', 'IDLETIME', 'FREQ'].includes(nameOf(description!)))
      rejectOptions(`unknown subcommand '${toLatin1(description!.subarray(0, 64))}'. Try OBJECT HELP.`)
  },
  run(keyspace, [description, key]) {
    const name = nameOf(description!)
    if (!keyspace.has(key!)) return nil
    if (name === 'ENCODING') return { kind: 'value', value: fromLatin1(encodingOf(keyspace, key!)) }
    if (name === 'FREQ') {
      // `redis-cli --hotkeys` prints this error. Sessions store it, so its text depends on the level.
      const hint =
        keyspace.level >= featureLevels.hotKeysHint ? ' To find hot keys, run "roundhouse top".' : ''
      rejectOptions(`An LFU maxmemory policy is not selected, access frequency not tracked.${hint}`)
    }
    // Inside a transaction the reply is part of a log entry's result, which must not change below feature level 4.
    if (name === 'IDLETIME' && keyspace.level >= featureLevels.idleTimeRejected)
      rejectOptions('idle time is not tracked')
    return count(name === 'REFCOUNT' ? 1 : 0)
  },
})

const nameOf = (description: Bytes) => toLatin1(description).toUpperCase()
