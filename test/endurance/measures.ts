/** What the endurance run samples, and how far each measure may rise from the third quarter of a run to the last. */
import { readdirSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { pathToFileURL } from 'node:url'
import type { NodeProcess } from '../support/cluster-node.ts'
import { diskBytes, entriesOf } from '../tools/bench/suites/disk-space.ts'
import { memoryOfProcess } from '../tools/bench/suites/memory.ts'
import { quantile, type Tolerance } from './growth.ts'

export const probeUrl = pathToFileURL(join(import.meta.dirname, 'probe.mjs')).href

export interface Reading {
  readonly name: string
  readonly value: number
  readonly tolerance: Tolerance
}

interface Probed {
  readonly timers: number
  readonly heapUsed: number
  /** The part of the heap that holds compiled code. It grows for hours, as V8 optimizes functions that rarely run. */
  readonly codeBytes: number
  readonly arrayBuffers: number
}

const mib = 2 ** 20
const probeMsMax = 60_000
/** The journal and the streams shrink by whole files of up to 32 and 64 MiB, and the backups by whole backups. */
const fileTolerance = { absolute: 32, relative: 0.15 }
/** For the directories that are empty in a settled cluster. */
const leftoverTolerance = { absolute: 1, relative: 0 }
const directories: Readonly<Record<string, Tolerance>> = {
  journal: fileTolerance,
  streams: fileTolerance,
  state: { absolute: 8, relative: 0.1 },
  snapshots: leftoverTolerance,
  staging: leftoverTolerance,
  images: leftoverTolerance,
  quarantine: leftoverTolerance,
}

const reading = (name: string, value: number, absolute: number, relative: number): Reading => ({
  name,
  value,
  tolerance: { absolute, relative },
})

export async function processReadings({ id, pid, dataDir }: NodeProcess): Promise<Reading[]> {
  const socket = connect({ path: `${dataDir}.probe`, signal: AbortSignal.timeout(probeMsMax) })
  const { timers, heapUsed, codeBytes, arrayBuffers } = (await json(socket)) as Probed
  return [
    reading(`${id} heap without code, MiB`, (heapUsed - codeBytes) / mib, 2, 0.03),
    reading(`${id} buffers, MiB`, arrayBuffers / mib, 8, 0.1),
    // This includes the other threads and native code, but also pages that the allocator has not returned.
    reading(`${id} private memory, MiB`, memoryOfProcess(pid)!.privateMib, 16, 0.05),
    reading(`${id} file descriptors`, readdirSync(`/proc/${pid}/fd`).length, 8, 0),
    reading(`${id} threads`, readdirSync(`/proc/${pid}/task`).length, 2, 0),
    reading(`${id} timers`, timers, 10, 0),
  ]
}

export function diskReadings({ id, dataDir }: NodeProcess): Reading[] {
  return [
    ...Object.entries(directories).map(([name, tolerance]) => ({
      name: `${id} ${name}/, MiB`,
      value: diskBytes(join(dataDir, name)) / mib,
      tolerance,
    })),
    // Empty files and directories, such as those of deleted topics, take too little space to show above.
    reading(`${id} files and directories`, countFiles(dataDir), 30, 0.05),
  ]
}

export function backupReading(directory: string): Reading {
  return { name: 'backups and archive, MiB', value: diskBytes(directory) / mib, tolerance: fileTolerance }
}

export function latencyReadings(latenciesMs: readonly number[]): Reading[] {
  return latenciesMs.length === 0 ? [] : [reading('p99 of SET, ms', quantile(latenciesMs, 0.99), 10, 0.5)]
}

function countFiles(directory: string): number {
  return entriesOf(directory).reduce(
    (sum, entry) => sum + 1 + (entry.isDirectory() ? countFiles(join(directory, entry.name)) : 0),
    0,
  )
}
