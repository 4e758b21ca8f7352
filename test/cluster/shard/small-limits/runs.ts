/** The ways in which a shard arrives at its rows: as a leader, from its journal, from a snapshot, and from an archive. */

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { archiveFormat, withHeader } from '../../../../src/backup/archive/format.ts'
import { fileName } from '../../../../src/backup/archive/names.ts'
import { RollForward } from '../../../../src/backup/archive/roll-forward.ts'
import { directoryStorage } from '../../../../src/backup/objects/storage.ts'
import { oneShard } from '../../../../src/base/api/slot.ts'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { emptyBytes } from '../../../../src/base/lib/bytes.ts'
import { crc32 } from '../../../../src/base/lib/crc.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { packEntries } from '../../../../src/cluster/shard/archive/excerpts.ts'
import type { ReplicaState } from '../../../../src/cluster/shard/ports.ts'
import type { Settled } from '../../../../src/cluster/shard/writes/proposal.ts'
import type { Plan, Reply } from '../../../../src/core/commands/command.ts'
import { encodeEnvelope, type Operation } from '../../../../src/core/commands/machine/envelope.ts'
import { clockEnvelope, StateMachine } from '../../../../src/core/commands/machine/machine.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import {
  decodePrepare,
  encodeFinish,
  readResponse,
} from '../../../../src/core/commands/transactions/messages.ts'
import { Keyspace } from '../../../../src/core/keyspace/keyspace.ts'
import { allRows } from '../../../../src/core/keyspace/rows/image.ts'
import { systemRows } from '../../../../src/core/keyspace/rows/rows.ts'
import type { SessionUse } from '../../../../src/core/keyspace/sessions.ts'
import type { Entry } from '../../../../src/core/raft/types.ts'
import { fileWith } from '../../../backup/archive/writers.ts'
import { plain, sessionId } from '../../../core/commands/shard.ts'
import { openStore, replicaId, type Settings, type StoredShard } from './stored-shard.ts'
import { isDraw, type Round, startMs, varyingReplies } from './workload.ts'

/** Runs the rounds, and returns a line for the result of each call. */
export async function lead(shard: StoredShard, rounds: readonly Round[]): Promise<string[]> {
  const { host } = shard
  await host.replicas.found(0, replicaId)
  const { replica } = shard
  const lines: string[] = []
  const random = new Prng(1)
  let sequence = 0
  for (const [number, { nowMs, database, writes, draws, calls }] of rounds.entries()) {
    const send = (operations: readonly Operation[], session: SessionUse | null = null) =>
      new Promise<Settled>(settle => {
        const command = commands.get(operations[0]!.command)!
        const isIndependent = operations.length > 1
        const request = { database, deadline: Number.POSITIVE_INFINITY, settle }
        if (command.access === 'read' && !isIndependent)
          replica.enqueueRead({ ...request, command, args: operations[0]!.args })
        else replica.enqueueWrite({ ...request, operations, session, isIndependent, level: supportedLevel })
        host.touch(replica)
      })
    const prepareAndFinish = async (prepare: Operation): Promise<Settled> => {
      const result = await send([prepare])
      const response = result.ok ? readResponse(result.replies[0]!, 1) : null
      if (response === null || response instanceof Error) return result
      const { id } = decodePrepare(prepare.args)
      const args = encodeFinish({ id, verdict: 'commit', revision: response.numbers[0]! })
      return await send([{ command: 'TXN.FINISH', args }])
    }
    const call = async (operation: Operation): Promise<Settled> => {
      if (operation.command === 'TXN.PREPARE') return await prepareAndFinish(operation)
      let step: Plan | Reply | undefined = commands
        .get(operation.command)!
        .plan?.(operation.args, oneShard, random, supportedLevel)
      if (step === undefined) return await send([operation])
      while ('request' in step) {
        const replies: Reply[] = []
        for (const { command = operation.command, args } of step.request) {
          const result = await send([{ command, args }])
          if (!result.ok) return result
          replies.push(result.replies[0]!)
        }
        step = step.next(replies)
      }
      return { ok: true, replies: [step], index: 0 }
    }
    const note = (operations: readonly Operation[], result: Settled) =>
      lines.push(
        `round ${number}, ${operations.map(({ command }) => command)}: ${textOf(operations[0]!, result)}`,
      )

    shard.wallMs = nowMs
    await settle(shard)
    const session = { id: sessionId(startMs), ackedBelow: sequence + 1 }
    const results = await Promise.all(writes.map(each => send(each, { ...session, sequence: ++sequence })))
    for (const [i, result] of results.entries()) note(writes[i]!, result)
    if (draws.length > 0)
      replica.writes.proposeOwn({ timestampMs: nowMs, session: null, operations: draws, level: 9 })
    await settle(shard)
    for (const each of calls) note([each], await call(each))
  }
  await settle(shard)
  return lines
}

