import { once } from 'node:events'
import { connect, type Socket } from 'node:net'

const echo = '*2\r\n$4\r\nECHO\r\n$3\r\nend\r\n'
const end = Buffer.from('$3\r\nend\r\n')
const headBytes = 64

/**
 * A RESP client that times each call up to its last byte. It does not parse replies, because parsing 10,000 strings
 * would take longer than some servers need to write them. An ECHO after each call marks the end of the reply.
 */
export class MeasuredRedis {
  private readonly socket: Socket

  private constructor(socket: Socket) {
    this.socket = socket
  }

  static async open(port: number): Promise<MeasuredRedis> {
    const socket = connect({ port, host: '127.0.0.1', noDelay: true })
    await once(socket, 'connect')
    return new MeasuredRedis(socket)
  }

  /** Sends the calls in one pipeline, of which only one may be in flight. `head` is the start of the first reply. */
  call(...calls: readonly (readonly string[])[]): Promise<{ readonly ms: number; readonly head: string }> {
    const { socket } = this
    return new Promise((resolve, reject) => {
      let head = ''
      let last: Buffer = Buffer.alloc(0)
      const settle = (act: () => void) => {
        socket.off('data', take).off('close', fail).off('error', fail)
        act()
      }
      const take = (bytes: Buffer) => {
        if (head.length < headBytes) head += bytes.toString('latin1', 0, headBytes)
        last = Buffer.concat([last, bytes.subarray(-end.length)]).subarray(-end.length)
        if (last.equals(end)) settle(() => resolve({ ms: performance.now() - startedMs, head }))
      }
      const fail = () => settle(() => reject(new Error('the connection was closed')))
      socket.on('data', take).on('close', fail).on('error', fail)
      const bulkOf = (word: string) => `$${word.length}\r\n${word}\r\n`
      const text = calls.map(words => `*${words.length}\r\n${words.map(bulkOf).join('')}`).join('')
      const startedMs = performance.now()
      socket.write(text + echo, 'latin1')
    })
  }

  close(): void {
    this.socket.destroy()
  }
}
