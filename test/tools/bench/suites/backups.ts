/**
 * Compares backups under load with `etcdctl snapshot save` of the same keys: duration, size and effect on write
 * latency.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { EtcdSide } from '../../../../src/tools/bench/against/etcd-side.ts'
import { RoundhouseSide } from '../../../../src/tools/bench/against/roundhouse-side.ts'
import type { Side } from '../../../../src/tools/bench/against/side.ts'
import { inPath, removeDirectory, temporaryDirectory } from '../../../../src/tools/bench/own-process.ts'
import { spaceNeeded } from './disk-space.ts'
import { pause } from './pause.ts'
import { type Context, eachOf, type Suite } from './suite.ts'

interface Window {
  readonly quietP99Ms: number
  readonly busyP99Ms: number
  /** Duration of each backup taken in the window. */
  readonly seconds: readonly number[]
}

interface Measured {
  readonly side: string
  readonly bytes: number
  readonly windows: readonly Window[]
}

const keyCount = 100_000
const valueBytes = 128
const fillInFlight = 256
/** Time for checkpoints and JIT compilation to finish after the load. */
const settleMs = 20_000
/** Windows alternate between no backups and back-to-back backups. */
const windows = 4
const windowMs = 10_000
const writesPerSecond = 500
const callMsMax = 10_000

export const backup: Suite = {
  name: 'backup',
  summary: 'Backups under load, compared with etcd snapshots',
  spaceNeeded: () => 2 * spaceNeeded(3, keyCount, valueBytes + 16),
  async run(context) {
    const data: Measured[] = []
    const { program, signal } = context
    const sides = {
      Roundhouse: () => RoundhouseSide.start({ program, nodes: 3, shardCount: 64, signal }),
      etcd: () => EtcdSide.start(3, signal),
    } as const
    const missing = await eachOf(context, ['Roundhouse', 'etcd'] as const, String, async name => {
      if (name === 'etcd' && inPath('etcdctl') === null) throw new Error('there is no etcdctl in PATH')
      context.print(`three nodes of ${name} start`)
      const side = await sides[name]()
      try {
        data.push({ side: name, ...(await measured(context, side)) })
      } finally {
        await side.stop()
      }
    })
    return {
      tables: [
        {
          caption: `${keyCount.toLocaleString('en')} keys with values of ${valueBytes} B on three nodes; ${writesPerSecond} writes a second, each counted from when it was due; medians of ${windows} windows without and with backups, in turn`,
          head: ['', 'a backup takes s', 'MiB', 'p99 of writes ms', 'meanwhile', 'ratio (lowest–highest)'],
          rows: data.map(({ side, bytes, windows }) => {
            const of = (value: (window: Window) => number) => median(windows.map(value))
            const ratios = windows.map(ratioOf).sort((one, other) => one - other)
            const range = `${ratios[0]!.toFixed(2)}–${ratios.at(-1)!.toFixed(2)}`
            return [
              ...[side, median(windows.flatMap(({ seconds }) => seconds)), bytes / 2 ** 20],
              ...[of(({ quietP99Ms }) => quietP99Ms), of(({ busyP99Ms }) => busyP99Ms)],
              `${median(ratios).toFixed(2)} (${range})`,
            ]
          }),
        },
      ],
      charts: [],
      notes: [],
      missing,
      data,
    }
  },
}

const ratioOf = ({ quietP99Ms, busyP99Ms }: Window) => busyP99Ms / quietP99Ms

async function measured(context: Context, side: Side): Promise<Omit<Measured, 'side'>> {
  const { print, signal } = context
  await fill(side, signal)
  const writes = new Writes(side)
  const baseDir = temporaryDirectory()
  const found: Window[] = []
  let bytes = 0
  try {
    print(`${keyCount} keys are there`)
    await pause(settleMs, signal)
    while (found.length < windows) {
      writes.taken()
      await pause(windowMs, signal)
      const quietP99Ms = p99(writes.taken())
      const seconds: number[] = []
      for (const untilMs = performance.now() + windowMs; performance.now() < untilMs; ) {
        const directory = join(baseDir, 'backup')
        seconds.push(await backUp(context, side, directory))
        bytes = sizeOf(directory)
        removeDirectory(directory)
      }
      found.push({ quietP99Ms, busyP99Ms: p99(writes.taken()), seconds })
      const { busyP99Ms } = found.at(-1)!
      print(
        `p99 ${quietP99Ms.toFixed(1)} ms, with backups ${busyP99Ms.toFixed(1)} ms; a backup took ${median(seconds).toFixed(2)} s`,
      )
    }
    return { bytes, windows: found }
  } finally {
    await writes.stop()
    removeDirectory(baseDir)
  }
}