/** Waits until everything is applied and swept. */
function settle(shard: StoredShard): Promise<void> {
  const { host, replica } = shard
  return shard.until(() => {
    host.touch(replica)
    host.sweep()
    return replica.isSettledLeader && replica.sweeps.backlogMs() === null
  })
}

/** Of a draw, only the number of elements is certain. */
function textOf(operation: Operation, result: Settled): string {
  if (!result.ok) return result.error.message
  if (varyingReplies.has(operation.command)) return 'done'
  const replies = result.replies.map(plain)
  if (isDraw(operation)) return `${replies.flat().filter(each => each !== null).length} drawn`
  const text = JSON.stringify(replies, (_, value) =>
    typeof value === 'bigint' ? `${value}` : value,
  ).replace(/drawn\d+/g, 'drawn')
  return text.length < 300 ? text : createHash('sha1').update(text).digest('hex')
}

/** A line for each row and record. The clock row is left out, because every election adds an entry. */
export function contentsOf(state: ReplicaState): string[] {
  const lines: string[] = []
  for (const [key, value] of state.range(...allRows))
    if (key !== systemRows.clock) lines.push(`${JSON.stringify(key)} ${value.length} ${crc32(value)}`)
  const { partitions } = new Keyspace(state)
  for (const stream of [1, 2, 3, 4, 5]) {
    const id = { stream, partition: 0 }
    // A read ends where a checkpoint has.
    for (let from = partitions.find(id)?.start; from !== undefined; ) {
      const { records, next } = partitions.read(id, from, 1e6, 1e9)
      for (const record of records.views()) lines.push(`${stream} ${crc32(record)}`)
      from = next > from ? next : undefined
    }
  }
  return lines
}

/** Applies the whole journal, and returns the contents. */
export async function replay(shard: StoredShard): Promise<string[]> {
  await shard.until(() => shard.replica.isSettledLeader)
  shard.replica.prepareCheckpoint()
  return contentsOf(shard.replica.state)
}

/** Applies the journal until the first checkpoint within a batch has started after this index. */
export async function replayIntoBatch(shard: StoredShard, index: number): Promise<void> {
  const { host, replica } = shard
  const { state } = replica
  const { checkpoint } = state
  state.checkpoint = meta => {
    host.isStopped ||= meta.index >= index && new StateMachine(state, commands).isSplit
    return checkpoint.call(state, meta)
  }
  await shard.until(() => host.isStopped || replica.isSettledLeader)
  assert.ok(host.isStopped, 'no checkpoint was within a batch')
}

export async function copySnapshot(from: string, to: string, settings: Settings): Promise<void> {
  const [sender, receiver] = [openStore(from, settings), openStore(to, settings)]
  try {
    const snapshot = await sender.open(replicaId).takeSnapshot()
    const staged = receiver.open(replicaId).stage(snapshot.manifest)
    for (let next = staged.next(); next !== null; next = staged.next())
      staged.write(next.part, next.position, snapshot.read(next.part, next.position, next.length))
    await staged.verify()
    await staged.install()
    snapshot.release()
  } finally {
    await Promise.all([sender.close(), receiver.close()])
  }
}

/** Applies an archive of the entries to an empty shard, and returns the contents. */
export async function rollForward(
  directory: string,
  entries: readonly Entry[],
  settings: Settings,
): Promise<string[]> {
  const store = openStore(directory, settings)
  try {
    const atMs = 2 * startMs
    const position = { index: entries[0]!.index - 1, term: 1 }
    const states = [store.open(replicaId), store.open(replicaId + 1)]
    // The second shard is the primary of every prepared piece. Its clock is past their deadlines, so FINISH waits for nothing.
    new StateMachine(states[1]!, commands).apply(1, encodeEnvelope(clockEnvelope(atMs)))
    for (const state of states) await state.checkpoint({ ...position, configuration: emptyBytes })
    const names = { cluster_id: 'c', archive_id: 'a', run: 'r' }
    const header = {
      ...names,
      format: archiveFormat,
      sequence: 1,
      previous_bytes: 0,
      through_ms: 0,
      positions: [position, position],
    }
    const slice = { log: 0, last: entries.at(-1)!, clockMs: atMs, entries: packEntries(entries) }
    const bytes = await fileWith(header, { throughMs: atMs, excerpts: [slice] })
    const name = fileName(1)
    writeFileSync(join(directory, name), bytes)
    const files = [withHeader({ name, sequence: 1, last: 1, storedBytes: bytes.length }, header)]
    const { memtablesBytesMax } = settings
    const rolling = new RollForward({
      atMs,
      states,
      store,
      storage: directoryStorage(directory),
      files,
      memtablesBytesMax,
    })
    // The meta shard is empty. This catalog has deleted every stream, so that STREAM.DROP waits for nothing.
    Object.defineProperty(rolling, 'metadata', { value: { streams: new Map(), nextStream: 9 } })
    await rolling.apply()
    return contentsOf(states[0]!)
  } finally {
    await store.close()
  }
}
