/** Measures and controls this process's memory through V8 and the C allocator. The settings apply to the whole process. */
import { openSync, readSync } from 'node:fs'
import { Session } from 'node:inspector'
import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8'
import { measureMemory, runInNewContext } from 'node:vm'
import { trimAllocator } from '../base/system/libc.ts'
import type { ProcessMemory } from './memory-governor.ts'

/** Below this limit, the heap grows in small steps. Above it, fewer collections are worth the garbage between them. */
const largeMemoryBytes = 2 * 1024 ** 3

/** V8 derives the allocation rate from the intervals between its last ten collections. */
const allocationSamples = 10

const youngGeneration = () => getHeapSpaceStatistics().find(({ space_name: name }) => name === 'new_space')

export function processMemory(limitBytes: number): ProcessMemory {
  if (limitBytes < largeMemoryBytes) setFlagsFromString('--heap-growing-percent=50')
  setFlagsFromString('--expose-gc')
  const collectGarbage = runInNewContext('gc') as (options?: object) => void
  const collectYoung = () => collectGarbage({ type: 'minor' })
  const holdsFreedPages = Number.parseInt(process.versions.v8, 10) >= 12
  return {
    holdsFreedPages,
    privateBytes: privateBytesReader(),
    youngGenerationBytes: () => youngGeneration()?.space_size ?? 0,
    youngObjectBytes: () => youngGeneration()?.space_used_size ?? 0,
    collectYoung,
    cpuMs() {
      const { user, system } = process.cpuUsage()
      return (user + system) / 1_000
    },
    allowYoungGenerationGrowth(isAllowed) {
      // V8 reads the maximum size only at startup, but this factor each time it would grow. Starting a worker thread
      // resets the factor, so it is set again with every check.
      setFlagsFromString(`--semi-space-growth-factor=${isAllowed ? 2 : 1}`)
    },
    async collect() {
      await collectIncrementally()
      trimAllocator()
    },
    async shrink() {
      await collectIncrementally()
      // A minor collection shrinks the young generation if the allocation rate is low. Even an idle node may allocate too
      // much for that, so all samples are replaced with short pauses in which nothing runs.
      const cell = new Int32Array(new SharedArrayBuffer(4))
      for (let i = 0; i <= allocationSamples + 1 && !holdsFreedPages; i++) {
        Atomics.wait(cell, 0, 0, 2)
        collectYoung()
      }
      trimAllocator()
    },
    collectNow() {
      collectGarbage()
      trimAllocator()
    },
    purge() {
      // The only way to ask V8 for a collection that releases all free pages. The session opens no port.
      const session = new Session()
      session.connect()
      session.post('HeapProfiler.collectGarbage', () =>
        setImmediate(() => {
          session.disconnect()
          trimAllocator()
        }),
      )
    },
  }
}

/**
 * Runs the kind of full collection that V8 starts by itself, which no other API offers. Only that kind retains the hidden
 * classes that have no instance at the moment, and with them the optimized code that refers to them.
 */
function collectIncrementally(): Promise<unknown> {
  const { emitWarning } = process
  // The first call would print an ExperimentalWarning into the node's log.
  process.emitWarning = () => {}
  try {
    return measureMemory({ execution: 'eager' })
  } finally {
    process.emitWarning = emitWarning
  }
}

/** Only Linux separates private memory from mapped files. Elsewhere, the heap and its buffers stand in for it. */
function privateBytesReader(): () => number {
  const estimate = () => {
    const { heapTotal, external } = process.memoryUsage()
    return heapTotal + external
  }
  try {
    // Kept open, so that it can be read when no descriptor is free.
    const descriptor = openSync('/proc/self/status', 'r')
    const buffer = Buffer.alloc(4096)
    return () => {
      const text = buffer.toString('latin1', 0, readSync(descriptor, buffer, 0, buffer.length, 0))
      const found = /^RssAnon:\s+(\d+) kB/m.exec(text)
      return found === null ? estimate() : Number(found[1]) * 1024
    }
  } catch {
    return estimate
  }
}
