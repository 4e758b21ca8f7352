/**
 * No call holds the main thread for longer than a few thousand rows take. Each command runs on large data, where a replica would
 * run it, on a clock that advances only with the rows and bytes that it handles. A call passes if it ends in time, or moves to a
 * thread in time.
 */

import assert from 'node:assert/strict'
import { before, describe, it } from 'node:test'
import { oneShard, shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { type Bytes, fromLatin1 } from '../../../../src/base/lib/bytes.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { runsAtLeader } from '../../../../src/cluster/shard/jobs/computed-series.ts'
import { startsInThread } from '../../../../src/cluster/shard/jobs/series-runner.ts'
import { runShort } from '../../../../src/cluster/shard/jobs/short-runs.ts'
import { ShortReads } from '../../../../src/cluster/shard/reads/short-reads.ts'
import { hasHeavyReads } from '../../../../src/cluster/shard/writes/heavy-reads.ts'
import { runJob } from '../../../../src/core/commands/effects/runner.ts'
import { prepareOperation } from '../../../../src/core/commands/machine/envelope.ts'
import { StateMachine } from '../../../../src/core/commands/machine/machine.ts'
import type { Supervisor } from '../../../../src/core/commands/scripts/supervision.ts'
import { decodeResult } from '../../../../src/core/commands/shared/entry-result.ts'
import { commands, parseSpanningCall } from '../../../../src/core/commands/table.ts'
import type { RowStore } from '../../../../src/core/keyspace/rows/row-store.ts'
import { prefixes } from '../../../../src/core/keyspace/rows/rows.ts'
import { bounded, exempt as exemptFromGrowth, linear } from '../../../core/commands/growth/cases.ts'
import { Data, wordsOf } from '../../../core/commands/growth/data.ts'
import { WorkClock } from '../../../support/work-clock.ts'
import { exempt, largeCalls } from './large-calls.ts'

const size = 13_000
const rowsMax = 5_000
const msPerRow = 0.01
/** The elements of a packed row cost about as much as rows of this size. A long string is only copied. */
const bytesPerRow = 48
const longStringBytes = 64 * 1024
const nowMs = 1_700_000_000_000

function metered(rows: RowStore, clock: WorkClock): RowStore {
  const count = (bytes: number) =>
    clock.work(msPerRow * Math.max(1, bytes < longStringBytes ? bytes / bytesPerRow : 1))
  return Object.create(rows, {
    get: {
      value(key: string, isHeaderOnly?: boolean) {
        const value = rows.get(key, isHeaderOnly)
        count(isHeaderOnly === true ? 0 : (value?.length ?? 0))
        return value
      },
    },
    range: {
      value: (from: string, to: string) =>
        rows.range(from, to).filter(row => {
          count(row.key.startsWith(prefixes.header) ? 0 : row.valueLength)
          return true
        }),
    },
  })
}

function argumentsOf(line: string): Bytes[] {
  const [fixed = '', repeated] = line.split(' ; ')[0]!.split(' … ')
  const words = wordsOf(fixed, false)
  for (let i = 0; repeated !== undefined && i < 20_000; i++)
    words.push(...wordsOf(repeated.replaceAll('#', String(i)), false))
  return words.map(fromLatin1)
}

/** Returns the number of rows that the call has read or changed on the main thread. */
function rowsOnMainThread(stored: RowStore, line: string, isInTransaction = false): number {
  const { command, args } = parseSpanningCall(line.split(' ')[0]!, argumentsOf(line).slice(1))
  const clock = new WorkClock()
  const rows = metered(stored, clock)
  const machine = new StateMachine(rows, commands)
  const options = { machine, clock, log: silentLogger, level: () => supportedLevel }
  if (isInTransaction && (command.access === 'write' || command.mayBeAtomic === false)) return 0
  if (command.access === 'read' && !isInTransaction) {
    const [step] = command.plan?.(args, oneShard, new Prng(1)).request ?? []
    const result = new ShortReads(0, options).run(command, step?.args ?? args, { wallNowMs: nowMs })
    if (result.kind === 'rejected') throw result.error
    return clock.now() / msPerRow
  }
  const operations = [prepareOperation(command, args, { wallMs: nowMs, random: new Prng(1) })]
  const level = supportedLevel
  const write = { operations, level, session: null, deadline: 0, settle: () => {} }
  const isJob = runsAtLeader(write, commands) || hasHeavyReads(write, commands, machine)
  if (clock.now() > rowsMax * msPerRow) return clock.now() / msPerRow
  const triedMs = clock.now()
  if (isJob && startsInThread(operations)) return 0
  const job = {
    operations,
    isIndependent: false,
    database: 0,
    level,
    revision: machine.revision + 1,
    term: 1,
    nowMs,
    logClockMs: nowMs,
    isOutOfSpace: false,
  }
  const run = (supervisor: Supervisor) => runJob(rows, commands, job, supervisor)
  // An entry handles the same rows as a job that nothing interrupts.
  const effects = isJob ? runShort(options, 0, run) : run({ check: () => {}, reserve: () => {} })
  if (effects instanceof Error) throw effects
  if (effects === null) return (clock.now() - triedMs) / msPerRow
  const result = decodeResult(effects.result)
  if (result.kind === 'rejected' && largeCalls.includes(line)) throw result.error
  // Appends read nothing, so only their changes show their work.
  const changedRows = effects.changes.length < size * 500 ? effects.changes.length / bytesPerRow : 0
  return Math.max((clock.now() - triedMs) / msPerRow, changedRows)
}

describe('a call on large data', () => {
  let rows: RowStore
  before(() => {
    rows = Data.of(size).rows[shardOfSlot(slotOf(argumentsOf(':hash')[0]!), 2)]!
  })

  const stallsOf = (isInTransaction: boolean) =>
    [...new Set([...bounded, ...linear, ...largeCalls])].flatMap(line => {
      const count = Math.round(rowsOnMainThread(rows, line, isInTransaction))
      return count > rowsMax ? [`${line}: ${count} rows`] : []
    })

  it('ends or moves to a thread within a few thousand rows', () => {
    assert.deepEqual(stallsOf(false), [])
  })

  it('does the same if it is a read in a transaction', () => {
    assert.deepEqual(stallsOf(true), [])
  })

  it('is tried for every command, and with large arguments if it takes a list or a count', () => {
    const namesIn = (lines: readonly string[]) => new Set(lines.map(line => line.split(' ')[0]))
    const [tried, large] = [namesIn([...bounded, ...linear]), namesIn(largeCalls)]
    const missing = [...commands.values()].filter(({ name, usage }) => {
      if ([...exemptFromGrowth, ...exempt].some(([names]) => names.test(name))) return false
      return !(/…|count/i.test(usage) ? large : tried).has(name)
    })
    assert.deepEqual(
      missing.map(({ name }) => name),
      [],
    )
  })
})
