/**
 * The commands behind WATCH. A client reads a token for a key, and puts KEY.GUARD with that token into its transaction.
 *
 * | token | from | the guard passes if |
 * |---|---|---|
 * | above 0 | KEY.REVISION, KEY.WATCH | the key still has this revision |
 * | 0 | KEY.REVISION | the key is missing now, whatever happened in between |
 * | below 0 | KEY.WATCH | the key has been missing the whole time (keyspace/absences.ts) |
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { read, write } from '../command.ts'
import { readOnly } from '../rights.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { parseSafeInteger } from '../shared/integer.ts'
import { count, done } from '../shared/replies.ts'

export const revision = read({
  name: 'KEY.REVISION',
  summary: 'Returns the revision of the last change to a key, or 0 if the key is missing',
  usage: 'key',
  returns: 'integer',
  run: (keyspace, [key]) => count(keyspace.revisionOf(key!) ?? 0),
})

export const watch = write({
  name: 'KEY.WATCH',
  summary:
    'Returns the revision of a key or, for a missing key, a negative token with which KEY.GUARD detects any later write',
  usage: 'key',
  rights: readOnly,
  frees: 'later',
  run(keyspace, [key]) {
    const current = keyspace.revisionOf(key!)
    if (current !== null) return count(current)
    const { keys } = keyspace
    const name = toLatin1(key!)
    // An expired key may still have its header. Sweeping it later would drop the marker and abort the transaction.
    keys.clear(name)
    return count(-keys.absences.mark(name, keys.revision, keys.logNowMs))
  },
})

export const guard = write({
  name: 'KEY.GUARD',
  summary: 'Fails its whole transaction unless a key still has the given revision',
  usage: 'key revision',
  rights: readOnly,
  isGuard: true,
  frees: true,
  check: ([, text]) => void (parseSafeInteger(text!) ?? rejectSyntax('the revision must be an integer')),
  run(keyspace, [key, text]) {
    if (!isUnchanged(keyspace, key!, parseSafeInteger(text!)!))
      throw new RoundhouseError('CONDITION_NOT_MET', { operation: 1, command: 'KEY.GUARD' })
    return done
  },
})

/** The guard behind HTTP's If-Match and If-None-Match. */
export const match = write({
  name: 'KEY.MATCH',
  summary:
    'Lets the other commands of its entry be applied only if the revision of a key is in the first list and not in the second. Lists are comma-separated; `*` is any revision and 0 is a missing key',
  usage: 'key allowed forbidden',
  rights: readOnly,
  isGuard: true,
  frees: true,
  check: args => void args.slice(1).map(revisionList),
  run(keyspace, [key, allowed, forbidden]) {
    const current = keyspace.revisionOf(key!) ?? 0
    const has = (list: Bytes) =>
      revisionList(list).some(each => (each === '*' ? current > 0 : each === current))
    if (has(allowed!) && !has(forbidden!)) return done
    throw new RoundhouseError('CONDITION_NOT_MET', { operation: 1, command: 'KEY.MATCH' })
  },
})

const listBytesMax = 64 * 1024

function revisionList(list: Bytes): (number | '*')[] {
  if (list.length > listBytesMax) rejectSyntax(`a list of revisions has at most ${listBytesMax} bytes`)
  return (list.length === 0 ? [] : toLatin1(list).split(',')).map(text =>
    text === '*'
      ? text
      : (parseSafeInteger(fromLatin1(text)) ?? rejectSyntax('a revision is an integer or *')),
  )
}

function isUnchanged(keyspace: Keyspace, key: Bytes, token: number): boolean {
  if (token >= 0) return (keyspace.revisionOf(key) ?? 0) === token
  // Below feature level 4 there are no markers, so a negative token fails, as it does in earlier releases.
  const name = toLatin1(key)
  // A key that was created and has then expired or was flushed keeps its marker until it is swept.
  return keyspace.keys.absences.since(name) === -token && !keyspace.keys.hasHeader(name)
}
