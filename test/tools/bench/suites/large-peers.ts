/** What the large suite compares with: Redis for keys, and `cp` with `sync` for records. */
import { execFile } from 'node:child_process'
import { freemem } from 'node:os'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { removeDirectory, temporaryDirectory } from '../../../../src/tools/bench/own-process.ts'
import { RealRedis } from '../../../core/commands/redis/real-redis.ts'
import { loadKeys, redisCall } from './large-data.ts'
import { pause } from './pause.ts'
import type { Context } from './suite.ts'

export type Operation = 'join' | 'backup' | 'restore'
export type PeerSeconds = Partial<Record<Operation, number>>

/** Redis's memory for one key of this suite. */
const redisBytesPerKey = 240
const pollMs = 50

async function secondsOf(work: () => Promise<unknown>): Promise<number> {
  const startedMs = performance.now()
  await work()
  return (performance.now() - startedMs) / 1_000
}

/** Waits for the file system's unwritten data, so that a measurement does not pay for the one before. */
export async function sync(path: string): Promise<void> {
  await promisify(execFile)('sync', ['-f', path])
}

export async function copySeconds({ print, signal }: Context, source: string): Promise<PeerSeconds> {
  print('cp and sync')
  const directory = temporaryDirectory()
  try {
    await sync(source)
    const seconds = await secondsOf(async () => {
      await promisify(execFile)('cp', ['-r', '--reflink=never', source, join(directory, 'copy')], { signal })
      await sync(dirname(directory))
    })
    return { join: seconds, backup: seconds, restore: seconds }
  } finally {
    removeDirectory(directory)
  }
}

/** Times a full sync, SAVE and a start from that file. Leaves out what does not fit in memory. */
export async function redisSeconds(
  context: Context,
  keys: number,
  wanted: readonly string[],
): Promise<PeerSeconds> {
  const { print, signal } = context
  const copiesMax = freemem() / (keys * redisBytesPerKey)
  if (copiesMax < 1) return {}
  const directory = temporaryDirectory()
  const started: RealRedis[] = []
  const start = async (...flags: string[]) => {
    const redis = await RealRedis.start(...flags)
    if (redis === null) throw new Error('redis-server is not in PATH')
    started.push(redis)
    return redis
  }
  const seconds: PeerSeconds = {}
  try {
    // By default, Redis waits five seconds for more replicas.
    const primary = await start('--dir', directory, '--repl-diskless-sync-delay', '0')
    print('Redis')
    await loadKeys(context, primary.port, keys)
    if (wanted.includes('join') && copiesMax >= 2) {
      seconds.join = await secondsOf(async () => {
        const { port } = await start('--replicaof', '127.0.0.1', String(primary.port))
        while (!(await redisCall(port, 'INFO', 'replication')).includes('master_link_status:up'))
          await pause(pollMs, signal)
      })
      await started.at(-1)!.stop('SIGKILL')
    }
    seconds.backup = await secondsOf(() => redisCall(primary.port, 'SAVE'))
    await primary.stop('SIGKILL')
    if (wanted.includes('restore')) seconds.restore = await secondsOf(() => start('--dir', directory))
    return seconds
  } finally {
    for (const redis of started) await redis.stop('SIGKILL')
    removeDirectory(directory)
  }
}
