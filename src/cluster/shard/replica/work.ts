import { prices, replyingUs } from '../../../base/lib/prices.ts'
import type { Reply } from '../../../core/commands/command.ts'
import { bytesOfReply } from '../../../core/commands/machine/operations.ts'
import { scriptRunSteps } from '../../../core/commands/scripts/engine.ts'
import { visited } from '../../../core/commands/scripts/supervision.ts'
import { elementsOf } from '../../../core/commands/shared/replies.ts'
import { SlicedList } from '../../../core/commands/shared/sliced-list.ts'
import { localRecordsOf } from '../../../core/commands/streams/records-reply.ts'
import type { SpanSink } from '../loop/delays.ts'

/** A read that has visited no more than its arguments and this many bytes is not worth measuring. */
const plainReadBytes = 4_096

/** What a replica has done since node/control/load-meter.ts last collected it. The methods also charge the call that caused it. */
export class Work {
  /** The calls that it has received. */
  reads = 0
  writes = 0
  /** The calls of stationary clients of this node (`Call.isStationary`): those that need the leader, and those that do not. */
  stationaryWrites = 0
  stationaryReads = 0
  /** The keys or fields that reads have named, and the elements that they have returned. */
  readArguments = 0
  readItems = 0
  readBytes = 0
  /** The price of the other rows that reads have visited on the main thread, and of all that the leader's jobs have. */
  readVisitsUs = 0
  jobVisitsUs = 0
  /** The steps of scripts on the main thread. */
  steps = 0
  /** The time in script threads. */
  readThreadUs = 0
  jobThreadUs = 0
  /** What it has applied. */
  entries = 0
  entryBytes = 0
  rows = 0

  get isEmpty(): boolean {
    const counts =
      this.reads + this.writes + this.readBytes + this.steps + this.entries + this.stationaryWrites
    return counts + this.readVisitsUs + this.jobVisitsUs + this.threadUs === 0
  }

  get threadUs(): number {
    return this.readThreadUs + this.jobThreadUs
  }

  noteRead(trace: SpanSink | undefined): void {
    this.reads++
    trace?.charge(prices.read)
  }

  noteWrite(trace: SpanSink | undefined): void {
    this.writes++
    trace?.charge(prices.write)
  }

  noteReadReply(reply: Reply, argumentCount: number, trace?: SpanSink): void {
    const items = stringCountOf(reply)
    const bytes = bytesOfReply(reply)
    this.readArguments += argumentCount
    this.readItems += items
    this.readBytes += bytes
    trace?.charge(Math.round(replyingUs(argumentCount, items, bytes)))
  }

  /** Starts measuring a run on the main thread, which `endRead` or `endJob` must end. Runs never overlap. */
  startRun(): number {
    visited.rows = visited.bytes = 0
    return scriptRunSteps()
  }

  /** `reply` is null if the run has none. Its rows are left to `noteReadReply`. */
  endRead(
    stepsBefore: number,
    argumentCount: number,
    reply: Reply | null,
    trace: SpanSink | undefined,
  ): void {
    this.noteSteps(stepsBefore, trace)
    if (visited.rows <= argumentCount && visited.bytes <= plainReadBytes) return
    const rows = argumentCount + (reply === null ? 0 : stringCountOf(reply))
    this.readVisitsUs += chargeVisits(rows, reply === null ? 0 : bytesOfReply(reply), trace)
  }

  endJob(stepsBefore: number, trace: SpanSink | undefined): void {
    this.noteSteps(stepsBefore, trace)
    this.jobVisitsUs += chargeVisits(0, 0, trace)
  }

  noteThread(kind: 'read' | 'job', us: number, trace: SpanSink | undefined): void {
    if (kind === 'read') this.readThreadUs += us
    else this.jobThreadUs += us
    trace?.charge(us, kind === 'read')
  }

  private noteSteps(before: number, trace: SpanSink | undefined): void {
    const steps = scriptRunSteps() - before
    if (steps === 0) return
    this.steps += steps
    trace?.charge(steps * prices.step)
  }
}

/** Returns the price of what the current run has visited beyond the rows and bytes that are paid for. */
function chargeVisits(paidRows: number, paidBytes: number, trace: SpanSink | undefined): number {
  const us = Math.round(
    Math.max(0, visited.rows - paidRows) * prices.visitedRow +
      Math.max(0, visited.bytes - paidBytes) * prices.visitedByte,
  )
  trace?.charge(us)
  return us
}

/** Avoids `items` where that would create them. */
function stringCountOf(reply: Reply): number {
  return reply instanceof SlicedList
    ? reply.slices.length
    : (localRecordsOf(reply)?.length ?? elementsOf(reply))
}
