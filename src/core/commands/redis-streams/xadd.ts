import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import {
  type EntryId,
  idOf,
  idText,
  maxId,
  minId,
  nextId,
  partsOf,
} from '../../keyspace/redis-streams/ids.ts'
import { entryBytes } from '../../keyspace/redis-streams/items.ts'
import { Stream } from '../../keyspace/redis-streams/stream.ts'
import { write } from '../command.ts'
import { writeOnly } from '../rights.ts'
import { rejectOptions } from '../shared/errors.ts'
import { nil } from '../shared/replies.ts'
import { readId, wordOf } from './arguments.ts'
import { rejectState } from './replies.ts'
import { TrimOptions } from './trim.ts'

const usage =
  'key [NOMKSTREAM] [MAXLEN | MINID [= | ~] threshold [LIMIT count]] * | id field value [field value …]'

export const xadd = write({
  name: 'XADD',
  summary: 'Appends an entry to a stream key and returns its ID',
  usage,
  returns: 'custom',
  rights: writeOnly,
  redis: { since: '5.0.0', group: 'stream', flags: 'denyoom fast', reply: 'bulk' },
  check: args => void parseAdd(args),
  run({ keys }, args) {
    const { mayCreate, trim, wanted, fields } = parseAdd(args)
    const stream = mayCreate ? Stream.findOrCreate(keys, args[0]!) : Stream.find(keys, args[0]!)
    if (stream === undefined) return nil
    const id = chooseId(wanted, stream.header.lastId, keys.nowMs)
    stream.append({ id, fields })
    stream.save(trim.apply(stream) > 0 ? 'xadd xtrim' : 'xadd')
    return { kind: 'value', value: fromLatin1(idText(id)) }
  },
})

/** `*`, `ms-*` or a complete ID. */
type WantedId = { readonly kind: 'any' } | { readonly kind: 'time' | 'exact'; readonly id: EntryId }

interface Addition {
  readonly mayCreate: boolean
  readonly trim: TrimOptions
  readonly wanted: WantedId
  readonly fields: readonly Bytes[]
}

function parseAdd(args: readonly Bytes[]): Addition {
  const trim = new TrimOptions()
  let mayCreate = true
  let at = 1
  for (let taken = 1; taken > 0; at += taken) {
    const isFlag = wordOf(args[at]) === 'NOMKSTREAM'
    if (isFlag) mayCreate = false
    taken = isFlag ? 1 : trim.take(args, at)
  }
  const wanted: WantedId = at < args.length ? readWanted(args[at]!) : { kind: 'any' }
  trim.check(false)
  const fields = args.slice(at + 1)
  if (fields.length === 0 || fields.length % 2 !== 0)
    throw new RoundhouseError('WRONG_ARITY', { command: 'XADD', usage: `XADD ${usage}` })
  if (wanted.kind === 'exact' && wanted.id === minId)
    rejectOptions('The ID specified in XADD must be greater than 0-0')
  const bytes = entryBytes(fields)
  if (bytes > limits.streamEntryBytesMax)
    throw new RoundhouseError('TOO_LARGE', { what: 'stream entry', bytes, max: limits.streamEntryBytesMax })
  return { mayCreate, trim, wanted, fields }
}

function readWanted(arg: Bytes): WantedId {
  const word = wordOf(arg)
  if (word === '*') return { kind: 'any' }
  return /^\d{1,63}-\*$/.test(word)
    ? { kind: 'time', id: readId(arg.subarray(0, -2)) }
    : { kind: 'exact', id: readId(arg) }
}

/** `nowMs` is the log clock, so every replica chooses the same ID. */
function chooseId(wanted: WantedId, lastId: EntryId, nowMs: number): EntryId {
  if (lastId === maxId) rejectState('The stream has exhausted the last possible ID, unable to add more items')
  const lowest = wanted.kind === 'any' ? idOf(BigInt(nowMs), 0n) : wanted.id
  if (lowest > lastId) return lowest
  const next = nextId(lastId)!
  if (wanted.kind === 'any' || (wanted.kind === 'time' && partsOf(next)[0] === partsOf(lowest)[0]))
    return next
  return rejectState('The ID specified in XADD is equal or smaller than the target stream top item')
}
