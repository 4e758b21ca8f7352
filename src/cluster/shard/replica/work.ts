/** What a replica has done since node/control/load-meter.ts last collected it. */
export class Work {
  /** The calls that it has received. */
  reads = 0
  writes = 0
  readBytes = 0
  /** The steps of scripts on the main thread. */
  steps = 0
  /** What it has applied. */
  entries = 0
  entryBytes = 0
  rows = 0

  get isEmpty(): boolean {
    return this.reads + this.writes + this.readBytes + this.steps + this.entries === 0
  }
}
