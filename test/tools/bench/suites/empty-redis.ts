/**
 * Three Node.js processes that look like a Redis Cluster to `redis-benchmark` and reply to every GET with the same
 * value. They parse and store nothing, so they give an upper bound for any server that uses Node.js sockets.
 */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { slotCount } from '../../../../src/base/api/slot.ts'
import { freePort } from '../../../core/commands/redis/real-redis.ts'

const bulk = (text: string) => `$${text.length}\r\n${text}\r\n`
const value = Buffer.from(bulk('x'.repeat(128)))
/** Every command starts with `*`, and the benchmark's keys never contain one. */
const star = 0x2a
/** Enough replies for the longest pipeline. */
const responses = Buffer.concat(Array.from({ length: 1_024 }, () => value))

export class EmptyRedis {
  readonly port: number
  private readonly children: readonly ChildProcess[]

  private constructor(port: number, children: readonly ChildProcess[]) {
    this.port = port
    this.children = children
  }

  static async start(): Promise<EmptyRedis> {
    const ports = await Promise.all([1, 2, 3].map(freePort))
    const children = ports.map(port => fork(import.meta.filename, [port, ...ports].map(String)))
    await Promise.all(children.map(child => once(child, 'message')))
    return new EmptyRedis(ports[0]!, children)
  }

  stop(): void {
    for (const child of this.children) child.kill()
  }
}

function serve(own: number, ports: readonly number[]): void {
  const firstSlot = (index: number) => Math.ceil((index * slotCount) / ports.length)
  const nodes = ports.map((port, i) => {
    const role = port === own ? 'myself,master' : 'master'
    const slots = `${firstSlot(i)}-${firstSlot(i + 1) - 1}`
    return `${String(i).repeat(40)} 127.0.0.1:${port}@0 ${role} - 0 0 ${i} connected ${slots}\n`
  })
  // Before it starts its load, the benchmark queries the nodes and then two settings.
  const settings = `*2\r\n${bulk('save')}${bulk('')}*2\r\n${bulk('appendonly')}${bulk('no')}`
  const responseOf = (calls: Buffer) => {
    // Detects `*2 $3 GET`. The other command names are longer.
    if (calls[5] !== 0x33) return calls.includes('CLUSTER') ? bulk(nodes.join('')) : settings
    let count = 0
    for (let at = 0; at < calls.length; at++) if (calls[at] === star) count++
    return responses.subarray(0, count * value.length)
  }
  createServer({ noDelay: true }, socket => {
    socket.on('data', calls => socket.write(responseOf(calls))).on('error', () => socket.destroy())
  }).listen(own, '127.0.0.1', () => process.send!('listening'))
  process.on('disconnect', () => process.exit())
}

if (process.argv[1] === import.meta.filename) {
  const [own, ...ports] = process.argv.slice(2).map(Number)
  serve(own!, ports)
}
