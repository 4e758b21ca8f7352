#!/usr/bin/env -S node --max-semi-space-size=64
/**
 * The bin: the one file that names concrete adapters. It gives the verbs their process (streams, signals, exit) and
 * `serve` its node.
 *
 * The first line raises V8's young generation from 16 to 64 MiB, so that the objects of calls in flight survive fewer
 * collections. At 16 MiB, collections took a quarter of a loaded leader's time. A size of 2 MiB fits the CPU cache but makes
 * writes 10 to 18% more expensive. V8 accepts this flag only at process start.
 *
 * A full collection runs when the heap has grown fourfold, the largest factor that V8 chooses by itself. V8 counts socket
 * buffers as growth even when they are dead, so by default a busy node collected a 26 MiB heap five times per second.
 */
import { fstatSync } from 'node:fs'
import * as module from 'node:module'
import { isatty } from 'node:tty'
import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { runCli } from './cli/core/cli.ts'
import { whenNpxEnds } from './cli/core/npx.ts'
import { Interrupted, type Output, type Shell } from './cli/core/shell.ts'
import { type Parts, verbsFor } from './cli/core/subcommands.ts'

// From Node 22.1 on what is loaded from here on is compiled once, not at each start.
;(module as { enableCompileCache?: () => unknown }).enableCompileCache?.()

/** Below it, V8 grows a heap more carefully, and should. */
const roomyHeapBytes = 1024 ** 3
if (getHeapStatistics().heap_size_limit >= roomyHeapBytes) setFlagsFromString('--heap-growing-percent=300')

const parts: Parts = {
  startNode: async (...start) => (await import('./server/start-node.ts')).startNode(...start),
  openSurvivors: async (...open) => (await import('./server/recover-node.ts')).openSurvivors(...open),
  openCopies: async directory => {
    const { LmdbStateStore } = await import('./storage/lmdb-state.ts')
    // Nodes on the same machine go first.
    ;(await import('./storage/throttle.ts')).stepBack()
    return new LmdbStateStore({ directory, isTemporary: true })
  },
  loadBench: async () => (await import('./bench/bench.ts')).runBench,
  loadVerify: async () => (await import('./bench/verify/verify.ts')).runVerify,
}

function outputOf(stream: NodeJS.WriteStream & { readonly fd: number }): Output {
  return {
    isTerminal: stream.isTTY === true,
    columns: stream.columns ?? 100,
    stream: stream.isTTY === true ? stream : null,
    descriptor: stream.fd,
    write: data => {
      stream.write(data)
    },
    drained: () =>
      new Promise(resolve => {
        // One whose reader is gone never drains.
        const done = () => {
          stream.off('drain', done).off('close', done)
          resolve()
        }
        if (stream.writableNeedDrain) stream.on('drain', done).on('close', done)
        else resolve()
      }),
  }
}

/** Not /dev/null, nor what is closed. */
function isPiped(): boolean {
  try {
    const found = fstatSync(0)
    return found.isFIFO() || found.isSocket() || found.isFile()
  } catch {
    return false
  }
}

/** Every byte written before is handed to the system; a pipe may take its time. */
function drained(stream: NodeJS.WriteStream): Promise<void> {
  return new Promise(resolve => {
    if (stream.writable && stream.writableLength > 0) stream.write('', () => resolve())
    else resolve()
  })
}

const sighup = 1
const sigterm = 15
/** A first signal asks the verb to end, a second one ends the process. */
const sameSignalMsMax = 1_000

function endingSignal(): AbortSignal {
  const controller = new AbortController()
  let endingSinceMs = 0
  const end = (name: 'SIGINT' | 'SIGTERM' | 'SIGHUP', number: number) => {
    process.on(name, () => {
      // One Ctrl-C comes twice under npm: the terminal signals everybody in the foreground, and npm passes its own on.
      const isSecond = controller.signal.aborted && performance.now() - endingSinceMs > sameSignalMsMax
      if (isSecond) process.exit(128 + number)
      if (!controller.signal.aborted) endingSinceMs = performance.now()
      controller.abort(new Interrupted(number))
    })
  }
  end('SIGHUP', sighup)
  end('SIGINT', 2)
  end('SIGTERM', sigterm)
  if (process.env.ROUNDHOUSE_SUPERVISED === '1') {
    // The parent process holds the other end: when it dies, however it dies, the pipe closes.
    const abort = () => controller.abort(new Interrupted(sighup))
    process.stdin.on('end', abort).on('close', abort).on('error', abort).resume()
  }
  whenNpxEnds(
    process.env,
    () => process.ppid,
    () => controller.abort(new Interrupted(sigterm)),
  )
  return controller.signal
}

let onFatal = (error: unknown): void => {
  process.stderr.write(`fatal: ${error instanceof Error ? (error.stack ?? error.message) : String(error)}\n`)
}
process.on('uncaughtException', error => {
  try {
    onFatal(error)
  } finally {
    process.exit(1)
  }
})
// `roundhouse status | head -1`: the reader has what it wanted.
let onReaderGone = (): void => process.exit(0)
process.stdout.on('error', (error: NodeJS.ErrnoException) =>
  error.code === 'EPIPE' ? onReaderGone() : process.exit(1),
)

const shell: Shell = {
  stdin: {
    isTerminal: isatty(0),
    isPiped: isPiped(),
    // Opened only when it is read: the getter of `process` opens it.
    get stream() {
      return process.stdin
    },
  },
  stdout: {
    ...outputOf(process.stdout),
    onClosed: listener => {
      onReaderGone = listener
    },
  },
  stderr: outputOf(process.stderr),
  env: process.env,
  signal: endingSignal(),
  program: [process.execPath, ...process.execArgv, process.argv[1]!],
  onFatal: listener => {
    onFatal = listener
  },
}

const args = process.argv.slice(2)
const code = await runCli(args, shell, await verbsFor(args[0], parts))
await Promise.all([drained(process.stdout), drained(process.stderr)])
// Not left to the event loop: an open socket must not keep a finished command alive.
process.exit(code)
