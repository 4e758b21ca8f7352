/**
 * A local etcd cluster with default settings and one process per member, which exists only for the comparison. Requests
 * go to the leader, which is the cheapest route for etcd.
 */
import { join } from 'node:path'
import { RoundhouseError } from '../../../base/errors.ts'
import { securityOf } from '../../../client/core/tls.ts'
import { NodeConnection } from '../node-connection.ts'
import {
  inPath,
  OwnProcess,
  ownPort,
  removeDirectory,
  temporaryDirectory,
  untilReady,
} from '../own-process.ts'
import { etcdPaths, putRequest, rangeLength, rangeRequest, statusOf, txnRequest } from './etcd-messages.ts'
import { type CallName, pageKeys } from './ports.ts'
import type { NodeReading, Side } from './side.ts'

const host = '127.0.0.1'

const callMsMax = 2_000
const readyMsMax = 60_000

/** Returns the path of etcd. If it is missing, throws an error that says how to install it. */
export function etcdBinary(path?: string): string {
  const binary = inPath('etcd', path)
  if (binary !== null) return binary
  const message = 'etcd is not in PATH: on Debian and Ubuntu, apt install etcd-server etcd-client'
  throw new RoundhouseError('CONFIG', { mistakes: [message] })
}

interface Member {
  readonly id: string
  readonly address: string
  readonly client: NodeConnection
  readonly command: readonly string[]
  process: OwnProcess
  /** The etcd member ID. */
  number: bigint
}

export class EtcdSide implements Side {
  readonly name = 'etcd'
  version = ''
  private readonly directory = temporaryDirectory()
  private readonly signal: AbortSignal
  private readonly members: Member[] = []
  private leader: string | null = null

  private constructor(signal: AbortSignal) {
    this.signal = signal
  }

  static async start(nodes: number, signal: AbortSignal): Promise<EtcdSide> {
    const binary = etcdBinary()
    const side = new EtcdSide(signal)
    try {
      const endpoints = []
      for (let number = 1; number <= nodes; number++)
        endpoints.push({ id: `etcd${number}`, client: await ownPort(), peer: await ownPort() })
      const initial = endpoints.map(({ id, peer }) => `${id}=http://${host}:${peer}`).join(',')
      for (const { id, client, peer } of endpoints) {
        const [clientUrl, peerUrl] = [`http://${host}:${client}`, `http://${host}:${peer}`]
        const command = [
          ...[binary, '--name', id, '--data-dir', join(side.directory, id), '--logger', 'zap'],
          ...['--listen-client-urls', clientUrl, '--advertise-client-urls', clientUrl],
          ...['--listen-peer-urls', peerUrl, '--initial-advertise-peer-urls', peerUrl],
          ...['--initial-cluster', initial, '--initial-cluster-state', 'new', '--log-level', 'warn'],
        ]
        const address = `${host}:${client}`
        side.members.push({
          id,
          address,
          command,
          number: 0n,
          process: side.process(id, command),
          client: new NodeConnection(address, securityOf(false)),
        })
      }
      await side.ready()
      return side
    } catch (error) {
      await side.stop()
      throw error
    }
  }

  get nodes(): readonly { readonly id: string; readonly address: string }[] {
    return this.members
  }

  leaderOf(): string | null {
    return this.leader
  }

  /** Records a leader only if all running members agree on it. */
  async refreshLeaders(): Promise<void> {
    const running = this.members.filter(({ process }) => process.isRunning)
    const found = await Promise.all(
      running.map(async member => {
        const status = statusOf(await member.client.call(etcdPaths.status, new Uint8Array(), callMsMax))
        member.number = status.memberId
        this.version = status.version
        return status.leaderId
      }),
    )
    const leader = found[0]
    const isOne = leader !== undefined && leader !== 0n && found.every(each => each === leader)
    this.leader = isOne ? (running.find(({ number }) => number === leader)?.id ?? null) : null
  }

  /** etcd has a single Raft group, so one key is enough. */
  keysLedBy(nodeId: string): readonly string[] {
    return nodeId === this.leader ? ['bench:kill'] : []
  }

  path(call: CallName): string {
    return etcdPaths[call]
  }

  message(call: CallName, key: string, value: Uint8Array): Uint8Array {
    return call === 'set'
      ? putRequest(Buffer.from(key), value)
      : rangeRequest(Buffer.from(key), call === 'list' ? pageKeys : 0)
  }

  fill(entries: Parameters<Side['fill']>[0]): ReturnType<Side['fill']> {
    return [etcdPaths.fill, txnRequest(entries)]
  }

  shardOf(): number {
    return 0
  }

  keysIn(response: Uint8Array): number {
    return rangeLength(response)
  }

  client(nodeId: string): NodeConnection {
    return this.member(nodeId).client
  }

  read(): Promise<readonly (NodeReading | null)[]> {
    return Promise.all(
      this.members.map(async ({ id, address, process }) => {
        const metrics = await metricsOf(address)
        if (metrics === null) return null
        return {
          nodeId: id,
          cpuS: process.cpuS(),
          syncs: metrics.get('etcd_disk_wal_fsync_duration_seconds_count') ?? null,
        }
      }),
    )
  }

  processOf(nodeId: string): OwnProcess {
    return this.member(nodeId).process
  }

  async kill(nodeId: string): Promise<void> {
    await this.member(nodeId).process.kill()
  }

  async restart(nodeId: string): Promise<void> {
    const member = this.member(nodeId)
    member.process = this.process(member.id, member.command)
    await this.ready()
  }

  async stop(): Promise<void> {
    for (const { client } of this.members) client.close()
    await Promise.all(this.members.map(({ process }) => process.stop()))
    removeDirectory(this.directory)
  }

  private member(nodeId: string): Member {
    const member = this.members.find(each => each.id === nodeId)
    if (member === undefined) throw new Error(`unknown node ${nodeId}`)
    return member
  }

  private process(name: string, command: readonly string[]): OwnProcess {
    const env = { PATH: process.env.PATH ?? '' }
    return new OwnProcess({ name, command, env, directory: this.directory, isSupervised: false })
  }

  /** Waits until all members respond and agree on the leader. */
  ready(): Promise<void> {
    const reasonOf = () =>
      this.refreshLeaders().then(() => (this.leader === null ? 'it has no leader' : null))
    return untilReady('etcd', reasonOf, { members: this.members, msMax: readyMsMax, signal: this.signal })
  }
}

/** Returns null if the member does not respond. */
async function metricsOf(address: string): Promise<ReadonlyMap<string, number> | null> {
  try {
    const response = await fetch(`http://${address}/metrics`, { signal: AbortSignal.timeout(callMsMax) })
    return metricsIn(await response.text())
  } catch {
    return null
  }
}

/** Parses Prometheus text, and returns the metrics without labels. */
export function metricsIn(text: string): Map<string, number> {
  const found = new Map<string, number>()
  for (const line of text.split('\n')) {
    const plain = /^([a-z_]+) ([\d.e+]+)$/.exec(line)
    if (plain !== null) found.set(plain[1]!, Number(plain[2]))
  }
  return found
}
