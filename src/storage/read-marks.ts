/**
 * Whose pages each thread reads, in a file that outlives the process. LMDB reads through a map of its file: a page that the disk
 * does not give back ends the process with SIGBUS, and no exception says whose it was. The next start finds it here, and
 * examines it (crash-examination.ts) before anybody reads there again.
 *
 *     state/reading   | main thread | writer | bulk worker | a sweep died |   float64 each, this machine's byte order
 *
 * Not synced: it is of use while the machine runs on, and a power cut leaves at worst a replica to examine in vain.
 */
import { closeSync, openSync, readFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { libc } from '../log/libc.ts'
import { isNoSpace } from './no-space.ts'

const fileName = 'reading'
const slotBytes = 8
const slots = { main: 0, writer: 1, bulk: 2, sweepDied: 3 } as const
const fileBytes = 4 * slotBytes

/** In the place of a replica's id: nobody's; pages that all replicas share; generations that no replica has any more. */
export const reading = { nothing: 0, shared: -1, leftovers: -2 } as const

const PROT_READ_WRITE = 3
const MAP_SHARED = 1

/** What the last process was reading when it ended. */
export interface LeftMarks {
  readonly replicas: readonly number[]
  readonly isShared: boolean
  /** In this life or an earlier one: what is left over stays where it is. */
  readonly hasSweepDied: boolean
}

export function readMarks(statePath: string): LeftMarks {
  let marks = new Float64Array(fileBytes / slotBytes)
  try {
    const bytes = readFileSync(join(statePath, fileName))
    if (bytes.length === fileBytes) marks = new Float64Array(new Uint8Array(bytes).buffer)
  } catch {
    // The first start of this release here.
  }
  const threads = [...marks.subarray(slots.main, slots.sweepDied)]
  return {
    replicas: [...new Set(threads.filter(mark => Number.isSafeInteger(mark) && mark > 0))],
    isShared: threads.includes(reading.shared),
    hasSweepDied: threads.includes(reading.leftovers) || marks[slots.sweepDied] !== 0,
  }
}

/** The main thread's, through a map: a mark costs nanoseconds, and it sets two at each read. */
export class ReadMarks {
  private marks: Float64Array
  private release: () => void = () => {}

  /** Begins anew: what the last process left must have been read. */
  constructor(statePath: string, hasSweepDied: boolean) {
    const marks = new Float64Array(fileBytes / slotBytes)
    marks[slots.sweepDied] = hasSweepDied ? 1 : 0
    this.marks = marks
    const file = openSync(join(statePath, fileName), 'w+', 0o600)
    try {
      // Written first, so that the page has its place on the disk: to write to it through the map takes no room.
      writeSync(file, marks, 0, fileBytes, 0)
      const system = libc()
      const address = system?.mmap(null, fileBytes, PROT_READ_WRITE, MAP_SHARED, file, 0) ?? -1
      if (system === null || Number(address) === -1) return
      this.marks = new Float64Array(system.view(address, fileBytes))
      this.release = () => void system.munmap(address, fileBytes)
    } finally {
      closeSync(file)
    }
  }

  /** Answers what was read before: to be set again afterwards. */
  set(mark: number): number {
    const before = this.marks[slots.main]!
    this.marks[slots.main] = mark
    return before
  }

  close(): void {
    this.marks = new Float64Array(fileBytes / slotBytes)
    this.release()
    this.release = () => {}
  }
}

/** A worker's, by a write: its transactions take much longer. */
export function workerMarks(statePath: string, isBulk: boolean): (mark: number) => void {
  const file = openSync(join(statePath, fileName), 'r+')
  const at = (isBulk ? slots.bulk : slots.writer) * slotBytes
  return mark => {
    try {
      writeSync(file, Float64Array.of(mark), 0, slotBytes, at)
    } catch (error) {
      // A file system that copies on write needs room even for this. A mark is a hint, and a full disk must not end the node.
      if (!isNoSpace(error)) throw error
    }
  }
}
