/**
 * The keys that must be copied again. Each waits once however often it changes, in the order of its first change, and is
 * never copied by two workers at once, so an older value cannot overwrite a newer one. Large keys have their own lane.
 *
 * Work is counted in *waves*. A wave ends with a sync of the source, so once it and all earlier waves are empty, the
 * destination has everything that the source had when that sync started.
 */

export interface Wave {
  readonly number: number
  unfinished: number
  /** Null while the wave is open. */
  sync: Sync | null
}

export interface Sync {
  readonly startedMs: number
  readonly position: string | null
}

export interface Scan {
  readonly database: number
  readonly wave: Wave
}

export type Lane = 'small' | 'large'

export interface Entry {
  /** The database as one character, followed by the name in Latin-1. */
  readonly id: string
  wave: Wave
  /** It comes from a scan, which can wait, and not from a change. */
  readonly isScanned: boolean
}

/** Beyond this size, changed keys are dropped and their database is copied again. */
const bytesMaxDefault = 24 * 1024 * 1024
const entryBytes = 128
const scannedMax = 8_000

export const idOf = (database: number, name: Buffer) =>
  String.fromCharCode(database) + name.toString('latin1')
export const databaseOf = (id: string) => id.charCodeAt(0)
export const nameOf = (id: string) => Buffer.from(id.slice(1), 'latin1')

export class Backlog {
  /** The databases that must be copied again as a whole. */
  private readonly scans = new Map<number, Wave>()
  private readonly lanes = { small: new Map<string, Entry>(), large: new Map<string, Entry>() }
  private readonly taken = new Map<string, readonly [Entry, Lane]>()
  private readonly waves: Wave[] = [{ number: 0, unfinished: 0, sync: null }]
  private lastComplete: Sync | null = null
  private readonly bytesMax: number
  private bytes = 0
  private scanned = 0

  constructor(bytesMax = bytesMaxDefault) {
    this.bytesMax = bytesMax
  }

  get wave(): Wave {
    return this.waves.at(-1)!
  }

  get keyCount(): number {
    return this.lanes.small.size + this.lanes.large.size + this.taken.size
  }

  get isFullOfScanned(): boolean {
    return this.scanned >= scannedMax
  }

  /** The latest sync before which everything is copied. */
  get complete(): Sync | null {
    while (this.waves[0]!.sync !== null && this.waves[0]!.unfinished === 0)
      this.lastComplete = this.waves.shift()!.sync
    return this.lastComplete
  }

  endWave(sync: Sync): void {
    const { wave } = this
    // An empty wave completes with the one before it. Merging them bounds the number of waves.
    if (wave.unfinished === 0 && this.waves.length > 1) this.waves.at(-2)!.sync = sync
    else {
      wave.sync = sync
      this.waves.push({ number: wave.number + 1, unfinished: 0, sync: null })
    }
  }

  /** The IDs of some keys that hold back `complete`: the large ones, if there are any. */
  oldest(countMax: number): string[] {
    const isOld = ({ wave }: Entry) => wave.number < this.wave.number
    for (const lane of ['large', 'small'] as const) {
      const ids = new Set<string>()
      const taken = [...this.taken.values()].flatMap(([entry, its]) => (its === lane ? [entry] : []))
      for (const entries of [taken, this.lanes[lane].values()])
        for (const entry of entries) if (isOld(entry) && ids.add(entry.id).size === countMax) return [...ids]
      if (ids.size > 0) return [...ids]
    }
    return []
  }

  /** Whether the next small key has waited longer than the next large one. */
  get isSmallLaneOlder(): boolean {
    const [[small], [large]] = [this.lanes.small.values(), this.lanes.large.values()]
    return small !== undefined && large !== undefined && small.wave.number < large.wave.number
  }

  sizeOf(lane: Lane): number {
    return this.lanes[lane].size
  }

  isWaiting(id: string): boolean {
    return this.lanes.small.has(id) || this.lanes.large.has(id)
  }

  /** Returns false if there is no capacity for the key. */
  addChanged(id: string): boolean {
    if (this.bytes >= this.bytesMax && !this.isWaiting(id)) return false
    // A large key that changes during its copy does not wait behind the small ones to be found large again.
    this.add({ id, wave: this.wave, isScanned: false }, this.taken.get(id)?.[1] ?? 'small')
    return true
  }

  add(entry: Entry, lane: Lane): void {
    const waiting = this.lanes.small.get(entry.id) ?? this.lanes.large.get(entry.id)
    if (waiting === undefined) {
      this.lanes[lane].set(entry.id, entry)
      this.count(entry, 1)
      entry.wave.unfinished++
      return
    }
    // A busy key has changed again by the time it is found to be large, and would otherwise never leave the small lane.
    if (lane === 'large' && this.lanes.small.delete(entry.id)) this.lanes.large.set(entry.id, waiting)
    if (entry.wave.number < waiting.wave.number) {
      waiting.wave.unfinished--
      waiting.wave = entry.wave
      entry.wave.unfinished++
    }
  }

  /** Returns false if the database is already waiting for a scan. */
  addScan(database: number, wave = this.wave): boolean {
    const waiting = this.scans.get(database)
    if (waiting !== undefined && waiting.number <= wave.number) return false
    if (waiting !== undefined) waiting.unfinished--
    this.scans.set(database, wave)
    wave.unfinished++
    return waiting === undefined
  }

  /** The caller must call `endScan`, after adding the scan again if it has failed. */
  takeScan(): Scan | null {
    for (const [database, wave] of this.scans) {
      this.scans.delete(database)
      // A key that is being copied may have been deleted since it was read, and may be in neither the ledger nor the source yet.
      for (const id of this.taken.keys())
        if (databaseOf(id) === database) this.add({ id, wave, isScanned: true }, 'small')
      return { database, wave }
    }
    return null
  }

  endScan({ wave }: Scan): void {
    wave.unfinished--
  }

  /** The caller must `release` the entries, after adding those again that it has not copied. */
  take(lane: Lane, countMax: number): Entry[] {
    const entries: Entry[] = []
    for (const entry of this.lanes[lane].values()) {
      if (entries.length === countMax) break
      if (this.taken.has(entry.id)) continue
      this.lanes[lane].delete(entry.id)
      this.count(entry, -1)
      this.taken.set(entry.id, [entry, lane])
      entries.push(entry)
    }
    return entries
  }

  release(entries: readonly Entry[]): void {
    for (const { id, wave } of entries) {
      this.taken.delete(id)
      wave.unfinished--
    }
  }

  private count({ id, isScanned }: Entry, sign: 1 | -1): void {
    this.bytes += sign * (entryBytes + id.length)
    if (isScanned) this.scanned += sign
  }
}
