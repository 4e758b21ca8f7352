/** A sole leader that runs scripts, for the tests of its phases. */
import assert from 'node:assert/strict'
import type { RoundhouseError } from '../../../src/base/errors.ts'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import type { Settled } from '../../../src/cluster/shard/writes/proposal.ts'
import type { Command } from '../../../src/core/commands/command.ts'
import type { Operation } from '../../../src/core/commands/machine/envelope.ts'
import { requestArgs } from '../../../src/core/commands/scripts/request.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { systemRows } from '../../../src/core/keyspace/rows/rows.ts'
import type { SessionUse } from '../../../src/core/keyspace/sessions.ts'
import { sessionId } from '../../core/commands/shard.ts'
import { textOf } from '../../sim/client.ts'
import { SingleHost } from './single-host.ts'

export const slowMs = 20
const keyCount = 200

export const op = (command: string, ...args: string[]): Operation => ({ command, args: args.map(fromUtf8) })

export function script(body: string): Operation {
  const args = requestArgs({
    routingKey: fromUtf8('k'),
    script: fromUtf8(body),
    form: 'body',
    keys: [],
    args: [],
    isReadOnly: false,
    isAllOrNothing: false,
    shardCount: 1,
    caller: 1,
    grants: null,
  })
  return { command: 'SCRIPT.RUN', args }
}

export const largeWrite = script(`for i = 1, ${keyCount} do redis.call('incr', 'k' .. i) end`)

/** A host that leads replica 1. Its chunks hold a few rows each, and INCRBY takes `slowMs`. */
export async function leader(prepare: (host: SingleHost) => void = () => {}) {
  const host = new SingleHost()
  const disk = { isNearlyFull: false }
  const incrby = commands.get('INCRBY')!
  const run: Command['run'] = (...args) => {
    host.world.nowMs += slowMs
    return incrby.run(...args)
  }
  host.table = new Map([...commands, ['INCRBY', { ...incrby, run }]])
  host.raft = { ...host.raft, limits: { maxSizePerMsg: 128, maxUncommittedEntriesSize: 512 } }
  host.freeSpace = {
    freeBytes: () => Number.POSITIVE_INFINITY,
    isFull: () => false,
    isExhausted: () => false,
    isAbsent: () => false,
    freeBytesOf: () => 0,
    isNearlyFull: () => disk.isNearlyFull,
    isOfUsers: () => true,
  }
  host.level = supportedLevel
  prepare(host)
  host.start()
  await host.found(1, 1)
  const replica = () => host.host.replica(1)!
  const send = (operations: readonly Operation[], session: SessionUse | null = null, orderKey?: object) => {
    const outcomes: Settled[] = []
    const deadline = host.world.nowMs + 5_000
    const settle = (outcome: Settled) => void outcomes.push(outcome)
    replica().enqueueWrite({ operations, session, level: host.level, orderKey, deadline, settle })
    host.host.touch(replica())
    return outcomes
  }
  /** Waits for the only outcome of a write, and returns its first reply or its error code. */
  const outcomeOf = async (outcomes: readonly Settled[]) => {
    await host.run(60_000, () => outcomes.length > 0)
    assert.equal(outcomes.length, 1)
    const outcome = outcomes[0]!
    if (outcome.ok) return textOf(outcome.replies[0]!)
    assert.ok(outcome.isDefinite)
    return (outcome.error as RoundhouseError).code
  }
  const session: SessionUse = { id: sessionId(Math.floor(host.world.wallMs)), sequence: 1, ackedBelow: 1 }
  const hasChunks = () => replica().state.get(systemRows.chunks) !== undefined
  const ends = () => [host.get(1, 'k1'), host.get(1, `k${keyCount}`)]
  return { host, disk, replica, send, outcomeOf, session, hasChunks, ends }
}
