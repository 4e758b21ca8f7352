#!/usr/bin/env -S env UV_THREADPOOL_SIZE=16 node --max-semi-space-size=64
/**
 * The executable's entry point. It chooses the concrete adapters and connects the subcommands to the process: standard
 * streams, signals and exit status.
 *
 * The first line raises V8's young generation from 16 to 64 MiB, so that the objects of calls in flight survive fewer
 * collections. At 16 MiB, collections took a quarter of a loaded leader's time. A size of 2 MiB fits the CPU cache but makes
 * writes 10 to 18% more expensive. V8 accepts this flag only at process start.
 *
 * The first line also sizes libuv's thread pool, which starts before any module runs. Half of the threads may wait for DNS, so with the
 * default of four, the slow lookups of two stopped nodes' names would delay all others. The second `env` is for pnpm, whose launcher takes
 * the word after `-S` for a program.
 *
 * A full collection runs when the heap has grown fourfold, the largest factor that V8 chooses by itself. V8 counts socket
 * buffers as growth even when they are dead, so by default a busy node collected a 26 MiB heap five times per second.
 */
import { fstatSync } from 'node:fs'
import * as module from 'node:module'
import { constants } from 'node:os'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { isatty } from 'node:tty'
import { getHeapStatistics, setFlagsFromString } from 'node:v8'
import { sourceStack } from './base/lib/source-stack.ts'
import { exitNow, limitExit } from './base/system/exit-limit.ts'
import { impliesPrompt, runCli } from './tools/cli/core/cli.ts'
import { launchers, whenNpxEnds } from './tools/cli/core/npx.ts'
import { Interrupted, type Output, type Shell } from './tools/cli/core/shell.ts'
import { type Parts, subcommandsFor } from './tools/cli/core/subcommands.ts'

// Node.js 22.1 and later cache the compiled code of modules loaded after this call.
;(module as { enableCompileCache?: () => unknown }).enableCompileCache?.()

/** With a smaller heap limit, V8 is right to grow the heap more cautiously. */
const largeHeapBytes = 1024 ** 3
if (getHeapStatistics().heap_size_limit >= largeHeapBytes) setFlagsFromString('--heap-growing-percent=300')

const parts: Parts = {
  startNode: async (settings, log) =>
    (await import('./server/start-node.ts')).startNodeProcess(settings, log),
  openSurvivors: async (...open) => (await import('./server/recover-node.ts')).openSurvivors(...open),
  openCopies: async directory => {
    const { LmdbStateStore } = await import('./storage/state/lmdb/lmdb-state.ts')
    // Lowers this process's priority in favor of nodes on the same machine.
    ;(await import('./base/system/priority.ts')).stepBack()
    return new LmdbStateStore({ directory, isTemporary: true })
  },
  loadBench: async () => (await import('./tools/bench/bench.ts')).runBench,
  loadVerify: async () => (await import('./tools/bench/verify/verify.ts')).runVerify,
}

function outputOf(stream: NodeJS.WriteStream & { readonly fd: number }): Output {
  const closed = new AbortController()
  stream.on('error', error => closed.abort(error))
  return {
    isTerminal: stream.isTTY === true,
    columns: stream.columns ?? 100,
    stream: stream.isTTY === true ? stream : null,
    descriptor: stream.fd,
    closed: closed.signal,
    write: data => {
      if (!closed.signal.aborted) stream.write(data)
    },
    drained: () =>
      new Promise(resolve => {
        // A stream whose reader has exited never emits 'drain'.
        const done = () => {
          stream.off('drain', done).off('close', done)
          resolve()
        }
        if (stream.writableNeedDrain && !closed.signal.aborted) stream.on('drain', done).on('close', done)
        else resolve()
      }),
    // A stream reports a failed write in a later tick.
    flushed: () => drained(stream).then(() => nextTurn()),
  }
}

/** True if stdin is a pipe, socket or file, as opposed to a terminal, /dev/null or a closed descriptor. */
function isPiped(): boolean {
  try {
    const found = fstatSync(0)
    return found.isFIFO() || found.isSocket() || found.isFile()
  } catch {
    return false
  }
}

