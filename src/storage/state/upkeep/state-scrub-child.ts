import { writeSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { isError } from '../../../base/errors.ts'
import { prefixes } from '../../../core/keyspace/rows/rows.ts'
import { FileDisk } from '../../log/file-disk.ts'
import { editionDirectory } from '../../records/record-logs.ts'
import { scrubRecords } from '../../records/record-scrub.ts'
import { decodeRecord } from '../lmdb/checkpoint-record.ts'
import {
  checkedValue,
  databaseNames,
  directoryKey,
  directoryName,
  isAbandoned,
  openEnvironment,
  openRows,
  rowSalt,
  rowsName,
} from '../lmdb/lmdb-env.ts'
import { unpackRows } from '../row-codec.ts'
import { readCheckpoint } from './checked-rows.ts'
import type { ScrubLine, ScrubTask } from './state-scrub.ts'

// A signal to the node's process group arrives here too, so this process ignores the same ones (main.ts).
for (const name of ['SIGHUP', 'SIGUSR1', 'SIGUSR2'] as const) process.on(name, () => {})

/** The child process of state-scrub.ts. It opens the environment read-only, so it cannot cause further damage. */
const task = JSON.parse(process.argv[2]!) as ScrubTask
const root = openEnvironment(join(task.directory, 'state'), task.replicasMax, true)
const directory = openRows(root, directoryName)
const disk = new FileDisk(task.directory)

/** Writes synchronously, because the next read may crash the process. */
const print = (line: ScrubLine) => void writeSync(1, `${JSON.stringify(line)}\n`)

/** The replica's current edition, or null if it has none. Throws CORRUPT. */
function editionOf(replica: number): number | null {
  root.resetReadTxn()
  const record = directory.get(directoryKey(replica))
  return record === undefined || isAbandoned(record) ? null : decodeRecord(replica, record).edition
}

/** The current value of a row, or undefined if the row or the replica is gone. */
function rowNow(replica: number, row: string): Uint8Array | undefined {
  const edition = editionOf(replica)
  if (edition === null) return undefined
  const stored = openRows(root, rowsName(replica, edition)).get(row)
  return stored && checkedValue(stored, row, replica, rowSalt(replica, edition))
}

// Read the pages that every start reads.
databaseNames(root)
for (const _ of directory.getRange({ start: '\x00' })) {
}

for (const replica of task.replicas) {
  print({ start: replica })
  let failure: string | null = null
  let bytes = 0
  let edition: number | null = null
  try {
    edition = editionOf(replica)
    if (edition !== null) {
      const partitions = new Map<string, Uint8Array>()
      const visit = (block: Uint8Array) => {
        for (const { key, value } of unpackRows(block, what => new Error(what))) {
          bytes += key.length + value.length
          if (key.startsWith(prefixes.partition)) partitions.set(key, Uint8Array.from(value))
        }
      }
      const { index } = readCheckpoint(root, directory, replica, () => visit, 'cursor')
      // A child of a doubling gets its records last.
      if (index === 0) partitions.clear()
      const baseDir = editionDirectory(replica, edition)
      for (const [row, value] of partitions)
        bytes += scrubRecords(disk, baseDir, row, value, () => rowNow(replica, row))
    }
  } catch (error) {
    failure = isError(error, 'CORRUPT') ? error.facts.what : String(error)
    try {
      // The rows were dropped or replaced by a snapshot during the read: their damage no longer matters.
      if (edition !== null && editionOf(replica) !== edition) failure = null
    } catch {
      // An unreadable directory database is damage too.
    }
  }
  print({ replica, failure })
  if (task.bytesPerSecond !== null) await pause((bytes * 1000) / task.bytesPerSecond)
}
await root.close()
