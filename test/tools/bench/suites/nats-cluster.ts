/** Three NATS servers with JetStream that sync every write, and as much of the client protocol as requests need. */
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import {
  inPath,
  OwnProcess,
  ownPort,
  removeDirectory,
  temporaryDirectory,
} from '../../../../src/tools/bench/own-process.ts'
import { pause } from './pause.ts'

const host = '127.0.0.1'
const readyMsMax = 60_000
const requestMsMax = 10_000
const retryMs = 250

export class NatsConnection {
  version = ''
  private readonly socket: Socket
  private readonly waiting = new Map<string, (reply: string) => void>()
  private received = ''
  private lastId = 0

  private constructor(socket: Socket) {
    this.socket = socket
    socket.setEncoding('latin1').on('data', (text: string) => this.receive(text))
    // Requests in flight time out.
    socket.on('error', () => {})
    socket.write(`CONNECT {"verbose":false}\r\nSUB reply${socket.localPort}.* 1\r\n`)
  }

  static async open(port: number): Promise<NatsConnection> {
    const socket = connect({ host, port, noDelay: true })
    await once(socket, 'connect')
    return new NatsConnection(socket)
  }

  /** Resolves with JetStream's reply, and rejects if that is an error. `payload` is ASCII. */
  async request<Reply>(subject: string, payload: string, msMax = requestMsMax): Promise<Reply> {
    // Every server delivers a reply to all subscribers of its subject, so each connection has subjects of its own.
    const inbox = `reply${this.socket.localPort}.${++this.lastId}`
    const text = await new Promise<string>((resolve, reject) => {
      const timer = setTimeout(() => reject(new Error(`NATS did not reply to ${subject}`)), msMax)
      this.waiting.set(inbox, reply => {
        clearTimeout(timer)
        resolve(reply)
      })
      if (this.socket.writableCorked === 0) {
        this.socket.cork()
        setImmediate(() => this.socket.uncork())
      }
      this.socket.write(`PUB ${subject} ${inbox} ${payload.length}\r\n${payload}\r\n`, 'latin1')
    }).finally(() => this.waiting.delete(inbox))
    const reply = JSON.parse(text) as Reply & { error?: { description: string } }
    if (reply.error !== undefined) throw new Error(`NATS: ${reply.error.description}`)
    return reply
  }

  close(): void {
    this.socket.destroy()
  }

  private receive(more: string): void {
    const text = this.received + more
    let from = 0
    for (let end = text.indexOf('\r\n'); end !== -1; end = text.indexOf('\r\n', from)) {
      const line = text.slice(from, end)
      const words = line.split(' ')
      const next = words[0] === 'MSG' ? end + Number(words.at(-1)) + 4 : end + 2
      if (next > text.length) break
      if (words[0] === 'MSG') this.waiting.get(words[1]!)?.(text.slice(end + 2, next - 2))
      else if (words[0] === 'PING') this.socket.write('PONG\r\n')
      else if (words[0] === 'INFO') this.version = JSON.parse(line.slice('INFO '.length)).version
      from = next
    }
    this.received = text.slice(from)
  }
}

export class NatsCluster {
  private readonly directory = temporaryDirectory()
  private readonly processes: OwnProcess[] = []
  /** By server name. */
  private readonly connections = new Map<string, NatsConnection>()
  private readonly signal: AbortSignal

  private constructor(signal: AbortSignal) {
    this.signal = signal
  }

  static async start(signal: AbortSignal): Promise<NatsCluster> {
    const binary = inPath('nats-server')
    if (binary === null) throw new Error('nats-server is not in PATH')
    const cluster = new NatsCluster(signal)
    await cluster.spawn(binary).catch(async error => {
      await cluster.stop()
      throw error
    })
    return cluster
  }

  get version(): string {
    return this.anyConnection.version
  }

  /** The CPU time of all servers. */
  cpuS(): number {
    return this.processes.reduce((sum, each) => sum + (each.cpuS() ?? Number.NaN), 0)
  }

  /** Creates a stream with three replicas on disk, whose subject is its name. Returns the connection to its leader. */
  createStream(name: string): Promise<NatsConnection> {
    const config = JSON.stringify({ name, subjects: [name], storage: 'file', num_replicas: 3 })
    return this.retried(async () => {
      await this.anyConnection.request(`$JS.API.STREAM.CREATE.${name}`, config, 2_000)
      const { cluster } = await this.anyConnection.request<{ cluster: { leader?: string } }>(
        `$JS.API.STREAM.INFO.${name}`,
        '',
        2_000,
      )
      const leader = this.connections.get(cluster.leader ?? '')
      if (leader === undefined) throw new Error(`the NATS stream ${name} has no leader`)
      return leader
    })
  }

  async stop(): Promise<void> {
    for (const connection of this.connections.values()) connection.close()
    await Promise.all(this.processes.map(each => each.kill()))
    removeDirectory(this.directory)
  }

  private get anyConnection(): NatsConnection {
    return [...this.connections.values()][0]!
  }

  private async spawn(binary: string): Promise<void> {
    const { directory } = this
    const servers = []
    for (const name of ['nats1', 'nats2', 'nats3'])
      servers.push({ name, port: await ownPort(), peerPort: await ownPort() })
    const routes = servers.map(({ peerPort }) => `nats://${host}:${peerPort}`)
    for (const { name, port, peerPort } of servers) {
      const file = join(directory, `${name}.conf`)
      const config = {
        server_name: name,
        listen: `${host}:${port}`,
        // By default, JetStream acknowledges a write before it is synced, and syncs every two minutes.
        jetstream: { store_dir: join(directory, name), sync_interval: 'always' },
        cluster: { name: 'bench', listen: `${host}:${peerPort}`, routes },
      }
      writeFileSync(file, JSON.stringify(config, null, 2))
      this.processes.push(
        new OwnProcess({
          name,
          command: [binary, '--config', file],
          env: {},
          directory,
          isSupervised: false,
        }),
      )
    }
    for (const { name, port } of servers)
      this.connections.set(name, await this.retried(() => NatsConnection.open(port)))
  }

  private async retried<T>(attempt: () => Promise<T>): Promise<T> {
    for (const untilMs = performance.now() + readyMsMax; ; await pause(retryMs, this.signal))
      try {
        return await attempt()
      } catch (error) {
        const ended = this.processes.find(each => !each.isRunning)
        if (ended !== undefined) throw new Error(`nats-server has exited:\n${ended.lastLines()}`)
        if (performance.now() > untilMs) throw error
      }
  }
}
