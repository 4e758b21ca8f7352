/**
 * Records which replica's pages each thread is reading, in a file that outlives the process. LMDB reads through a
 * memory map, so an unreadable page kills the process with SIGBUS and no indication of the replica. The next start
 * reads these marks and checks the replica (crash-examination.ts) before using it.
 *
 *     state/reading   | main thread | writer | bulk worker | a sweep died | four script threads |
 *
 * Each is a float64 in native byte order. Release 0.5 and earlier wrote only the first four.
 *
 * The file is not synced. It only needs to survive a process crash, and a power loss at worst causes a needless check.
 */
import { closeSync, openSync, readFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { libc } from '../../../base/system/libc.ts'
import { isNoSpace } from '../../no-space.ts'

const fileName = 'reading'
const slotBytes = 8
const slots = { main: 0, writer: 1, bulk: 2, sweepDied: 3, firstViewer: 4 } as const
/** The most threads that read through views (read-view.ts). */
export const viewersMax = 4
const fileBytes = (slots.firstViewer + viewersMax) * slotBytes

/** Special marks used instead of a replica id: no read, pages shared by all replicas, and unreferenced editions. */
export const reading = { nothing: 0, shared: -1, leftovers: -2 } as const

/** One death may have been a kill. After this many, the editions are taken for unreadable and are left in place. */
export const sweepDeathsMax = 2
/** The stored value of each count. Release 0.8 and earlier wrote 1 when they had stopped sweeping. */
const sweepMarks = [0, -1, 1]

const PROT_READ_WRITE = 3
const MAP_SHARED = 1

/** What the previous process was reading when it exited. */
export interface LeftMarks {
  readonly replicas: readonly number[]
  readonly isShared: boolean
  /** How many processes in a row have died while dropping unreferenced editions. It stays at `sweepDeathsMax`. */
  readonly sweepDeaths: number
}

export function readMarks(statePath: string): LeftMarks {
  const marks = new Float64Array(fileBytes / slotBytes)
  try {
    const bytes = readFileSync(join(statePath, fileName))
    if (bytes.length === fileBytes || bytes.length === slots.firstViewer * slotBytes)
      marks.set(new Float64Array(new Uint8Array(bytes).buffer))
  } catch {
    // No file exists before the first start of a release that writes marks.
  }
  const threads = [...marks].filter((_, slot) => slot !== slots.sweepDied)
  const before = Math.max(0, sweepMarks.indexOf(marks[slots.sweepDied]!))
  const hasDied = before === sweepDeathsMax || threads.includes(reading.leftovers)
  return {
    replicas: [...new Set(threads.filter(mark => Number.isSafeInteger(mark) && mark > 0))],
    isShared: threads.includes(reading.shared),
    sweepDeaths: hasDied ? Math.min(sweepDeathsMax, before + 1) : 0,
  }
}

/** The main thread's mark. It is set twice per read, so it is memory-mapped and costs nanoseconds. */
export class ReadMarks {
  private marks: Float64Array
  private release: () => void = () => {}

  /** Resets the file. The previous process's marks must be read first. */
  constructor(statePath: string, sweepDeaths: number) {
    const marks = new Float64Array(fileBytes / slotBytes)
    marks[slots.sweepDied] = sweepMarks[sweepDeaths]!
    this.marks = marks
    const file = openSync(join(statePath, fileName), 'w+', 0o600)
    try {
      // Write the page first to allocate it on disk, so that writes through the map need no space.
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

  /** Returns the previous mark, which the caller must restore. */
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

/** Returns a worker's setter. It uses a plain write, which is cheap compared with a transaction. */
export function workerMarks(statePath: string, isBulk: boolean): (mark: number) => void {
  return marksAt(statePath, isBulk ? slots.bulk : slots.writer)
}

/** Returns the setter of the script thread at `position`. */
export function viewerMarks(statePath: string, position: number): (mark: number) => void {
  return marksAt(statePath, slots.firstViewer + position)
}

/** The exit of a worker closes the file. */
function marksAt(statePath: string, slot: number): (mark: number) => void {
  const file = openSync(join(statePath, fileName), 'r+')
  const at = slot * slotBytes
  return mark => {
    try {
      writeSync(file, Float64Array.of(mark), 0, slotBytes, at)
    } catch (error) {
      // A copy-on-write file system needs space even for this. A mark is only a hint, so ignore a full disk.
      if (!isNoSpace(error)) throw error
    }
  }
}
