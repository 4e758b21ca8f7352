/** Fuzzes the bundles of calls that nodes forward to each other, and their outcomes. */
import assert from 'node:assert/strict'
import { type ErrorCode, RoundhouseError } from '../../src/base/errors.ts'
import { ByteWriter } from '../../src/base/lib/byte-writer.ts'
import { type Bytes, fromUtf8 } from '../../src/base/lib/bytes.ts'
import { type Call, plainCall } from '../../src/cluster/node/ports.ts'
import { decodeBundle, decodeOutcomes, encodeOutcomes } from '../../src/cluster/node/routing/bundle-codec.ts'
import { decodeNotice, encodeNotice } from '../../src/cluster/node/transactions/finisher.ts'
import { type Outcome, withReport, writeCall } from '../../src/core/commands/machine/call-codec.ts'
import {
  decodeDecide,
  decodeDraw,
  decodeDrawn,
  decodeFinish,
  decodePrepare,
  drawnReply,
  encodeDecide,
  encodeDraw,
  encodeFinish,
  encodePrepare,
} from '../../src/core/commands/transactions/messages.ts'
import { emptyPiece } from '../../src/core/commands/transactions/piece.ts'
import { noLocks, pieceSteps } from '../../src/core/keyspace/transactions/rows.ts'
import { decodeCalls, decodeResponses, PackedWriter } from '../../src/wire/peer/call-messages.ts'
import { decodes, type Family } from './family.ts'
import { Mutator } from './mutate.ts'

const [key, value] = [fromUtf8('key'), fromUtf8('a value')]
const calls: readonly Call[] = [
  { ...plainCall('GET', [key], 1), read: 'stale' },
  {
    ...plainCall('SET', [key, value], 1),
    shard: 300,
    session: { id: new Uint8Array(16), sequence: 900, ackedBelow: 7 },
  },
]
const outcomes: readonly Outcome[] = [
  withReport({ reply: { kind: 'nil' }, revision: 1, lagMs: 0 }, [6, 250_000, 9, 1_200]),
  { reply: { kind: 'count', count: -1 }, revision: 2 ** 40, lagMs: 3 },
  { reply: { kind: 'list', items: [{ key, value }, {}], cursor: key }, revision: 1, lagMs: 0 },
  new RoundhouseError('NOT_LEADER', { shard: 1, leader: 'n2', address: 'n2:1' }),
]

const id = 'a transaction ID'
const participants = new Map([
  [1, 7],
  [300, 2 ** 40],
])

function family(
  name: string,
  written: () => Bytes,
  decode: (bytes: Bytes) => unknown,
  rejects: ErrorCode = 'INVALID_ARGUMENT',
): Family {
  return {
    name,
    rejects,
    share: 0.5,
    async open() {
      const mutator = new Mutator([written()])
      return { run: random => decodes([rejects], () => decode(mutator.next(random))) }
    },
  }
}

function packed(write: (message: PackedWriter) => void): Bytes {
  const message = new PackedWriter()
  write(message)
  return message.finish()
}

export const forwardingFamilies: readonly Family[] = [
  family(
    'parallel-pieces',
    () => {
      const flags = { mayWait: false, isDry: false, frees: false, takes: false }
      const piece = { ...emptyPiece, level: 14, operations: [{ command: 'GET', args: [key], position: 1 }] }
      const fields = { primaryShard: 300, step: pieceSteps.parallel, locks: noLocks, shards: [1, 2] }
      return encodePrepare({ ...flags, ...fields, id, piece, expected: value })[0]!
    },
    bytes => decodePrepare([bytes]),
  ),
  family(
    'finishes',
    () => encodeFinish({ id, verdict: 'commit', revision: 7, participants })[0]!,
    bytes => decodeFinish([bytes]),
  ),
  family(
    'decisions',
    () => encodeDecide({ id, isCommitted: true, participants })[0]!,
    bytes => decodeDecide([bytes]),
  ),
  family(
    'commit-notices',
    () => encodeNotice({ id, primary: 300, participants, isRecorded: false }, [1, 300])[0]!,
    bytes => decodeNotice([bytes], 512),
  ),
  family(
    'drawn-pieces',
    () =>
      encodeDraw({
        ...emptyPiece,
        level: 10,
        operations: [{ command: 'SPOP', args: [key], position: 1, drawn: ['a', ''] }],
      })[0]!,
    bytes => decodeDraw([bytes]),
  ),
  family(
    'drawn-names',
    () => (drawnReply([['a', 'bc'], []]) as { value: Bytes }).value,
    value => decodeDrawn({ kind: 'value', value }),
  ),
  family(
    'forwarded-calls',
    () => packed(message => calls.map((call, i) => message.call(i, 5_000, call))),
    decodeCalls,
  ),
  family(
    'forwarded-outcomes',
    () => packed(message => outcomes.map((each, i) => message.outcome(i, each))),
    decodeResponses,
  ),
  family(
    'write-bundles',
    () => {
      const writer = new ByteWriter()
      for (const call of calls) writeCall(writer, call)
      return writer.finish()
    },
    bytes => decodeBundle({ args: [bytes], timeoutMs: 1 }),
  ),
  family(
    'bundle-outcomes',
    () => (encodeOutcomes(outcomes).reply as { value: Bytes }).value,
    value => {
      const found = decodeOutcomes({ kind: 'value', value }, outcomes.length)
      assert.equal(found.length, outcomes.length)
      if (found.at(-1) instanceof RoundhouseError) throw found.at(-1)
    },
    'OUTCOME_UNKNOWN',
  ),
]
