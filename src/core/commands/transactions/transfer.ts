/**
 * Carries a key of any type from one shard to another, for RENAME and COPY. These commands appear only inside pieces.
 *
 * ```
 *  sized header · each element row: prefix(1) · sized row key after the generation · sized value
 * ```
 */
import { LimitError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { ByteReader } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keys } from '../../keyspace/keys.ts'
import { limits } from '../../keyspace/limits.ts'
import {
  decodeHeader,
  dueKey,
  elementPrefixes,
  emptyRow,
  encodeHeader,
  endOf,
  fieldsDueMsOf,
  generationOf,
  type Header,
  hasRows,
  numberKey,
  prefixes,
} from '../../keyspace/rows/rows.ts'
import { read, write } from '../command.ts'
import { done, nil } from '../shared/replies.ts'

export const dumpKey = read({
  name: 'TXN.DUMP',
  summary: 'Returns the rows of a key',
  usage: 'key',
  isInternal: true,
  run({ keys }, [key]) {
    const header = keys.find(toLatin1(key!))
    return header === undefined ? nil : { kind: 'value', value: dump(keys, header) }
  },
})

export const putKey = write({
  name: 'TXN.PUT',
  summary: 'Replaces a key with dumped rows, or deletes it',
  usage: 'key event [rows]',
  events: args => toLatin1(args[1]!),
  isInternal: true,
  run({ keys }, [key, , dumped]) {
    const name = toLatin1(key!)
    keys.clear(name)
    if (dumped !== undefined) load(keys, name, dumped)
    return done
  },
})

const noGeneration = generationOf(0, 0)

/** Throws INVALID_ARGUMENT if the key is too large. */
function dump(keys: Keys, header: Header): Bytes {
  const writer = new ByteWriter()
  // Equal values must have equal dumps. The generation of a new collection is a revision too, which differs in each run.
  const isPlain = !hasRows(header) || keys.level < featureLevels.exactConflicts
  writer.sized(
    encodeHeader(isPlain ? { ...header, revision: 0 } : { ...header, revision: 0, generation: noGeneration }),
  )
  if (!hasRows(header)) return writer.finish()
  let rows = 0
  // A stream's garbage rows tell the sweep which of its other rows are obsolete.
  for (const prefix of header.type === 'stream' ? [...elementPrefixes, prefixes.garbage] : elementPrefixes) {
    const start = prefix + header.generation
    // A trimmed list may still have rows outside its range.
    const [from, to] =
      header.type === 'list' && prefix === prefixes.element
        ? [start + numberKey(header.head), start + numberKey(header.tail)]
        : [start, endOf(start)]
    for (const [row, value] of keys.rows.range(from, to)) {
      writer.byte(prefix.charCodeAt(0))
      writer.sizedLatin1(row.slice(start.length))
      writer.sized(value)
      if (++rows > keys.limits.rowsVisitedMax || writer.written > limits.callBytesMax)
        throw new LimitError('INVALID_ARGUMENT', {
          what: 'move of a large key to another shard',
          accepted: `at most ${keys.limits.rowsVisitedMax} elements and ${limits.callBytesMax} bytes, or keys with one hash tag`,
        })
    }
  }
  return writer.finish()
}

function load(keys: Keys, name: string, dumped: Bytes): void {
  const reader = new ByteReader(dumped)
  let header = decodeHeader(reader.sized())
  const { expiresAtMs } = header
  if (hasRows(header)) {
    const generation = keys.birth()
    // Decoding derives the fields that contain the generation.
    header = decodeHeader(encodeHeader({ ...header, generation }))
    while (!reader.isAtEnd) {
      const row = String.fromCharCode(reader.byte()) + generation + toLatin1(reader.sized())
      const value = reader.sized()
      const isTrimMarker = row[0] === prefixes.garbage && value.length > 0
      keys.rows.put(row, isTrimMarker ? fromLatin1(name) : value)
    }
    if (fieldsDueMsOf(header) !== 0) keys.rows.put(dueKey(fieldsDueMsOf(header), 'fields', name), emptyRow)
  }
  header.expiresAtMs = null
  keys.store(name, keys.create(header), expiresAtMs)
}
