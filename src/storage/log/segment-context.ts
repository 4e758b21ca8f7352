/**
 * The shared context and file names of a log's segments. A file is named after the offset of its first record, so names
 * sort in log order.
 */
import type { Random } from '../../base/lib/prng.ts'
import type { MapFile } from './mapped-file.ts'
import type { Disk } from './ports.ts'
import type { TimeOf } from './time-index.ts'
import type { WarmSegments } from './warm-segments.ts'

export const storeSuffix = '.store'
export const indexSuffix = '.index'
/** Enough digits for any safe integer, so that zero-padded names sort numerically. */
const nameDigits = 20

export interface SegmentContext {
  readonly disk: Disk
  /** Created if missing. The log owns all files in it. */
  readonly directory: string
  /** Loads sealed indexes: `memoryMapper` in production, `heapMapper` in simulation. */
  readonly map: MapFile
  readonly random: Random
  /** Shared by all logs of a node. */
  readonly warm: WarmSegments
  readonly timeOf: TimeOf
}

export function segmentName(baseOffset: number): string {
  return String(baseOffset).padStart(nameDigits, '0')
}

/** Parses the base offset from a store's file name. Returns null for other files. */
export function baseOffsetOf(name: string): number | null {
  const match = /^(\d{20})\.store$/.exec(name)
  if (match === null) return null
  const offset = Number(match[1])
  return Number.isSafeInteger(offset) ? offset : null
}
