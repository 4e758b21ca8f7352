/** The steps of transactions across shards. Only nodes send them; participant.ts implements them. */

import { featureLevels } from '../../../base/feature-levels.ts'
import { toLatin1 } from '../../../base/lib/bytes.ts'
import { runToEnd } from '../../../base/lib/pausable.ts'
import { transactionIdBytes } from '../../keyspace/transactions/rows.ts'
import { type Command, read, write } from '../command.ts'
import type { Operation } from '../machine/envelope.ts'
import {
  type AnyPieceRequest,
  decodeCommit,
  decodeDecide,
  decodeDraw,
  decodeFinish,
  decodeIds,
  decodePrepare,
  decodeRead,
  encodeIds,
  hasDraws,
  hasFlag,
} from './messages.ts'
import { participantOf } from './participant.ts'
import { dumpKey, putKey } from './transfer.ts'

const step = {
  usage: 'request',
  keys: 'none',
  isInternal: true,
  isIdempotent: true,
} as const

export const prepare = write({
  ...step,
  name: 'TXN.PREPARE',
  summary: 'Runs a piece of a transaction without applying it, and locks its keys',
  frees: args => hasFlag(args, 'frees'),
  run(keyspace, args) {
    const participant = participantOf(keyspace)
    return runToEnd(participant.prepare(participant.requestIn(args, decodePrepare)))
  },
})

export const commit = write({
  ...step,
  name: 'TXN.COMMIT',
  summary: 'Applies the primary piece of a transaction and records that it has committed',
  frees: args => hasFlag(args, 'frees'),
  takes: args => hasFlag(args, 'takes'),
  run(keyspace, args) {
    const participant = participantOf(keyspace)
    return runToEnd(participant.commit(participant.requestIn(args, decodeCommit)))
  },
})

/** Accepted on a full disk: the piece was admitted by PREPARE, and its locks must not outlast the outage. */
export const finish = write({
  ...step,
  name: 'TXN.FINISH',
  summary: 'Applies or drops a prepared piece, and releases its locks',
  frees: true,
  run: (keyspace, args) => runToEnd(participantOf(keyspace).finish(decodeFinish(args))),
})

export const resolve = write({
  ...step,
  name: 'TXN.RESOLVE',
  summary: 'Returns the outcome of a transaction, and aborts it unless it has committed or may have',
  frees: true,
  run: (keyspace, [id]) =>
    participantOf(keyspace).resolve(toLatin1(id!).padEnd(transactionIdBytes).slice(0, transactionIdBytes)),
})

export const decide = write({
  ...step,
  name: 'TXN.DECIDE',
  summary: 'Records the outcome of a parallel commit unless it has one, and returns the outcome',
  since: featureLevels.parallelCommits,
  frees: true,
  run(keyspace, args) {
    const request = decodeDecide(args)
    return participantOf(keyspace).resolve(request.id, request)
  },
})

export const forget = write({
  ...step,
  name: 'TXN.FORGET',
  summary: 'Removes the outcomes of finished transactions',
  frees: true,
  run: (keyspace, args) => participantOf(keyspace).forget(decodeIds(args)),
})

export const readPiece = read({
  ...step,
  name: 'TXN.READ',
  summary: 'Runs a piece of a transaction without applying it or locking',
  work: args => (hasDraws(args) ? 'unbounded' : 0),
  run: (keyspace, args) => participantOf(keyspace).read(decodeRead(args)),
})

export const draw = read({
  ...step,
  name: 'TXN.DRAW',
  summary: 'Chooses the random elements for a piece of a transaction',
  mayBeAtomic: false,
  work: 'unbounded',
  run: (keyspace, args) => participantOf(keyspace).draw(decodeDraw(args)),
})

export const list = read({
  ...step,
  name: 'TXN.LIST',
  summary: 'Returns the IDs of the prepared pieces',
  usage: '',
  run: keyspace => ({ kind: 'value', value: encodeIds(participantOf(keyspace).locks.holders.keys())[0]! }),
})

/** Decodes the request of a step that has a piece, and returns null for any other command. Throws INVALID_ARGUMENT. */
export function requestOf({ command, args }: Operation): AnyPieceRequest | null {
  if (command === prepare.name) return decodePrepare(args)
  if (command === commit.name) return decodeCommit(args)
  return command === readPiece.name ? decodeRead(args) : null
}

const steps: readonly Command[] = [prepare, commit, finish, resolve, decide, forget, readPiece, draw, list]

export const stepsByName: ReadonlyMap<string, Command> = new Map(steps.map(each => [each.name, each]))

export const transactionCommands: readonly Command[] = [...steps, dumpKey, putKey]
