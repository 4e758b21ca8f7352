/** Tests every cell of the tables in src/cluster/shard/replica/phases.ts against a real replica, and against the documentation. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { describe, it } from 'node:test'
import type { RoundhouseError } from '../../../../src/base/errors.ts'
import { BrokenInvariant } from '../../../../src/base/lib/assert.ts'
import { stallMs } from '../../../../src/cluster/shard/jobs/stalls.ts'
import {
  type Event,
  nextPhase,
  type Phase,
  type Rules,
  rules,
} from '../../../../src/cluster/shard/replica/phases.ts'
import type { Settled } from '../../../../src/cluster/shard/writes/proposal.ts'
import type { Operation } from '../../../../src/core/commands/machine/envelope.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { draft } from '../../../../src/core/raft/types.ts'
import { largeWrite, leader, op, script } from '../leader.ts'

type Kind = Phase['kind']
const kinds = Object.keys(rules) as Kind[]

/** Returns a leader that has just entered the phase, between two turns. `job` gets the outcome of its script. */
async function replicaIn(kind: Kind) {
  const scene = await leader()
  const { host, send, outcomeOf } = scene
  const replica = scene.replica()
  const unchanged = script('return 1')
  await outcomeOf(send([unchanged]))
  await outcomeOf(send([op('SET', 'due', 'v', 'PX', '1')]))
  await host.run(10)
  const depose = () => {
    replica.step(draft('MsgHeartbeat', 1, 2, replica.raft.term + 1))
    replica.noticeLeadership()
  }
  let job: Settled[] | null = null
  if (kind === 'halted') replica.halt('a test')
  else if (kind === 'split') {
    send([op('SHARD.SPLIT', JSON.stringify({ shardCount: 1, doublings: 0, voters: [], learners: [] }))])
  } else if (kind === 'installing') {
    depose()
    replica.startInstall()
  } else if (kind !== 'open') {
    // A write that cannot join the series gives it something to wait for.
    if (kind === 'waiting') send([op('TXN.FORGET', '')])
    job = send([kind === 'confirming' ? unchanged : largeWrite])
  }
  assert.ok(await host.run(1_000, () => replica.phase.kind === kind))
  return { ...scene, replica, job, depose }
}

type Scene = Awaited<ReturnType<typeof replicaIn>>

const codeOf = ([outcome]: readonly Settled[]) =>
  outcome?.ok === false && outcome.isDefinite ? (outcome.error as RoundhouseError).code : null
const passedIn = ({ phase }: Scene['replica']) => ('passed' in phase ? phase.passed : 0)

/** Lets the replica do what it can with a write, now and after a stall. It applies nothing meanwhile. */
function fateOf(operation: Operation, { host, replica, send }: Scene): string {
  const outcomes = send([operation])
  const { queuedCount } = replica.writes
  replica.proposeQueued({ bytesLeft: replica.phase.kind === 'sending' ? 0 : Number.POSITIVE_INFINITY })
  if (codeOf(outcomes) !== null) return 'reject'
  host.world.nowMs += stallMs
  replica.expire(0)
  if (codeOf(outcomes) === 'STALLED') return 'yield'
  if (replica.writes.queuedCount === queuedCount) return 'wait'
  return passedIn(replica) > 0 ? 'pass' : 'go'
}

/** A parent that has split still leads, but applies nothing more. */
const hasEnded = ({ halted, children }: Scene['replica']) => halted !== null || children !== null
const waitOrReject = (replica: Scene['replica']) =>
  replica.isLeader && !hasEnded(replica) ? 'wait' : 'reject'

