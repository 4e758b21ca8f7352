/**
 * The output buffer of a connection. All output of one event loop turn is sent in one write. Small payloads are copied
 * into a shared block; large ones are passed to the socket without a copy.
 */
import type { Duplex } from 'node:stream'
import { ByteReader } from '../../lib/byte-reader.ts'
import { appended } from '../../lib/short-list.ts'
import { writeAtOnce } from '../socket-write.ts'
import { frameHeaderBytes, writeFrameHeader } from './frame.ts'

/** Size range of the block for small payloads. The size adapts to the connection's recent output. */
const blockBytesMin = 1024
const blockBytesMax = 64 * 1024
/** From this size on, copying a payload costs more than writing it as a separate buffer. */
export const largeBytes = 8 * 1024

const noBytes = Buffer.alloc(0)
const noBlock = new ByteReader(noBytes)

export class Output {
  private readonly socket: Duplex
  private readonly onTaken: () => void
  /** Its reader only creates the views that are written to the socket. */
  private block = noBlock
  /** The range [from, at) of the block is filled but not yet queued in `parts`. */
  private from = 0
  private at = 0
  private parts: Buffer[] = []
  /** Bytes copied in this turn, and in the last turn that had output. */
  private copied = 0
  private copiedBefore = 0
  private isScheduled = false
  private isEnded = false
  private waiting: (() => void)[] = []
  private untaken = 0
  /** Bytes of output in this turn. */
  private turnBytes = 0

  /** `onTaken` runs each time the OS has accepted the output of a turn. */
  constructor(socket: Duplex, onTaken: () => void) {
    this.socket = socket
    this.onTaken = onTaken
  }

  /** Bytes of output that the OS has not yet accepted. */
  get untakenBytes(): number {
    return this.untaken
  }

  /** `head` is a few bytes in front of `payload`, which are always copied. */
  frame(
    type: number,
    flag: number,
    stream: number,
    payload: Uint8Array,
    head: Uint8Array | null = null,
  ): void {
    const { length } = payload
    const headBytes = head?.length ?? 0
    this.reserve(frameHeaderBytes + headBytes + (length < largeBytes ? length : 0))
    const block = this.block.bytes
    writeFrameHeader(block, this.at, headBytes + length, type, flag, stream)
    const headAt = this.at + frameHeaderBytes
    for (let i = 0; i < headBytes; i++) block[headAt + i] = head![i]!
    this.at = headAt + headBytes
    this.count(frameHeaderBytes + headBytes + length)
    if (length < largeBytes) {
      block.set(payload, this.at)
      this.at += length
      return
    }
    this.seal()
    this.parts.push(Buffer.from(payload.buffer, payload.byteOffset, length))
  }

  /** Queues frames that are already encoded. */
  frames(bytes: Buffer): void {
    this.count(bytes.length)
    if (bytes.length < largeBytes) {
      this.reserve(bytes.length)
      this.block.bytes.set(bytes, this.at)
      this.at += bytes.length
      return
    }
    this.schedule()
    this.seal()
    this.parts.push(bytes)
  }

  /** Calls `run` when the OS has accepted all output so far. It is never called if the socket closes first. */
  whenTaken(run: () => void): void {
    this.waiting = appended(this.waiting, run)
    this.schedule()
  }

  /** Releases the block of an idle connection. */
  rest(): void {
    if (this.from < this.at) return
    this.block = noBlock
    this.from = 0
    this.at = 0
    this.copiedBefore = 0
  }

  /** Writes the pending output now. Call it before closing the socket. */
  flush(): void {
    this.write(false)
  }

  /** With `mayCallBack`, the callbacks may run before it returns. */
  write(mayCallBack: boolean): void {
    this.isScheduled = false
    this.seal()
    const { parts, waiting, socket } = this
    if (parts.length === 0 && waiting.length === 0) return
    this.parts = []
    this.waiting = []
    if (this.isEnded) return
    this.copiedBefore = this.copied
    this.copied = 0
    const { turnBytes } = this
    this.turnBytes = 0
    const taken = (error?: Error | null) => {
      // A failed socket reports the error through its own events.
      if (error) return
      this.untaken -= turnBytes
      for (const run of waiting) run()
      this.onTaken()
    }
    if (parts.length === 1) {
      if (!mayCallBack) socket.write(parts[0]!, taken)
      else if (writeAtOnce(socket, parts[0]!, taken)) taken()
      return
    }
    socket.cork()
    for (let i = 0; i < parts.length - 1; i++) socket.write(parts[i]!)
    socket.write(parts.at(-1) ?? noBytes, taken)
    socket.uncork()
  }

  /** Flushes on the next tick. Responses come from promise callbacks, which have all run by then. */
  private schedule(): void {
    if (this.isScheduled) return
    this.isScheduled = true
    process.nextTick(flush, this)
  }

  /** Writes the pending output, then ends the socket: nothing may follow. */
  end(): void {
    this.flush()
    this.isEnded = true
    this.socket.end()
  }

  private count(bytes: number): void {
    this.untaken += bytes
    this.turnBytes += bytes
  }

  private reserve(bytes: number): void {
    this.schedule()
    this.copied += bytes
    if (this.block.bytes.length - this.at >= bytes) return
    this.seal()
    const usual = 2 * Math.max(this.copied, this.copiedBefore)
    const length = Math.max(blockBytesMin, Math.min(blockBytesMax, usual))
    this.block = new ByteReader(Buffer.allocUnsafeSlow(Math.max(length, bytes)))
    this.from = 0
    this.at = 0
  }

  private seal(): void {
    if (this.from === this.at) return
    this.parts = appended(this.parts, this.block.bufferOf(this.from, this.at))
    this.from = this.at
  }
}

/** A shared function avoids allocating a closure per turn. */
function flush(output: Output): void {
  output.write(true)
}
