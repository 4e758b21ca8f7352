import { connect, type Socket } from 'node:net'

const atOnce = 100

/** A line-based connection, as Loggerhead's clients use it. */
export class LoggerheadClient {
  readonly socket: Socket
  /** All received lines, without line endings. */
  readonly lines: string[] = []
  private rest = ''
  private waiting: (() => void)[] = []

  constructor(port: number) {
    this.socket = connect({ port, host: '127.0.0.1', allowHalfOpen: true }).setEncoding('latin1')
    const wake = () => {
      for (const each of this.waiting.splice(0)) each()
    }
    this.socket.on('data', (text: string) => {
      const lines = (this.rest + text).split('\n')
      this.rest = lines.pop()!
      this.lines.push(...lines)
      wake()
    })
    this.socket.on('error', wake)
    this.socket.on('close', wake)
  }

  /** Returns the lines starting at `from`, up to one that `isLast` accepts. Rejects if the connection closes. */
  async until(from: number, isLast: (line: string) => boolean): Promise<string[]> {
    for (let at = from; ; ) {
      for (; at < this.lines.length; at++) if (isLast(this.lines[at]!)) return this.lines.slice(from, at + 1)
      if (this.socket.destroyed || this.socket.readableEnded) throw new Error('the connection ended')
      await new Promise<void>(resolve => this.waiting.push(resolve))
    }
  }

  /** Sends one query and returns its response of one or more lines. Calls must not overlap. */
  call(line: string): Promise<string[]> {
    return this.send([line])
  }

  /**
   * Sends many queries and returns all responses. It pipelines only a few at a time, so that a busy machine keeps up.
   */
  async callAll(queries: readonly string[]): Promise<string[]> {
    const responses: string[] = []
    for (let at = 0; at < queries.length; at += atOnce)
      for (const line of await this.send(queries.slice(at, at + atOnce))) responses.push(line)
    return responses
  }

  private send(queries: readonly string[]): Promise<string[]> {
    const from = this.lines.length
    let left = queries.length
    this.socket.write(queries.map(line => `${line}\n`).join(''))
    return this.until(from, line => !/^1\.0,[^,"]+,/.test(line) && --left === 0)
  }

  close(): void {
    this.socket.destroy()
  }
}
