/** The thread of file-loader.ts. It requests extents without waiting for them, and then waits for each in turn. */
import { closeSync, openSync, readSync } from 'node:fs'
import { parentPort, receiveMessageOnPort, workerData } from 'node:worker_threads'
import { Fifo } from '../lib/fifo.ts'
import { type FileExtent, loaderCells } from './file-loader.ts'
import { disableReadAhead, requestBytesMax, requestExtent } from './page-cache.ts'

/** These fill the queue of a disk. More would only delay the journal's writes, and evict pages before they are used. */
const inFlightLimits = { extentsMax: 128, bytesMax: 8 * 1024 * 1024 } as const

interface OpenFile {
  /** Null if the file could not be opened. Its reader will report why. */
  readonly descriptor: number | null
  extents: number
}

const port = parentPort!
const cells = workerData as Int32Array
const waiting = new Fifo<FileExtent>()
const inFlight = new Fifo<FileExtent>()
let inFlightBytes = 0
/** A file is open only while it has extents in flight, so a deleted one releases its space. */
const files = new Map<string, OpenFile>()
const byte = new Uint8Array(1)

function open(path: string): OpenFile {
  let descriptor: number | null = null
  try {
    descriptor = openSync(path, 'r')
    disableReadAhead(descriptor)
  } catch {
    // See `descriptor`.
  }
  const file = { descriptor, extents: 0 }
  files.set(path, file)
  return file
}

function start(extent: FileExtent): void {
  const file = files.get(extent.path) ?? open(extent.path)
  file.extents++
  inFlight.push(extent)
  inFlightBytes += extent.length
  if (file.descriptor !== null) requestExtent(file.descriptor, extent)
}

function finish({ path, position, length }: FileExtent): void {
  const file = files.get(path)!
  inFlightBytes -= length
  try {
    // The last byte of each request.
    for (let at = 0; at < length && file.descriptor !== null; at += requestBytesMax)
      readSync(file.descriptor, byte, 0, 1, position + Math.min(length, at + requestBytesMax) - 1)
  } catch {
    // The reader will meet the error itself.
  }
  if (--file.extents === 0) {
    files.delete(path)
    if (file.descriptor !== null) closeSync(file.descriptor)
  }
  Atomics.add(cells, loaderCells.finished, 1)
  if (Atomics.exchange(cells, loaderCells.isNotified, 1) === 0) port.postMessage(null)
}

port.on('message', (first: readonly FileExtent[]) => {
  for (const extent of first) waiting.push(extent)
  while (waiting.length + inFlight.length > 0) {
    const { extentsMax, bytesMax } = inFlightLimits
    while (waiting.length > 0 && inFlight.length < extentsMax && inFlightBytes < bytesMax)
      start(waiting.shift()!)
    finish(inFlight.shift()!)
    for (let next = receiveMessageOnPort(port); next !== undefined; next = receiveMessageOnPort(port))
      for (const extent of next.message as readonly FileExtent[]) waiting.push(extent)
  }
})
