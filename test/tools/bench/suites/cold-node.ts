/** A node in a Docker container, whose cgroup limits its page cache and its disk reads and counts what reaches the device. */
import { execFile } from 'node:child_process'
import { readFileSync, realpathSync, statSync } from 'node:fs'
import { dirname, resolve } from 'node:path'
import { promisify } from 'node:util'
import { cpuOf, ownPort } from '../../../../src/tools/bench/own-process.ts'
import { pause } from './pause.ts'
import type { Context } from './suite.ts'

const startMsMax = 300_000
const pollMs = 200
const checkout = resolve(import.meta.dirname, '../../../..')

export interface Limits {
  readonly memoryBytes: number
  readonly readsPerSecond: number
}

export interface Counters {
  readonly cpuS: number
  readonly mainThreadFaults: number
  readonly deviceReadBytes: number
  readonly deviceWrittenBytes: number
  /** What the process has passed to `write`. */
  readonly writtenBytes: number
}

async function docker(...args: string[]): Promise<string> {
  return (await promisify(execFile)('docker', args)).stdout.trim()
}

/** The whole disk that holds `path`. Linux does not limit a partition. */
function deviceOf(path: string): string {
  const { dev } = statSync(path)
  const block = realpathSync(`/sys/dev/block/${(dev >> 8) & 0xfff}:${(dev & 0xff) | ((dev >> 12) & 0xfff00)}`)
  const isPartition = statSync(`${block}/partition`, { throwIfNoEntry: false }) !== undefined
  return `/dev/${(isPartition ? dirname(block) : block).split('/').at(-1)}`
}

/** The arguments of `docker run` up to the command. */
function containerOf({ options }: Context, directory: string, limits: Limits | null): string[] {
  const limited = ({ memoryBytes, readsPerSecond }: Limits) => [
    ...['--memory', `${memoryBytes}`, '--memory-swap', `${memoryBytes}`],
    ...['--device-read-iops', `${deviceOf(directory)}:${readsPerSecond}`],
  ]
  const builds =
    options.baselinePath === null ? [checkout] : [checkout, resolve(options.baselinePath, '../..')]
  return [
    ...['--rm', '--pull', 'never', '--network', 'host', '--user', `${process.getuid!()}`],
    ...builds.flatMap(path => ['--volume', `${path}:${path}:ro`]),
    ...['--volume', `${directory}:${directory}`],
    ...(limits === null ? [] : limited(limits)),
    options.coldImage,
  ]
}

/** Drops the files in a directory from the page cache. No process may have them mapped. */
export async function evictDirectory(directory: string): Promise<void> {
  await promisify(execFile)('sync', ['-f', directory])
  const drop = ['dd', 'if={}', 'iflag=nocache', 'count=0', 'status=none']
  await promisify(execFile)('find', [directory, '-type', 'f', '-exec', ...drop, ';'])
}

/** Random reads of 4 KiB per second from an evicted state file, with 64 in flight. */
export async function diskReadRate(context: Context, directory: string, limits: Limits): Promise<number> {
  const script = `
    const fs = require('node:fs'), file = fs.openSync(process.argv[1]), pages = Math.floor(fs.fstatSync(file).size / 4096)
    const page = Buffer.alloc(4096), startMs = performance.now()
    let count = 0, running = 64
    const next = () => {
      const elapsedMs = performance.now() - startMs
      if (elapsedMs < 2000) fs.read(file, page, 0, 4096, 4096 * Math.floor(Math.random() * pages), () => next(count++))
      else if (--running === 0) console.log((1000 * count) / elapsedMs)
    }
    for (let i = 0; i < 64; i++) next()`
  await evictDirectory(directory)
  const container = containerOf(context, directory, limits)
  const command = ['node', '--eval', script, `${directory}/state/data.mdb`]
  return Number(await docker('run', '--env', 'UV_THREADPOOL_SIZE=64', ...container, ...command))
}

export class ContainerNode {
  readonly port: number
  private readonly pid: number

  private constructor(port: number, pid: number) {
    this.port = port
    this.pid = pid
  }

  /** Runs `work` on the node in `directory`, and stops the node. A member of a larger cluster needs its earlier `port`. */
  static async with<T>(
    context: Context,
    {
      main,
      directory,
      limits,
      ...rest
    }: { main: string; directory: string; limits: Limits | null; port?: number },
    work: (node: ContainerNode) => Promise<T>,
  ): Promise<T> {
    const port = rest.port ?? (await ownPort())
    const { nodeId } = JSON.parse(readFileSync(`${directory}/node.json`, 'utf8'))
    const serve = [
      'serve',
      '--node-id',
      nodeId,
      '--host',
      '127.0.0.1',
      '--port',
      `${port}`,
      '--data-dir',
      directory,
    ]
    const command = ['node', ...context.program.slice(1, -1), main, ...serve]
    const id = await docker('run', '--detach', ...containerOf(context, directory, limits), ...command)
    try {
      const isReady = () =>
        fetch(`http://127.0.0.1:${port}/readyz`).then(
          ({ ok }) => ok,
          () => false,
        )
      const signal = AbortSignal.any([context.signal, AbortSignal.timeout(startMsMax)])
      const pid = Number(await docker('inspect', '--format', '{{.State.Pid}}', id))
      while (!(await isReady())) {
        if (cpuOf(pid) === null) throw new Error('the node in the container has exited')
        await pause(pollMs, signal)
      }
      return await work(new ContainerNode(port, pid))
    } finally {
      await docker('stop', '--time', '60', id).catch(() => undefined)
    }
  }

  counters(): Counters {
    const { pid } = this
    const stat = readFileSync(`/proc/${pid}/task/${pid}/stat`, 'utf8')
    // The names are those of cgroup v2, or else of v1.
    const devices = this.cgroupFile('io.stat') ?? this.cgroupFile('blkio/blkio.throttle.io_service_bytes')!
    const largest = (pattern: RegExp) =>
      Math.max(0, ...[...devices.matchAll(pattern)].map(each => Number(each[1])))
    return {
      cpuS: cpuOf(pid)!,
      mainThreadFaults: Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[9]),
      deviceReadBytes: largest(/(?:rbytes=|Read )(\d+)/g),
      deviceWrittenBytes: largest(/(?:wbytes=|Write )(\d+)/g),
      writtenBytes: Number(/^wchar: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))![1]),
    }
  }

  /** The page cache that the container holds. */
  cacheBytes(): number {
    const stat = this.cgroupFile('memory.stat') ?? this.cgroupFile('memory/memory.stat')!
    return Number(/^(?:file|cache) (\d+)/m.exec(stat)![1])
  }

  private cgroupFile(name: string): string | null {
    const path = `/proc/${this.pid}/root/sys/fs/cgroup/${name}`
    return statSync(path, { throwIfNoEntry: false }) === undefined ? null : readFileSync(path, 'utf8')
  }
}
