import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { status } from '@grpc/grpc-js'
import type { SequenceNumber } from '../../../src/base/api/sessions.ts'
import { sharedSequence } from '../../../src/client/core/shared-session.ts'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { createdAt, SessionTable } from '../../../src/core/keyspace/sessions.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { runSubcommand } from '../../../src/tools/cli/keys/run.ts'
import { setSubcommand } from '../../../src/tools/cli/keys/set.ts'
import {
  count,
  type FakeResponses,
  fakeNode,
  fakeShell,
  rejection,
  success,
} from '../../tools/cli/fake-cluster.ts'

const minute = 60_000
/** The start of a half hour. */
const start = 1_800_000_000_000

/** Returns the session table's decision on a write. */
function write(table: SessionTable, number: SequenceNumber, logNowMs: number): string {
  const use = { id: number.id, sequence: number.sequence, ackedBelow: number.ackedBelow() }
  const check = table.check(use, logNowMs, 4)
  if (check.kind === 'rejected') return check.error.code
  if (check.kind === 'new') table.keep(use, logNowMs, 4, Buffer.from('done'))
  return check.kind
}

describe('the shared session for one-off writes', () => {
  it('is the same for all processes of a user on a machine for half an hour', () => {
    const one = sharedSequence(start, 'machine 1000')
    assert.deepEqual(sharedSequence(start + 30 * minute - 1, 'machine 1000').id, one.id)
    assert.notDeepEqual(sharedSequence(start + 30 * minute, 'machine 1000').id, one.id)
    assert.notDeepEqual(sharedSequence(start, 'machine 1001').id, one.id)
    assert.equal(one.id.length, 16)
    assert.equal(createdAt(one.id), start)
  })

  it('takes few rows in a shard, however many writes there are', () => {
    const table = new SessionTable(new MemoryRows())
    // More writes than a shard's session limit.
    for (let ms = start; ms < start + 180 * minute; ms += 1_000)
      assert.equal(write(table, sharedSequence(ms, 'm'), ms), 'new')
    assert.equal(table.count, 6)
  })

  it('recognizes a write that is retried within its window', () => {
    const table = new SessionTable(new MemoryRows())
    for (const ms of [start, start + 29 * minute + 59_999]) {
      const first = sharedSequence(ms, 'm')
      assert.equal(write(table, first, ms), 'new')
      for (let i = 0; i < 100; i++) assert.equal(write(table, sharedSequence(ms, 'm'), ms), 'new')
      for (let later = 0; later < minute; later += 1_000)
        assert.equal(write(table, sharedSequence(ms + later, 'm'), ms + later), 'new')
      assert.equal(write(table, first, ms + minute), 'repeated')
    }
  })

  it('never gives two writes the same sequence, and uses only safe integers', () => {
    const sequences = Array.from(
      { length: 10_000 },
      () => sharedSequence(start + 30 * minute - 1, 'm').sequence,
    )
    assert.ok(new Set(sequences).size >= 9_999)
    for (const sequence of sequences) assert.ok(Number.isSafeInteger(sequence))
    const first = sharedSequence(start, 'm')
    assert.ok(first.sequence > 0 && first.ackedBelow() === 0)
  })

  it('rejects a write that arrives after its window as stale', () => {
    const table = new SessionTable(new MemoryRows())
    const late = sharedSequence(start, 'm')
    assert.equal(write(table, sharedSequence(start + 2 * minute, 'm'), start + 2 * minute), 'new')
    assert.equal(write(table, late, start + 2 * minute), 'SESSION_STALE')
  })
})

async function roundhouse(responses: FakeResponses, ...args: string[]) {
  const node = await fakeNode(responses)
  try {
    const shell = fakeShell({ ROUNDHOUSE_NODE: node.address })
    const code = await runCli([...args, '-o', 'json'], shell, [setSubcommand, runSubcommand])
    return { code, requests: node.requests, json: JSON.parse(shell.stdout.text()) as Record<string, unknown> }
  } finally {
    node.close()
  }
}

describe('a one-off write', () => {
  const full = rejection(status.RESOURCE_EXHAUSTED, 'SESSION_FULL', 'SESSION_FULL sessions in this shard')
  const withoutSession = ({ session }: { readonly session: Buffer }) => session.length === 0

  it('uses the shared session, or its own if it may be retried for a long time', async () => {
    const command = () => success(true)
    const [first, second, patient] = [
      await roundhouse({ command }, 'set', 'k', 'v'),
      await roundhouse({ command }, 'set', 'k', 'v'),
      await roundhouse({ command }, 'set', 'k', 'v', '--timeout', '5m'),
    ].map(({ requests }) => requests[0]!)
    assert.deepEqual(first!.session, second!.session)
    assert.notEqual(first!.sequence, second!.sequence)
    assert.notDeepEqual(patient!.session, first!.session)
    assert.deepEqual([patient!.sequence, patient!.ackedBelow], [1n, 1n])
  })

  it('is sent without a session if the table is full', async () => {
    const { code, requests } = await roundhouse(
      { command: request => (withoutSession(request) ? success(true) : full) },
      'set',
      'k',
      'v',
    )
    assert.deepEqual([code, requests.map(withoutSession)], [0, [false, true]])
  })

  it('is not retried if its attempt without a session has an unknown outcome', async () => {
    const undecided = rejection(status.DEADLINE_EXCEEDED, 'OUTCOME_UNKNOWN', 'outcome unknown')
    const { code, json, requests } = await roundhouse(
      { command: request => (withoutSession(request) ? undecided : full) },
      'run',
      'INCR',
      'n',
    )
    assert.deepEqual([code, json.outcome, requests.length], [75, 'unknown', 2])
  })

  it('is rejected if it may have been partly applied', async () => {
    const { code, requests } = await roundhouse(
      { command: request => (withoutSession(request) ? count(2n) : full) },
      'run',
      'DEL',
      'a',
      'b',
    )
    assert.deepEqual([code, requests.length], [75, 1])
  })
})