const probes: readonly (readonly [name: string, column: keyof Rules, probe: (scene: Scene) => string])[] = [
  ['a write', 'write', scene => fateOf(op('SET', 'k', 'v'), scene)],
  ['the heartbeat of a group', 'write', scene => fateOf(op('GROUP.HEARTBEAT', 'g', 'm', '1'), scene)],
  ['PREPARE', 'step', scene => fateOf(op('TXN.PREPARE', 'request'), scene)],
  ['COMMIT', 'step', scene => fateOf(op('TXN.COMMIT', 'request'), scene)],
  ['FINISH', 'write', scene => fateOf(op('TXN.FINISH', 'request'), scene)],
  ['RESOLVE', 'resolve', scene => fateOf(op('TXN.RESOLVE', 'id'), scene)],
  ['DECIDE', 'resolve', scene => fateOf(op('TXN.DECIDE', 'request'), scene)],
  [
    'VERIFY',
    'verify',
    ({ replica }) => (replica.proposeVerify() === null ? 'reject' : passedIn(replica) > 0 ? 'pass' : 'go'),
  ],
  [
    'a sweep',
    'upkeep',
    ({ replica }) => {
      Object.assign(replica.sweeps, { backlogMs: () => (replica.isLeader ? 1 : null) })
      return replica.sweeps.propose(1) ? 'go' : waitOrReject(replica)
    },
  ],
  [
    'a read',
    'read',
    ({ replica }) => {
      const { reads } = replica
      const outcomes: Settled[] = []
      const { args } = op('GET', 'k')
      const settle = (outcome: Settled) => void outcomes.push(outcome)
      replica.enqueueRead({ command: commands.get('GET')!, args, mayFollow: true, deadline: 0, settle })
      reads.closeWave()
      reads.confirm(reads.lastWave, replica.appliedIndex)
      reads.serveApplied(Number.POSITIVE_INFINITY)
      return outcomes[0] === undefined ? 'wait' : outcomes[0].ok ? 'go' : 'reject'
    },
  ],
  [
    'a checkpoint',
    'checkpoint',
    ({ host, replica }) => {
      const { checkpointer } = host.host
      assert.equal(checkpointer.isRunning, false)
      replica.checkpointWantedAt = replica.appliedIndex
      checkpointer.startNext(true, [replica])
      return checkpointer.isRunning ? 'go' : replica.halted === null ? 'wait' : 'reject'
    },
  ],
  [
    'a committed entry',
    'apply',
    ({ host, replica }) => {
      let count = 0
      Object.defineProperties(replica, {
        hasCommitted: { value: true },
        applyCommitted: { value: () => ++count > 0 },
      })
      Object.defineProperty(replica, 'unwrittenBytes', { value: Number.POSITIVE_INFINITY })
      const isApplied = (isShortOfMemory: boolean) => {
        Object.defineProperty(host.host.checkpointer, 'holdsUpApply', {
          value: isShortOfMemory,
          configurable: true,
        })
        host.host.applier.run([replica], () => true, Number.POSITIVE_INFINITY)
        return count > 0
      }
      if (isApplied(true)) return 'finish'
      return isApplied(false) ? 'go' : hasEnded(replica) ? 'reject' : 'wait'
    },
  ],
]

for (const kind of kinds)
  describe(`a replica that is ${kind}`, () => {
    for (const [name, column, probe] of probes)
      it(`lets ${name} ${rules[kind][column]}`, async () => {
        assert.equal(probe(await replicaIn(kind)), rules[kind][column])
      })

    // The script's last entry may commit under another leader, so its caller learns the outcome later.
    const isInLog = kind === 'committing' || kind === 'partlyApplied'
    const rejection = (job: Settled[] | null) => (job === null || isInLog ? null : 'NOT_LEADER')

    it('gives up its series when the leader changes', async () => {
      const { replica, job, depose } = await replicaIn(kind)
      depose()
      const stays = kind === 'partlyApplied' || kind === 'installing' || kind === 'split' || kind === 'halted'
      assert.deepEqual([replica.phase.kind, codeOf(job ?? [])], [stays ? kind : 'open', rejection(job)])
    })

    // No snapshot is newer than a parent's last entry.
    if (kind !== 'installing' && kind !== 'split')
      it('gives up its series for a snapshot', async () => {
        const { replica, job } = await replicaIn(kind)
        replica.startInstall()
        const next = kind === 'halted' ? kind : 'installing'
        assert.deepEqual([replica.phase.kind, codeOf(job ?? [])], [next, rejection(job)])
      })

    it('settles its callers when it halts', async () => {
      const { replica, job } = await replicaIn(kind)
      replica.halt('a test')
      assert.deepEqual([replica.phase.kind, job?.length ?? 1], ['halted', 1])
      assert.equal(codeOf(job ?? []), rejection(job) && 'QUARANTINED')
    })
  })

/** Returns the rows of the table in docs/internals/replica.md that has this first heading. */
function documented(heading: string): string[][] {
  const page = readFileSync(new URL('../../../../docs/internals/replica.md', import.meta.url), 'utf8')
  const table = page.split('\n\n').find(block => block.startsWith(`| ${heading} |`))!
  const cellsOf = (line: string) => line.replaceAll('`', '').split('|').slice(1, -1)
  return table
    .trim()
    .split('\n')
    .slice(2)
    .map(line => cellsOf(line).map(cell => cell.trim()))
}

describe('the documentation of the phases', () => {
  it('has the same rules', () => {
    const columns = Object.keys(rules.open).length
    assert.deepEqual(
      documented('Phase | Write, heartbeat').map(row => row.slice(0, 1 + columns)),
      kinds.map(kind => [kind, ...Object.values(rules[kind])]),
    )
  })

  it('has every transition, and any other event is a broken invariant', () => {
    const phaseOf = (kind: Kind) =>
      ({
        kind,
        interrupted: { kind: 'open' },
        ...(kind === 'running' || kind === 'sending' ? { passed: 0 } : {}),
      }) as Phase
    const rows = documented('Event')
    assert.equal(rows.length, 14)
    for (const [name, , from, to] of rows)
      for (const kind of kinds) {
        const next = () => nextPhase(phaseOf(kind), { kind: name } as Event).kind
        const isOfRows = kind === 'partlyApplied' || kind === 'installing' || kind === 'split'
        if (kind === 'halted' || (name === 'ended' && isOfRows)) assert.equal(next(), kind)
        else if (from === 'any' || from!.split(', ').includes(kind))
          assert.equal(
            next(),
            to === 'the same' ? kind : to === 'the interrupted one' ? 'open' : to,
            `${kind} ${name}`,
          )
        else assert.throws(next, BrokenInvariant, `${kind} ${name}`)
      }
  })
})
