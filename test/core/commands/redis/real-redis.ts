import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { ErrorReply, type RedisReply, ReplyParser } from '../../../../src/backup/import/redis/replies.ts'
import { freePort } from '../../../support/cluster-node.ts'
import type { RedisTarget, Seen } from './target.ts'

/** A RESP2 connection. Replies arrive in request order. */
export class RedisConnection implements RedisTarget {
  private readonly socket: Socket
  // A reply without a waiting call is a channel message or an additional reply to SUBSCRIBE.
  private readonly replies = new ReplyParser(reply => this.waiting.shift()?.resolve(seenOf(reply)))
  private readonly waiting: { resolve(reply: Seen): void; reject(error: Error): void }[] = []

  private constructor(socket: Socket) {
    this.socket = socket
    socket.on('data', bytes => this.replies.push(bytes))
    const fail = (error: Error) => {
      for (const { reject } of this.waiting.splice(0)) reject(error)
    }
    socket.on('error', fail)
    socket.on('close', () => fail(new Error('the connection was closed')))
  }

  static async open(port: number, host = '127.0.0.1'): Promise<RedisConnection> {
    const socket = connect({ port, host, noDelay: true })
    await once(socket, 'connect')
    return new RedisConnection(socket)
  }

  /** The words are Latin-1 strings. */
  call(words: readonly string[]): Promise<Seen> {
    if (this.socket.destroyed) return Promise.reject(new Error('the connection was closed'))
    const bulks = words.map(word => `$${word.length}\r\n${word}\r\n`)
    this.socket.write(`*${words.length}\r\n${bulks.join('')}`, 'latin1')
    return new Promise((resolve, reject) => this.waiting.push({ resolve, reject }))
  }

  close(): void {
    this.socket.destroy()
  }
}

function seenOf(reply: RedisReply): Seen {
  if (Buffer.isBuffer(reply)) return reply.toString('latin1')
  if (reply instanceof ErrorReply) return `-${reply.text}`
  return Array.isArray(reply) ? reply.map(seenOf) : (reply as Seen)
}

/** A private redis-server without persistence, on a free port of 127.0.0.1. */
export class RealRedis {
  readonly port: number
  private readonly process: ChildProcess
  private readonly directory: string

  private constructor(port: number, process: ChildProcess, directory: string) {
    this.port = port
    this.process = process
    this.directory = directory
  }

  get pid(): number {
    return this.process.pid!
  }

  /** Returns null if redis-server is not installed. */
  static start(...flags: readonly string[]): Promise<RealRedis | null> {
    return RealRedis.run('redis-server', flags)
  }

  /** Returns null if the program is not installed. */
  static async run(program: string, flags: readonly string[] = []): Promise<RealRedis | null> {
    const port = await freePort()
    const directory = mkdtempSync(join(tmpdir(), 'redis-'))
    const settings = [
      '--port',
      `${port}`,
      '--bind',
      '127.0.0.1',
      '--save',
      '',
      '--appendonly',
      'no',
      '--dir',
      directory,
      ...flags,
    ]
    const child = spawn(program, settings, { stdio: ['ignore', 'pipe', 'ignore'] })
    const isUp = await new Promise<boolean>(resolve => {
      child.once('error', () => resolve(false))
      child.once('exit', () => resolve(false))
      child.stdout.on('data', (text: Buffer) => {
        if (text.includes('Ready to accept connections')) resolve(true)
      })
    })
    if (isUp) return new RealRedis(port, child, directory)
    rmSync(directory, { recursive: true })
    return null
  }

  /** Starts a cluster of three masters. Throws if redis-server is not installed. */
  static async cluster(...flags: readonly string[]): Promise<RealRedis[]> {
    const nodes: RealRedis[] = []
    const connections: RedisConnection[] = []
    try {
      const buses: number[] = []
      for (let i = 0; i < 3; i++) {
        let node: RealRedis | null = null
        // Another process can take a free port before Redis binds it.
        for (let tries = 0; node === null && tries < 3; tries++) {
          buses[i] = await freePort()
          node = await RealRedis.start('--cluster-enabled', 'yes', '--cluster-port', `${buses[i]}`, ...flags)
        }
        if (node === null) throw new Error('redis-server is not in PATH')
        nodes.push(node)
        const connection = await RedisConnection.open(node.port)
        connections.push(connection)
        const range = [Math.ceil((i * 16_384) / 3), Math.ceil(((i + 1) * 16_384) / 3) - 1].map(String)
        await connection.call(['CLUSTER', 'ADDSLOTSRANGE', ...range])
        await connection.call(['CLUSTER', 'SET-CONFIG-EPOCH', `${i + 1}`])
        if (i > 0) await connection.call(['CLUSTER', 'MEET', '127.0.0.1', `${nodes[0]!.port}`, `${buses[0]}`])
      }
      for (const untilMs = performance.now() + 30_000; performance.now() < untilMs; await pause(20)) {
        const all = await Promise.all(connections.map(each => each.call(['CLUSTER', 'INFO'])))
        if (all.every(info => /cluster_state:ok.*cluster_size:3/s.test(String(info)))) return nodes
      }
      throw new Error('the nodes of Redis do not find each other')
    } catch (error) {
      await Promise.all(nodes.map(node => node.stop()))
      throw error
    } finally {
      for (const connection of connections) connection.close()
    }
  }

  /** Does nothing if the server has already been stopped. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    if (this.process.killed) return
    const gone = once(this.process, 'exit')
    this.process.kill(signal)
    await gone
    rmSync(this.directory, { recursive: true })
  }
}

/** Returns the RDB file that redis-server saves after these commands. */
export async function rdbOf(commands: readonly (readonly string[])[], ...flags: string[]): Promise<Buffer> {
  const redis = await RealRedis.start(...flags)
  if (redis === null) throw new Error('redis-server is not in PATH')
  const connection = await RedisConnection.open(redis.port)
  try {
    for (const words of [...commands, ['SAVE']]) await connection.call(words)
    const [, directory] = (await connection.call(['CONFIG', 'GET', 'dir'])) as string[]
    return readFileSync(join(directory!, 'dump.rdb'))
  } finally {
    connection.close()
    await redis.stop()
  }
}