/** Takes a backup as an operator would, and returns its duration in seconds. */
async function backUp({ program, signal }: Context, side: Side, directory: string): Promise<number> {
  const { address } = side.nodes[0]!
  const [command, ...args] =
    side.name === 'etcd'
      ? ['etcdctl', '--endpoints', address, 'snapshot', 'save', directory]
      : [...program, 'backup', directory, '--node', address]
  const startedMs = performance.now()
  const env = { PATH: process.env.PATH ?? '', ETCDCTL_API: '3' }
  const child = spawn(command!, args, { stdio: ['ignore', 'ignore', 'pipe'], env, signal })
  let output = ''
  child.stderr!.setEncoding('utf8').on('data', (text: string) => {
    output += text
  })
  const [code] = (await once(child, 'close')) as [number | null]
  if (code !== 0) throw new Error(`a backup of ${side.name} ended with ${code}: ${output}`)
  return (performance.now() - startedMs) / 1_000
}

async function fill(side: Side, signal: AbortSignal): Promise<void> {
  let next = 0
  const some = async () => {
    while (next < keyCount) {
      signal.throwIfAborted()
      await write(side, next++)
    }
  }
  await Promise.all(Array.from({ length: fillInFlight }, some))
}

/** Writes directly to the leader, as a leader-aware client of either system does. */
async function write(side: Side, number: number): Promise<void> {
  const key = `bench:${number}`
  const node = side.leaderOf(key) ?? side.nodes[0]!.id
  const message = side.message('set', key, Buffer.alloc(valueBytes, `${key} `))
  await side.client(node).call(side.path('set'), message, callMsMax)
}

/** An open-loop writer: each write starts on schedule, however long the earlier ones take. */
class Writes {
  private readonly side: Side
  private readonly startedMs = performance.now()
  private readonly timer: NodeJS.Timeout
  private readonly pending = new Set<Promise<void>>()
  private latenciesMs: number[] = []
  private count = 0
  private failure: unknown = null

  constructor(side: Side) {
    this.side = side
    this.timer = setInterval(() => this.start(), 1)
  }

  private start(): void {
    for (;;) {
      const dueMs = this.startedMs + (this.count * 1_000) / writesPerSecond
      if (dueMs > performance.now()) return
      const one = write(this.side, (this.count++ * 7_919) % keyCount)
        .then(() => void this.latenciesMs.push(performance.now() - dueMs))
        .catch((error: unknown) => {
          this.failure ??= error
        })
        .finally(() => this.pending.delete(one))
      this.pending.add(one)
    }
  }

  /** Returns the latencies of the writes that completed since the last call. */
  taken(): readonly number[] {
    if (this.failure !== null) throw this.failure
    const taken = this.latenciesMs
    this.latenciesMs = []
    return taken
  }

  async stop(): Promise<void> {
    clearInterval(this.timer)
    await Promise.all(this.pending)
  }
}

function at(values: readonly number[], part: number): number {
  const sorted = [...values].sort((one, other) => one - other)
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * part))] ?? Number.NaN
}
function median(values: readonly number[]): number {
  const sorted = [...values].sort((one, other) => one - other)
  const middle = sorted.length / 2
  return (sorted[Math.ceil(middle) - 1]! + sorted[Math.floor(middle)]!) / 2
}
const p99 = (values: readonly number[]) => at(values, 0.99)

function sizeOf(path: string): number {
  const found = statSync(path)
  return found.isDirectory()
    ? readdirSync(path).reduce((sum, name) => sum + sizeOf(join(path, name)), 0)
    : found.size
}