/** Resolves once all buffered output has been passed to the operating system. Writes to a pipe can be asynchronous. */
function drained(stream: NodeJS.WriteStream): Promise<void> {
  return new Promise(resolve => {
    if (stream.writable && stream.writableLength > 0) stream.write('', () => resolve())
    else resolve()
  })
}

const args = process.argv.slice(2)

/** The first signal asks the subcommand to stop, and a second one exits at once. Signals this close count as one. */
const sameSignalMsMax = 1_000

function endingSignals(): Pick<Shell, 'signal' | 'abandoned' | 'useNodeSignals'> {
  const [controller, abandoned] = [new AbortController(), new AbortController()]
  const abandon = (reason: Interrupted) => {
    for (const each of [abandoned, controller]) each.abort(reason)
  }
  let endingSinceMs = 0
  const end = (name: NodeJS.Signals) => {
    const reason = new Interrupted(constants.signals[name], name)
    // Under npm, one Ctrl-C arrives twice: the terminal signals the whole foreground group, and npm forwards its
    // copy.
    const isSecond = controller.signal.aborted && performance.now() - endingSinceMs > sameSignalMsMax
    if (isSecond) exitNow(reason.exitCode)
    if (!controller.signal.aborted) endingSinceMs = performance.now()
    if (name === 'SIGHUP') abandon(reason)
    else controller.abort(reason)
  }
  const ignore = () => {}
  // At SIGUSR1, Node.js would open its debugger's port.
  process.on('SIGINT', end).on('SIGTERM', end).on('SIGHUP', end).on('SIGUSR1', ignore)
  // As in Redis, a logout or a log rotation does not stop a node. Without any listener, even for a moment, SIGHUP would kill it.
  const useNodeSignals = () => {
    if (process.listeners('SIGHUP').includes(ignore)) return
    process.on('SIGHUP', ignore).off('SIGHUP', end).on('SIGUSR2', ignore).on('SIGQUIT', end)
  }
  // The node's signal handlers are installed here, so that they also apply while `serve` is loading. If flags precede `serve`, only the
  // parser can find the subcommand, and the handlers are installed later.
  if (args[0] === 'serve') useNodeSignals()
  const { SIGHUP, SIGTERM } = constants.signals
  if (process.env.ROUNDHOUSE_SUPERVISED === '1') {
    // The parent holds the other end of the pipe, so the pipe closes however the parent dies.
    const abort = () => abandon(new Interrupted(SIGHUP, 'the parent process closed its pipe'))
    process.stdin.on('end', abort).on('close', abort).on('error', abort).resume()
  }
  whenNpxEnds(process.env, launchers, () => abandon(new Interrupted(SIGTERM, 'npx exited')))
  return { signal: controller.signal, abandoned: abandoned.signal, useNodeSignals }
}

// A node that has failed must exit, or no supervisor restarts it, so `limitExit` bounds the time that exiting takes. A short command skips
// that, to avoid loading the C library.
const shortSecondsMax = 2
process.on('exit', () => process.uptime() > shortSecondsMax && limitExit())

let onFatal = (error: unknown): void => {
  const text = error instanceof Error ? (error.stack ?? error.message) : String(error)
  process.stderr.write(`fatal: ${sourceStack(text)}\n`)
}
process.on('uncaughtException', error => {
  try {
    onFatal(error)
  } finally {
    exitNow(1)
  }
})

const shell: Shell = {
  stdin: {
    isTerminal: isatty(0),
    isPiped: isPiped(),
    // Lazy, because accessing `process.stdin` opens it.
    get stream() {
      return process.stdin
    },
  },
  stdout: outputOf(process.stdout),
  stderr: outputOf(process.stderr),
  env: process.env,
  ...endingSignals(),
  program: [process.execPath, ...process.execArgv, process.argv[1]!],
  onFatal: listener => {
    onFatal = listener
  },
}

const subcommands = await subcommandsFor(impliesPrompt(args, shell) ? ['prompt'] : args, parts)
const code = await runCli(args, shell, subcommands)
await Promise.all([drained(process.stdout), drained(process.stderr)])
// Exit explicitly, so that an open socket cannot keep a finished command alive.
exitNow(code)
