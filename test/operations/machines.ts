/** The nodes of a cluster: in this process, or in one process each. */

import { mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { Cluster, type ClusterNode } from '../../src/testing.ts'
import { freePort, NodeProcess } from '../support/cluster-node.ts'
import { SmallDisk } from '../support/small-disk.ts'
import { bucketEnv } from './bucket.ts'
import { eventually } from './fault.ts'

export interface Member extends ClusterNode {
  readonly process?: NodeProcess
  readonly volume?: SmallDisk
}

export interface Machines {
  add(): Promise<Member>
  stop(): Promise<void>
}

export interface MachinesOptions {
  readonly shardCount: number
  readonly volumeBytes?: number
  readonly settings: Readonly<Record<string, string>>
  readonly onLog: (line: string) => void
}

const logPollMs = 200

export function machinesIn(directory: string, hasProcesses: boolean, options: MachinesOptions): Machines {
  mkdirSync(directory)
  const machines = hasProcesses
    ? new Processes(directory, options)
    : new Cluster(directory, { ...options, logLevel: 'info' })
  return options.volumeBytes === undefined ? machines : onVolumes(machines, directory, options.volumeBytes)
}

function onVolumes(machines: Machines, directory: string, bytes: number): Machines {
  const volumes: SmallDisk[] = []
  return {
    async add() {
      const volume = SmallDisk.create(bytes)
      if (volume === null) throw new Error('this process may not mount a small file system')
      symlinkSync(volume.path, join(directory, `node${volumes.push(volume)}`))
      return Object.assign(await machines.add(), { volume })
    },
    async stop() {
      await machines.stop()
      for (const volume of volumes) volume.remove()
    },
  }
}

class Processes implements Machines {
  private readonly directory: string
  private readonly options: MachinesOptions
  /** How much of each process's output has been passed on. */
  private readonly logged = new Map<NodeProcess, number>()
  private readonly timer = setInterval(() => this.passOnLogs(), logPollMs)

  constructor(directory: string, options: MachinesOptions) {
    this.directory = directory
    this.options = options
  }

  async add(): Promise<Member> {
    const id = `node${this.logged.size + 1}`
    const seed = [...this.logged.keys()].find(each => each.isAwake)?.address
    const settings = { ...this.options.settings, shard_count: this.options.shardCount }
    const flags = [
      ...Object.entries(settings).map(([key, value]) => `--${key.replaceAll('_', '-')}=${value}`),
      seed === undefined ? '--bootstrap' : `--seed=${seed}`,
    ]
    const node = new NodeProcess(id, await freePort(), join(this.directory, id), flags)
    node.program = process.env.OPERATIONS_PROGRAM
    node.env = bucketEnv()
    this.logged.set(node, 0)
    const start = async () => {
      if (!node.isRunning) node.start()
      await eventually('a node does not start', () =>
        fetch(`http://${node.address}/livez`).then(r => r.text()),
      )
    }
    await start()
    return {
      id,
      address: node.address,
      process: node,
      get isRunning() {
        return node.isRunning
      },
      start,
      stop: async () => void (await node.stop()),
    }
  }

  async stop(): Promise<void> {
    clearInterval(this.timer)
    await Promise.all([...this.logged.keys()].map(each => each.kill()))
    this.passOnLogs()
  }

  private passOnLogs(): void {
    for (const [node, from] of this.logged) {
      const { output } = node
      const end = output.lastIndexOf('\n') + 1
      for (const line of output.slice(from, end).split('\n')) if (line !== '') this.options.onLog(line)
      this.logged.set(node, end)
    }
  }
}
